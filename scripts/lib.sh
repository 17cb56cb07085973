# shellcheck shell=bash
# shellcheck disable=SC2034  # what stands here is used by the scripts that read it in
# What the scripts beside it share: progress, packages, the Rust toolchain, a lab in the background.
#
# Read in with `source`, never run. The script that reads it in has set `set -euo pipefail`.
# A step's output goes to a log; the terminal shows elapsed time and an estimate of what is left.

REPO="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
readonly REPO
readonly PACKAGES_TO_BUILD=(build-essential pkg-config libssl-dev)
readonly PACKAGES_TO_RUN=(tor nginx-light curl iproute2 systemd)
readonly PACKAGES_OF_PEERS=(haproxy onionbalance age gdb libnginx-mod-stream faketime strace librsvg2-bin
    openssl python3-prometheus-client python3-stem python3-txtorcon apache2-bin gunicorn socat)
# They look at scripts, and at examples for containers by schemas from PyPI.
readonly PACKAGES_OF_CHECKS=(shellcheck python3-venv)
readonly PACKAGES_TO_RELEASE=(binutils dpkg-dev jq)
readonly PACKAGES_OF_BROWSER=(chromium firefox-esr)
# prometheus: for promtool, and 100 MB large. nftables keeps nodes apart.
readonly PACKAGES_OF_LONG_TESTS=(valgrind prometheus nftables qemu-system-x86 mmdebstrap e2fsprogs
    lintian jq)
# Programs that the long tests run on the control port. nyx runs in tmux, and pip compiles parts of
# Tahoe-LAFS.
readonly PACKAGES_OF_CONTROLLERS=(onionshare-cli litecoind nyx tmux python3-dev golang-go
    golang-github-cretz-bine-dev)
readonly NEXTEST_VERSION=0.9.143

# Debian keeps nginx and haproxy here, and not in everybody's PATH.
export PATH="$PATH:/usr/sbin:/sbin"
# Logs are read as text.
export CARGO_TERM_COLOR=never

# --- Messages -----------------------------------------------------------------------------------

say() { printf '%s\n' "$*"; }
# say_lines LINE...
say_lines() { printf '%s\n' "$@"; }
complain() { printf '%s: %s\n' "$(basename "$0")" "$*" >&2; }

# 95 -> "1 min 35 s"
duration() {
    local seconds=$1
    if ((seconds < 60)); then
        printf '%d s' "$seconds"
    else
        printf '%d min %02d s' $((seconds / 60)) $((seconds % 60))
    fi
}

# The header of the script that runs, as its help.
print_help() {
    sed --quiet '2,/^$/ { s/^# \{0,1\}//p }' "$0"
}

# --- Steps --------------------------------------------------------------------------------------

# Durations of earlier runs stand here: the next run's estimates.
STEP_TIMES="${CARGO_TARGET_DIR:-$REPO/target}/.step-seconds"
# The process group of the step that runs, for a trap to end.
STEP_PID=""
# The lab in the background: its process, our end of its pipe, its folder.
LAB_PID=""
LAB_STDIN=""
LAB_DIR=""

# run_step NAME ESTIMATE_SECONDS LOG COMMAND...
# Runs the command with its output in LOG, shows progress, prints one line at the end. Its exit
# status is the command's; on a failure the end of the log is shown.
run_step() {
    local name=$1 estimate=$2 log=$3 started=$SECONDS status=0 seconds
    shift 3
    estimate=$(remembered_seconds "$name" "$estimate")
    # A process group of its own: a trap can end all of it, and Ctrl-C reaches only this script.
    set -m
    without_lab_pipe "$@" >"$log" 2>&1 </dev/null &
    STEP_PID=$!
    set +m
    show_progress "$STEP_PID" "$name" "$estimate" "$log"
    wait "$STEP_PID" || status=$?
    STEP_PID=""
    seconds=$((SECONDS - started))
    if ((status == 0)); then
        remember_seconds "$name" "$seconds"
        printf '%-5s %s (%s)\n' "ok" "$name" "$(duration "$seconds")"
    else
        printf '%-5s %s (%s), exit status %d; the end of %s:\n' \
            "FAIL" "$name" "$(duration "$seconds")" "$status" "$log"
        tail --lines=40 "$log" | sed 's/^/    | /'
        panics_of "$log" | sed 's/^/    | /'
    fi
    return "$status"
}

# show_progress PID NAME ESTIMATE_SECONDS LOG: until the process has ended. The first two seconds
# are silent.
show_progress() {
    local pid=$1 name=$2 estimate=$3 log=$4 started=$SECONDS elapsed shown=0 ticks=0
    local spinner="|/-\\"
    while kill -0 "$pid" 2>/dev/null; do
        sleep 0.2
        ticks=$((ticks + 1))
        elapsed=$((SECONDS - started))
        ((elapsed >= 2)) || continue
        if [[ -t 1 ]]; then
            printf '\r\033[K%s     %s, %s' "${spinner:ticks % 4:1}" "$name" \
                "$(progress_text "$elapsed" "$estimate" "$log")"
        elif ((elapsed >= shown + 10 || shown == 0)); then
            shown=$elapsed
            printf '...   %s, %s\n' "$name" "$(progress_text "$elapsed" "$estimate" "$log")"
        fi
    done
    if [[ -t 1 ]]; then printf '\r\033[K'; fi
}

# "1 min 05 s, about 40 s left (212 crates begun)"
progress_text() {
    local elapsed=$1 estimate=$2 log=$3 left crates tests
    left=$((estimate - elapsed))
    printf '%s, ' "$(duration "$elapsed")"
    if ((left > 0)); then
        printf 'about %s left' "$(duration "$left")"
    else
        printf 'longer than the %s that were expected' "$(duration "$estimate")"
    fi
    crates=$(count_lines '^ *(Compiling|Checking) ' "$log")
    tests=$(count_lines '^test .* \.\.\. |^ +(TRY [0-9]+ )?(PASS|LEAK) \[' "$log")
    if ((tests > 0)); then
        printf ' (%d done)' "$tests"
    elif ((crates > 0)); then
        printf ' (%d crates begun)' "$crates"
    fi
}

# count_lines PATTERN FILE: 0 also when there is no file yet.
count_lines() { grep --count --extended-regexp "$1" "$2" 2>/dev/null || [[ -e $2 ]] || echo 0; }

remembered_seconds() {
    local key=${1//[^a-zA-Z0-9]/-}
    cat "$STEP_TIMES/$key" 2>/dev/null || printf '%d\n' "$2"
}

remember_seconds() {
    local key=${1//[^a-zA-Z0-9]/-}
    # A step that found everything done says nothing about the next one that has work.
    (($2 >= 2)) || return 0
    # The checkout may be read-only. The step has succeeded all the same.
    { mkdir --parents "$STEP_TIMES" && printf '%d\n' "$2" >"$STEP_TIMES/$key"; } 2>/dev/null || true
}

# without_lab_pipe COMMAND...: in a background shell of its own. A process with a copy of the pipe
# (see `lab_begin`) would keep the lab alive after this script.
without_lab_pipe() {
    if [[ -n "$LAB_STDIN" ]]; then exec {LAB_STDIN}>&-; fi
    # A program takes the shell's place and so leads the process group.
    if [[ "$(type -t "$1")" == file ]]; then exec "$@"; fi
    "$@"
}

# Ends the step that runs, with all that it started.
stop_step() {
    [[ -n "$STEP_PID" ]] || return 0
    stop_group "$STEP_PID"
    STEP_PID=""
}

# stop_group PID [SECONDS]: SIGTERM to a process group that we started; SIGKILL after SECONDS.
stop_group() {
    local pid=$1 patience=${2:-10} started=$SECONDS
    kill -TERM -- "-$pid" 2>/dev/null || true
    while kill -0 -- "-$pid" 2>/dev/null; do
        if ((SECONDS - started >= patience)); then
            kill -KILL -- "-$pid" 2>/dev/null || true
            break
        fi
        sleep 0.1
    done
    wait "$pid" 2>/dev/null || true
}

# --- What tests and lints say -------------------------------------------------------------------

# sum_of passed|failed LOG: over the summaries of nextest and the "test result:" lines of the
# harness. nextest indents those of the tests that it runs. What has run and not passed has failed.
sum_of() {
    awk -v what="$1" '
        /^test result: / { for (i = 2; i <= NF; i++) if ($i == what ";") sum += $(i - 1) }
        /^ +Summary \[.* tests? run: / {
            for (i = 2; $i != "run:"; i++);
            sum += what == "passed" ? $(i + 1) : $(i - 2) - $(i + 1)
        }
        END { print sum + 0 }' "$2"
}

# failed_of LOG: the names of tests that have failed, or hung, a line each.
failed_of() {
    awk '/^failures:$/ { listed = 1; next }
        /^test result: |^---- / { listed = 0 }
        listed && /^    [^ ]+$/ { print $1 }
        /^ +Summary \[/ { final = 1; next }
        final && /^ +[A-Z][A-Z0-9 +-]* \[/ { print $NF }' "$1" | sort --unique
}

# panics_of LOG: where and why tests have panicked, the first lines of each message.
panics_of() {
    awk '/^ *thread .* panicked at / { left = 6; print "" }
        left > 0 { print substr($0, 1, 400); left-- }' "$1"
}

# reasons_of WORDS LOG: why tests said `WORDS: why [test]` (`types::testing::skipped`), a line for
# each test.
reasons_of() {
    sed --quiet "s/^.*\\b$1: \\(.*\\) \\[[^]]*\\]\$/\\1/p" "$2"
}

# counted LINE...: "3 x this; that"
counted() {
    printf '%s\n' "$@" | sort | uniq --count | awk '{ count = $1; sub(/^ *[0-9]+ /, "")
        printf("%s%s%s", (NR > 1 ? "; " : ""), (count > 1 ? count " x " : ""), $0) }'
}

# without_warnings COMMAND...: of cargo; fails also where it has a warning for one of our packages,
# by the compiler or a lint, now or when it compiled that. Cargo.toml names the lints, and
# .cargo/config.toml makes warnings of them all. A flag such as `-D warnings` would need a second build.
without_warnings() {
    "$@" 2>&1 | awk '{ print; fflush() } /^warning: .* generated [0-9]+ warning/ { found = 1 }
        END { if (found) { print "error: warnings count as errors here"; exit 1 } }'
}

# --- Packages, by Debian's names ----------------------------------------------------------------

# has_programs_of PACKAGE: whether what we use of that package is there, on a system without dpkg.
has_programs_of() {
    local program=$1 module=${1#python3-}
    case $1 in
        apache2-bin) program=apache2 ;;
        build-essential) program=cc ;;
        binutils) program=readelf ;;
        e2fsprogs) program=mke2fs ;;
        golang-go) program=go ;;
        iproute2) program=ip ;;
        librsvg2-bin) program=rsvg-convert ;;
        nftables) program=nft ;;
        nginx-light) program=nginx ;;
        prometheus) program=promtool ;;
        python3-dev) program=python3-config ;;
        qemu-system-x86) program=qemu-system-x86_64 ;;
        systemd) program=systemd-analyze ;;
        libssl-dev)
            pkg-config --atleast-version=3 openssl 2>/dev/null
            return
            ;;
        libnginx-mod-stream)
            [[ -e /usr/lib/nginx/modules/ngx_stream_module.so ]]
            return
            ;;
        python3-*)
            /usr/bin/python3 -c "import ${module//-/_}" 2>/dev/null
            return
            ;;
    esac
    command -v "$program" >/dev/null
}

is_installed() {
    if ! command -v dpkg-query >/dev/null; then
        has_programs_of "$1"
    else
        [[ "$(dpkg-query --show --showformat='${db:Status-Status}' "$1" 2>/dev/null)" == installed ]]
    fi
}

# ensure_packages PACKAGE...: installs what is missing; does nothing, and needs no rights, when
# nothing is.
ensure_packages() {
    local missing=() package sudo=()
    for package in "$@"; do
        is_installed "$package" || missing+=("$package")
    done
    ((${#missing[@]} > 0)) || return 0
    if ! command -v dpkg-query >/dev/null; then
        complain "this is no Debian: install what Debian has in these packages, then run me again:" \
            "${missing[*]}"
        return 1
    fi
    if ((EUID != 0)); then
        if ! command -v sudo >/dev/null; then
            complain "missing packages: ${missing[*]}"
            complain "as root, run: apt-get install --no-install-recommends ${missing[*]}"
            return 1
        fi
        sudo=(sudo)
        # Ask for the password now, while the user can see the question.
        sudo --validate
    fi
    say "Installing ${missing[*]}; their services stay stopped and disabled"
    local log status=0
    log=$(mktemp --tmpdir rustbalance-apt.XXXXXX)
    run_step "apt-get install" 60 "$log" install_packages "${sudo[*]}" "${missing[@]}" || status=$?
    if ((status == 0)); then rm --force "$log"; fi
    return "$status"
}

# boot_links ETC: the links by which systemd or SysV init starts a service at boot, a line each.
# Those that the boot itself needs, such as a console's, are left out.
boot_links() {
    local link
    for link in "$1"/systemd/system/*.wants/*.{service,socket,timer,path} "$1"/rc[2-5].d/S*; do
        if [[ -L $link && ! $link =~ /(getty|sysinit)\.target\.wants/ ]]; then say "$link"; fi
    done
}

# disable_new_links AS_ROOT ETC BEFORE: disables each service that was enabled since `boot_links`
# printed BEFORE.
disable_new_links() {
    local as_root=$1 link
    comm -13 <(sort <<<"$3") <(boot_links "$2" | sort) | while read -r link; do
        if [[ $link == */rc?.d/S* ]]; then
            $as_root mv "$link" "${link/.d\/S/.d/K}"
        else
            $as_root rm "$link"
        fi
    done
}

# install_packages AS_ROOT PACKAGE...: AS_ROOT is `sudo` or nothing. Runs in a shell of its own.
# shellcheck disable=SC2064  # the traps run when the local variables are gone
install_packages() {
    local as_root=$1 policy=/usr/sbin/policy-rc.d undo
    shift
    # Debian starts tor, nginx and haproxy when it installs them, and enables them for the next
    # boot. We want the programs, not the services. `policy-rc.d` is the documented way to prevent
    # the start, and it goes again at once.
    printf -v undo 'disable_new_links %q /etc %q' "$as_root" "$(boot_links /etc)"
    trap "$undo" EXIT
    trap 'exit 143' TERM
    if [[ ! -e $policy ]]; then
        trap "$as_root rm --force '$policy'; $undo" EXIT
        printf '#!/bin/sh\nexit 101\n' | $as_root tee "$policy" >/dev/null
        $as_root chmod 755 "$policy"
    fi
    $as_root apt-get update &&
        $as_root env DEBIAN_FRONTEND=noninteractive apt-get --option DPkg::Lock::Timeout=120 \
            install --yes --no-install-recommends "$@"
}

# Installs what tests/browser needs. Debian has no Node.js that is new enough. Playwright stays at
# 1.64, since later ones send a command that Firefox ESR 153 lacks, and Tor Browser is an ESR.
ensure_browser() {
    local folder=$REPO/tests/browser log
    if ! command -v npm >/dev/null; then
        complain "the browser tests need Node.js 26 or later: https://nodejs.org/en/download"
        return 1
    fi
    ensure_packages "${PACKAGES_OF_BROWSER[@]}" || return
    if [[ $folder/node_modules/.package-lock.json -nt $folder/package-lock.json ]]; then return 0; fi
    log=$(mktemp --tmpdir rustbalance-npm.XXXXXX)
    run_step "npm ci" 10 "$log" npm ci --prefix "$folder" --engine-strict --ignore-scripts \
        --no-audit --no-fund &&
        rm --force "$log"
}

# --- The Rust toolchain -------------------------------------------------------------------------

# The oldest version that Cargo.toml allows.
rust_version_wanted() {
    sed --quiet 's/^rust-version = "\(.*\)"$/\1/p' "$REPO/Cargo.toml" | head --lines=1
}

# Fails, and says how to get a toolchain, when there is none or it is too old.
check_toolchain() {
    local wanted found
    wanted=$(rust_version_wanted)
    if ! command -v cargo >/dev/null && [[ -x $HOME/.cargo/bin/cargo ]]; then
        PATH="$HOME/.cargo/bin:$PATH"
    fi
    if ! command -v cargo >/dev/null; then
        complain "no Rust toolchain was found; at least $wanted is needed. To get one:"
        complain "    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh"
        complain "then open a new shell, or run: . \"\$HOME/.cargo/env\""
        return 1
    fi
    found=$(cd "$REPO" && rustc --version 2>/dev/null | cut --delimiter=' ' --fields=2) || true
    if [[ -z $found ]]; then
        complain "rustc does not run here; \`rustup toolchain install stable\` may mend it"
        return 1
    fi
    if [[ "$(printf '%s\n' "$wanted" "${found%%-*}" | sort --version-sort | head --lines=1)" \
        != "$wanted" ]]; then
        complain "Rust $found is too old; at least $wanted is needed. To get it:"
        if command -v rustup >/dev/null; then
            complain "    rustup update stable"
        else
            complain "    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh"
            complain "(the toolchain here is not rustup's: remove it, or put rustup's first in PATH)"
        fi
        return 1
    fi
    # The build is for x86-64-v3, which every server processor since 2015 has; some virtual
    # machines hide it.
    if [[ "$(uname --machine)" == x86_64 && -z "${RUSTFLAGS:-}" ]] &&
        ! grep --quiet --word-regexp avx2 /proc/cpuinfo; then
        say "This processor has no AVX2: building for plain x86-64 (slower)."
        export RUSTFLAGS="-C target-cpu=x86-64"
    fi
}

# The lints are taken along by the one build that there is: clippy's driver is the compiler of our
# own crates. `cargo clippy` would read all dependencies a second time, which takes as long as to
# build them.
compile_with_lints() {
    RUSTC_WORKSPACE_WRAPPER="$(rustc --print sysroot)/bin/clippy-driver"
    if [[ ! -x $RUSTC_WORKSPACE_WRAPPER ]]; then
        complain "clippy is missing; get it with: rustup component add clippy"
        return 1
    fi
    export RUSTC_WORKSPACE_WRAPPER
}

# Installs cargo-nextest, which runs the tests, where it is missing or too old for our configuration.
ensure_nextest() {
    local log status=0
    if (cd "$REPO" && cargo nextest show-config version) >/dev/null 2>&1; then return 0; fi
    log=$(mktemp --tmpdir rustbalance-nextest.XXXXXX)
    run_step "cargo install cargo-nextest" 600 "$log" \
        cargo install --debug --locked "cargo-nextest@$NEXTEST_VERSION" || status=$?
    if ((status == 0)); then rm --force "$log"; fi
    return "$status"
}

# The folder that cargo builds into.
target_dir() {
    local found
    found=$(cd "$REPO" && cargo metadata --no-deps --offline --format-version 1 2>/dev/null |
        sed --quiet 's/.*"target_directory":"\([^"]*\)".*/\1/p')
    printf '%s\n' "${found:-$REPO/target}"
}

# --- Packages of a version ----------------------------------------------------------------------

# The version in Cargo.toml.
version_here() { sed --quiet 's/^version = "\(.*\)"$/\1/p' "$REPO/Cargo.toml" | head --lines=1; }

# The time that files in packages have, in seconds: SOURCE_DATE_EPOCH, or that of the last commit.
# The same sources make the same packages at any time.
epoch_here() {
    local epoch=${SOURCE_DATE_EPOCH:-}
    if [[ -z $epoch ]]; then epoch=$(git -C "$REPO" log -1 --format=%ct 2>/dev/null) || true; fi
    printf '%s\n' "${epoch:-1767225600}"
}

# package_suffix OS_RELEASE: what a package that is built on that system has behind its revision. A
# binary needs libraries at least as new as those it was built with, so published packages come from
# the oldest system that they are for, and only those have no suffix.
package_suffix() {
    local name
    name=$(sed --quiet 's/^VERSION_CODENAME=//p' "$1" | tr --complement --delete a-z0-9)
    if [[ $name != bookworm ]]; then say "+${name:-local}"; fi
}

# packed FILE: as gzip does it, to standard output. RUSTBALANCE_PACK_LEVEL is 1 to 9; tests take 1,
# which is ten times as fast.
packed() { gzip --stdout --no-name "-${RUSTBALANCE_PACK_LEVEL:-9}" "$1"; }

# tar_of DIRECTORY EPOCH NAME...: an archive of these to standard output, the same for the same files.
tar_of() {
    local directory=$1 epoch=$2
    shift 2
    tar --create --directory="$directory" --format=gnu --sort=name --mtime="@$epoch" \
        --owner=0 --group=0 --numeric-owner "$@"
}

# --- A lab in the background --------------------------------------------------------------------

# lab_begin LAB_BINARY SIZE WORK_DIR LOG [FLAG...]: brings a private Tor network up in the background.
#
# It lives for as long as this script holds the write end of a pipe: when the script ends, in
# whatever way, the lab's command reads the end of its input and the lab takes itself down.
lab_begin() {
    local lab=$1 size=$2 work=$3 log=$4
    rm --force "$work/lab.stdin" "$work/lab.dir"
    mkfifo "$work/lab.stdin"
    # shellcheck disable=SC2016  # the inner shell expands these
    local hold='printf "%s\n" "$RUSTBALANCE_LAB_DIR" >"$1.new"; mv "$1.new" "$1"; cat >/dev/null'
    set -m
    "$lab" run --size "$size" "${@:5}" -- bash -c "$hold" hold "$work/lab.dir" \
        <"$work/lab.stdin" >"$log" 2>&1 &
    LAB_PID=$!
    set +m
    exec {LAB_STDIN}>"$work/lab.stdin"
    rm --force "$work/lab.stdin"
}

# wait_for_lab WORK_DIR LOG: returns when the lab is up, with its folder in LAB_DIR.
wait_for_lab() {
    local work=$1
    while [[ ! -s $work/lab.dir ]]; do
        if ! kill -0 "$LAB_PID" 2>/dev/null; then
            complain "the lab ended before it was up; the end of $2:"
            tail --lines=20 "$2" | sed 's/^/    | /' >&2
            return 1
        fi
        sleep 0.1
    done
    LAB_DIR=$(<"$work/lab.dir")
}

# Takes the lab down and waits until nothing of it is left.
lab_end() {
    [[ -n "$LAB_PID" ]] || return 0
    local started=$SECONDS
    exec {LAB_STDIN}>&-
    LAB_STDIN=""
    while kill -0 "$LAB_PID" 2>/dev/null && ((SECONDS - started < 30)); do
        sleep 0.1
    done
    stop_group "$LAB_PID" 30
    LAB_PID=""
}

# Prints the number of cores, of which each may have several threads, and at most the number of CPUs
# that this process may use.
physical_cores() {
    local cores cpus
    cpus=$(nproc)
    cores=$(lscpu --parse=SOCKET,CORE | grep --invert-match '^#' | sort --unique | wc --lines) || cores=$cpus
    printf '%d\n' $((cores < cpus ? cores : cpus))
}
