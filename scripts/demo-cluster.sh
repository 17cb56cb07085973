# shellcheck shell=bash
# The part of scripts/demo that `--cluster` runs: three nodes, a visitor, a death, a flood and a draw.
#
# Read in with `source`, never run. scripts/demo has started the lab, nginx and a tor client.
# shellcheck disable=SC2154  # scripts/demo sets work, backend, socks and the paths of the programs

readonly NODES=(node-a node-b node-c)
# Each act ends when this many further pages have arrived.
readonly PAGES_PER_ACT=10
# The death and the swap can each break the request that is under way.
readonly LOST_PAGES_MAX=2
# The flood has six senders, so this pace gives at most 20 introductions a second.
readonly FLOOD_PACE_MS=300 FLOOD_SECONDS_MAX=300

# The process groups that this script has started, by name.
declare -A groups=()
# The node that is asked about the cluster, and the number of its last event that was printed.
observer=${NODES[0]} printed_event=0

# start_group NAME COMMAND...
start_group() {
    local name=$1
    shift
    set -m
    without_lab_pipe "$@" >>"$work/$name.out" 2>>"$work/$name.log" </dev/null &
    groups[$name]=$!
    set +m
    # Otherwise bash reports the kill.
    disown
}

# kill_group NAME
kill_group() {
    kill -KILL -- "-${groups[$1]}" 2>/dev/null || true
    stop_group "${groups[$1]}"
    unset "groups[$1]"
}

stop_cluster() {
    local name
    for name in "${!groups[@]}"; do kill_group "$name"; done
}

# on NODE ARGUMENT...: a command of RustBalance on that node.
on() { "$rustbalance" "${@:2}" --config "$work/$1.toml"; }

# query FILTER [NODE]: applies a filter of jq to a node's status. Fails on false and on null.
query() {
    local answer
    answer=$({ on "${2:-$observer}" status --json 2>/dev/null || true; } | jq --raw-output "$1")
    [[ -n $answer && $answer != false && $answer != null ]] && say "$answer"
}

# wait_until WHAT COMMAND...
wait_until() {
    local started=$SECONDS
    until "${@:2}" >/dev/null 2>"$work/last-check.log"; do
        if ((SECONDS - started > READY_SECONDS_MAX)); then
            complain "waited $READY_SECONDS_MAX s in vain until $1"
            return 1
        fi
        sleep 0.5
    done
}

# write_node_config NODE IP KEY
write_node_config() {
    cat >"$work/$1.toml" <<EOF
state_dir = "$work/$1"

[[service]]
name = "demo"
key = "$3"

[[service.port]]
virtual = 80
backends = ["$backend"]

[turbo]
instances = 1
source_addresses = ["$2"]

[hydra]
rate_floor = 1      # a small flood is enough, because one machine carries the whole network

[cluster]
enabled = true
name = "$1"
listen = "$2:7400"

[cluster.hydra]
standby = 1
mode = "auto"

[cluster.roulette]
draw = 1

[admin]
listen = "$2:9180"

[log]
format = "human"

EOF
    "$lab" arti-toml --dir "$LAB_DIR" >>"$work/$1.toml"
}

# start_node NODE
start_node() {
    start_group "$1" setpriv --pdeathsig KILL "$rustbalance" run --config "$work/$1.toml"
    wait_until "$1 answers" query .cluster "$1"
}

# Waits until all nodes have points, one is a standby, and the HSDirs have the descriptors.
wait_for_whole_cluster() {
    wait_until "two nodes are published and one stands by" query '.cluster.members
        | map(select(.state == "serving") | .named) | sort == [false, true, true]'
    wait_until "the descriptors are uploaded" is_uploaded
}

is_uploaded() {
    query '.services[0].descriptors | length > 0 and all(.hsdirs_ok == .hsdirs_total)' \
        "$(query .cluster.publisher)"
}

form_cluster() {
    # Each run has loopback addresses of its own, so that its ports are free.
    local subnet=127.$((RANDOM % 100 + 100)).$((RANDOM % 256)) host=0 key=demo.key node ticket
    for node in "${NODES[@]}"; do
        host=$((host + 1))
        write_node_config "$node" "$subnet.$host" "$key"
        key=cluster
        start_node "$node"
    done
    on "$observer" cluster init >>"$work/commands.log"
    for node in "${NODES[@]:1}"; do
        ticket=$(on "$observer" cluster ticket --grant master --for "$(on "$node" cluster identity)")
        on "$node" cluster join --ticket-fd 3 3< <(say "$ticket") >>"$work/commands.log"
    done
    wait_for_whole_cluster
    onion=$(query '.services[0].onion')
}

# Fetches the page again and again. tor keeps its descriptor, as a returning visitor's does, and each
# SOCKS user makes it introduce itself anew.
visit() {
    local number=0
    while [[ ! -e $work/visitor.stop ]] && kill -0 $$ 2>/dev/null; do
        number=$((number + 1))
        if fetch_page "$socks" "$onion" "$number"; then say arrived; else say lost; fi
        sleep 1
    done
    say ended
}

# pages arrived|lost
pages() { count_lines "^$1" "$work/visitor.out"; }

has_pages() { (($(pages arrived) >= $1)); }

# The introducer ends with its input.
flood() {
    timeout --foreground "$FLOOD_SECONDS_MAX" tail --pid=$$ --follow /dev/null |
        "$introducer" "$work/flood" "$onion" "$FLOOD_PACE_MS" --invalid
}

report() { printf '  %s  %s\n' "$(date --utc +%T)" "$*"; }

# Prints the observer's new log lines about the published nodes.
report_events() {
    local number time text
    while read -r number time text; do
        printf '  %s  %s logs: %s\n' "$time" "$observer" "$text"
        printed_event=$number
    done < <(on "$observer" events --json | jq --raw-output --argjson after "$printed_event" '
        select(.number > $after and (.text | test("^(Roulette drew|Hydra swapped|node-. replaced) ")))
        | "\(.number) \(.at[11:19]) \(.text)"')
}

end_act() {
    wait_until "more pages arrive" has_pages $(($(pages arrived) + PAGES_PER_ACT))
    report_events
    report "Published: $(query '[.cluster.members[] | select(.named).node] | sort | join(", ")')." \
        "Pages so far: $(pages arrived) arrived, $(pages lost) lost."
}

# wait_for_event KIND REASON: until every running node has such an event.
wait_for_event() {
    local node
    for node in "${NODES[@]}"; do
        [[ -v groups[$node] ]] || continue
        wait_until "$node reports a $1" \
            query ".cluster.events | any(.kind == \"$1\" and .reason == \"$2\")" "$node"
    done
    report_events
}

kill_publisher() {
    local dead role
    dead=$(query .cluster.publisher)
    role=$(query '.cluster.members[] | select(.publishes) | if .named then "published" else "the standby" end')
    if [[ $dead == "$observer" ]]; then observer=${NODES[1]} printed_event=0; fi
    kill_group "$dead"
    report "$dead, the publisher, gets SIGKILL. It was $role."
    wait_until "another node publishes" query ".cluster.publisher | . != null and . != \"$dead\""
    report "$(query .cluster.publisher) is the publisher now."
    if [[ $role == published ]]; then wait_for_event replacement silent; fi
    end_act
    start_node "$dead"
    wait_for_whole_cluster
    report "$dead was started again, and has rejoined by itself."
}

flood_node() {
    mkdir --mode=700 "$work/flood"
    "$lab" arti-toml --dir "$LAB_DIR" >"$work/flood/arti.toml"
    "$lab" descriptor "$onion" --dir "$LAB_DIR" >"$work/flood/descriptor"
    start_group flood flood
    report "An attacker has fetched the descriptor, and floods one of its introduction points."
    wait_for_event swap flood
    end_act
    kill_group flood
    report "The attacker gives up."
}

start_roulette() {
    on "$observer" cluster roulette calm >>"$work/commands.log"
    report "The operator runs: rustbalance cluster roulette calm"
    wait_for_event draw first_draw
    end_act
}

play_cluster() {
    say_lines "" "Three nodes form a cluster"
    form_cluster
    report "They serve $onion."
    if ((!once)); then report "Watch them at $(on "$observer" admin token --url)"; fi
    start_group visitor visit
    report "A visitor with a stock tor client fetches the page from now on, over new circuits each time."
    end_act
    say_lines "" "The publisher dies"
    kill_publisher
    say_lines "" "A node is flooded"
    flood_node
    say_lines "" "Roulette draws"
    start_roulette
    touch "$work/visitor.stop"
    wait_until "the visitor's last request ends" grep --quiet '^ended' "$work/visitor.out"
    kill_group visitor
    say ""
    on "$observer" cluster status
    say_lines "" "$(pages arrived) of $(pages '(arrived|lost)') pages arrived intact."
    (($(pages lost) <= LOST_PAGES_MAX))
}

# Returns when no node runs any more.
wait_for_nodes() {
    while kill -0 "${groups[@]}" 2>/dev/null; do sleep 1; done
}
