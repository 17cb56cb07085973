#!/usr/bin/env python3
"""Print the list of a release, which `../surface.rs` checks. For the maker of a release.

    unshare --net sh -c 'ip link set lo up && record.py TREE BINARY' > new.txt

TREE is the release's source, and BINARY is built from it. The source proposes the lines; the binary
confirms commands and settings, and gives exit codes and answers. Needs Python 3.11.
Append the lines `example` and `setting` of list.txt that new.txt lacks, and then replace list.txt.
"""

import base64
import copy
import hashlib
import http.client
import json
import pathlib
import re
import socket
import subprocess
import sys
import tempfile
import time
import tomllib

TREE, BINARY = (pathlib.Path(argument).resolve() for argument in sys.argv[1:3])
SCRATCH = tempfile.TemporaryDirectory()
HERE = pathlib.Path(SCRATCH.name)
ONION = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion"
PORT = 19180
CLIENT = "QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA"
# What `tor --hash-password pw` has printed.
PASSWORD = "16:1BBCD7094EABE0FA604B33FD0ADA8B632FBEF8E345A921CB41C9108744"
NO_NETWORK = {
    "fallback_caches": [{"rsa_identity": "23061d3f4c1a7b8f23061d3f4c1a7b8f23061d3f",
                         "ed_identity": "iwpE9XjMO1n2S8Uz9sQm2nsbGgSN0SCQWzRQ8fWl3W8",
                         "orports": ["127.0.0.1:1"]}],
    "authorities": {"v3idents": ["23061d3f4c1a7b8f23061d3f4c1a7b8f23061d3f"]},
}

# Values for arguments, by their name in the help. Any other argument is a text.
ARGUMENTS = {
    "N": ["5"], "MBIT": ["100"], "INSTANCE": ["0"], "PORT": ["80"], "SECONDS": ["60"], "TIME": ["10m", "1h"],
    "ADDR": ["127.0.0.1:8080", "[::1]:8080", "unix:/run/app.sock"],
    "ID": ["1/666", "fc00:dead:beef:4dad:0:1:0:29a"], "IO": ["auto", "uring", "epoll"],
    "PID": ["1"], "SHELL": ["bash", "zsh", "fish"], "DATE": ["2026-01-01", "2026-01-01T00:00:00Z"],
    "IDENTITY": ["ab" * 32], "HEX": ["ab" * 16], "TICKET": ["ticket"], "GID": ["1000"],
    "PATH": ["/text"], "IP:PORT": ["127.0.0.1:7400", "[::1]:7400"],
    "PORT=BACKEND": ["80=127.0.0.1:8080", "80=[::1]:8080", "80=unix:/run/app.sock"],
}
# What a flag needs beside it, where the usage does not say.
NEEDS = {"descriptor verify --every": "--watch", "cluster ticket --grant": "--for " + "ab" * 32,
         "cluster join --config": "ticket", "cluster join --socket": "ticket",
         "cluster join --onionbalance": "ticket", "probe --state-dir": "--standalone",
         "cluster join --listen": "ticket",
         "import torrc --config": "--install", "import torrc --production": "--install",
         **{f"cluster init --{flag}": "--listen 127.0.0.1:7400"
            for flag in ["advertise", "name", "hydra", "standby", "draw", "profile"]},
         **{f"cluster join --{flag}": "ticket --listen 127.0.0.1:7400"
            for flag in ["advertise", "name", "yes", "location-is-public"]}}
# Values for the status fields whose text a metric reads, by the end of the field's path.
TEXTS = {("_at", "until", "since"): "2026-01-01T00:00:00Z", ("purpose",): "guard"}
# Wrong command lines.
MISTAKES = ["", "explode", "run", "run --hello --instances 0"]
# Commands that end by themselves, and change nothing outside their directory.
EXITS = [
    "--version", "run --config missing.toml",
    "check --config rustbalance.toml", "check --config missing.toml",
    "check --onionbalance missing.yaml", "import onionbalance missing.yaml",
    "import torrc missing", "import rustbalance-v0 missing.toml",
    "key new new.key", "key new main.key",
    "key show main.key", "key show missing.key", "key import main.key copy.key",
    "status --config missing.toml", "status --socket missing.sock",
    "descriptor show --socket missing.sock", "backend list --socket missing.sock",
    "circuit close 1/666 --socket missing.sock", "ctor generate stack --config missing.toml",
] + [f"{command} --config rustbalance.toml" for command in [
    "status", "status --ready", "descriptor show", "descriptor show other", "descriptor verify",
    "backend list", "backend drain 127.0.0.1:2", "backend maintenance 127.0.0.1:2",
    "backend ready 127.0.0.1:2", "backend ready 127.0.0.1:3", "circuit close 1/666", "events",
    "log", "log explode", "top --once", "turbo status", "hydra status", "hydra swap 9",
    "vault status", "vault lock", "cluster status", "admin token", "client list",
    "client add alice", "client remove alice --disconnect", "cluster approve 0",
    "service add mirror --port 80=127.0.0.1:2", "service add mirror --port 81=127.0.0.1:2",
    "service list", "service remove mirror", "service remove main", "reload", "circuit list",
]]
OUTPUTS = [f"{command} --json --config rustbalance.toml" for command in [
    "status", "descriptor show", "descriptor verify", "backend list", "doctor", "turbo status",
    "hydra status", "vault status", "service add --port 80=127.0.0.1:2", "service list",
    "circuit list",
]]
LINES = [
    {"command": "status"}, {"command": "unlock", "bytes": 1000000},
    {"command": "add_service", "clients": [f"descriptor:x25519:{CLIENT}"],
     "service": {"name": "added", "port": [{"virtual": 80, "hello": True}]}},
    {"command": "list_services"}, {"command": "remove_service", "service": "added"},
    {"command": "remove_service", "service": "main"},
    {"command": "reload"}, {"command": "seal", "bytes": 1000000},
]
# For the control port, beside the scripts with which the release's tests compare it with C tor.
SCRIPTS = [">GETINFO config/names", ">GETINFO events/names", ">GETINFO signal/names",
           ">SIGNAL RELOAD", ">ADD_ONION {KEY} Port=80 Flags=PoWDefensesEnabled"]
# Values to try beside those of the example and the reference. Keys of [arti] stand only here.
SETTINGS = {
    "state_dir": ["state"], "memory_max": ["2 GiB", "500 MB", "32 MiB", "100 %"],
    "service.key": ["main.key"], "service.credentials": ["main.periods"],
    "service.port.virtual": ["80-90"], "service.port.proxy_protocol": ["v1", "v2"],
    "service.port.backends": [["127.0.0.1:2", "[::1]:2", "unix:/run/app.sock", ONION + ":80"],
                              ["localhost:2"], ["unix:@app"]],
    "service.port.backends.address": ["127.0.0.1:2"], "service.port.backends.weight": [1],
    "service.port.backends.backup": [False], "service.port.backends.connections_max": [1],
    "service.port.backends.lane": ["normal"], "service.remote.address": [ONION],
    "turbo.cores": [[0]], "turbo.source_addresses": [["127.0.0.1"]],
    "turbo.instances": [0, 256], "ctor.extra_torrc": ["torrc"],
    "listen.address": ["unix:/run/front.sock", "127.0.0.1:2", "[::1]:2"],
    "admin.onionbalance_socket": ["onionbalance.sock"], "admin.listen": ["127.0.0.1:6"],
    "service.clients.directory": ["clients"], "single_onion.confirmed": [[ONION]],
    "service.remote.client_key": ["client.auth_private"],
    "control.listen": ["unix:control.sock", "127.0.0.1:7", "[::1]:7"],
    "control.cookie_file": ["cookie"],
    "vault.unlock": ["file:torrc", "identity:torrc", "credential:name"],
    "arti.vanguards.mode": ["full", "lite", "disabled"], "arti.system.memory.max": ["2 GB"],
    "arti.channel.padding": ["reduced"], "arti.channel.outbound_proxy": ["socks5://127.0.0.1:2"],
    "arti.path_rules.reachable_addrs": [["*:443"]], "arti.path_rules.long_lived_ports": [[22]],
    "arti.path_rules.ipv4_subnet_family_prefix": [33],
    "arti.address_filter.allow_local_addrs": [True],
    "arti.address_filter.allow_onion_addrs": [True, False],
    "arti.address_filter.allow_resolving_local_addrs": [True],
    "arti.stream_timeouts.connect_timeout": ["5 s"], "arti.circuit_timing.max_dirtiness": ["5 min"],
    "arti.preemptive_circuits.disable_at_threshold": [1],
    "arti.directory_tolerance.pre_valid_tolerance": ["1 day"],
    "arti.download_schedule.retry_bootstrap.attempts": [3],
    "arti.override_net_params.circwindow": [500], "arti.override_net_params.cbtmintimeout": [500],
    "arti.override_net_params.unknown_to_arti": [1],
}


def compact(value):
    return json.dumps(value, separators=(",", ":"))


def document(name):
    """A file of the manual, wherever the release has it; empty if it has none."""
    return "".join(path.read_text() for path in sorted(TREE.glob(f"docs/**/{name}")))


def sources(pattern="*.rs"):
    """The source without its tests."""
    paths = [*TREE.glob(f"src/**/{pattern}"), *TREE.glob(f"crates/*/src/**/{pattern}")]
    texts = (path.read_text() for path in sorted(paths)
             if "tests" not in str(path.relative_to(TREE)))
    return "".join(text.split("#[cfg(test)]\nmod tests {")[0] for text in texts)


def run(arguments):
    return subprocess.run([BINARY, *arguments.split()], cwd=HERE, env={"HOME": str(HERE), "PATH":
                          "/usr/bin:/usr/sbin"}, stdin=subprocess.DEVNULL, capture_output=True,
                          text=True, timeout=60)


def inline(value):
    """A value as TOML on one line."""
    if isinstance(value, dict):
        return "{" + ",".join(f"{key}={inline(one)}" for key, one in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(inline, value)) + "]"
    return json.dumps(value)


def configure(config):
    config = {**config, "arti": {**config.get("arti", {}), "tor_network": NO_NETWORK}}
    text = "".join(f"{key}={inline(value)}\n" for key, value in config.items())
    (HERE / "rustbalance.toml").write_text(text)


def is_accepted(config):
    configure(config)
    return run("check --config rustbalance.toml").returncode == 0


def commands(path):
    """A complete command line for each command, flag and listed value below `path`."""
    text = run(f"{path} --help").stdout
    usage = re.search(r"^Usage: (.*)", text, re.M)[1].replace("<ADDRESS.onion[:PORT]>", ONION)
    if "COMMAND" in usage:
        # The commands stand between the usage and the options, under any headings.
        listed = re.search(r"^Usage: (.*?)^Options:", text, re.S | re.M)[1]
        names = re.findall(r"^  ([a-z][\w-]*)(?:  |$)", listed, re.M)
        assert names, text
        for name in names + re.findall(r"\[alias(?:es)?: (\w+)\]", listed):
            yield from commands(f"{path} {name}".strip())
    yield from (f"{path} {flag}" for flag in ["-h", "--help"] + ["-V", "--version"] * (not path))
    if "<COMMAND>" in usage:
        return
    entries = re.findall(r"^(?:  (-\w), |      |  )(--[\w-]+|[<[][A-Z]+[]>])( \[?<[\w.=:]+>\]?)?"
                         r"(.*?)(?=^  -\w, |^      --|^  [<[][A-Z]|^\w|\Z)", text, re.S | re.M)

    def values(name):
        help_text = "".join(rest for _, flag, value, rest in entries
                            if name in (flag.strip("<>[]"), value.strip(" <>[]")))
        words = re.findall(r"^ +- ([\w-]+)", help_text, re.M)
        words += ", ".join(re.findall(r"\[possible values: (.*?)\]", help_text)).split(", ")
        return [word for word in words if word] or ARGUMENTS.get(name, ["text"])

    def filled(text):
        return re.sub(r"[<[]([A-Z][\w.=]*)[]>]", lambda name: values(name[1])[0], text)

    needed = " ".join(usage.split()[1 + len(path.split()):])
    group = re.search(r"<(--.*?\|.*?)>(?= <|$)", needed)
    needed = re.sub(r"\[[A-Z]+\]", "", needed.replace(group[0], "") if group else needed)
    one_of = filled(group[1].split("|")[0]) if group else ""
    yield f"{path} {filled(needed)} {one_of} {NEEDS.get(f'{path} --config', '')}"
    for short, flag, value, _ in entries:
        if not flag.startswith("-"):
            rest = needed if flag in needed else f"{needed} {flag}"
            for one in values(flag.strip("<>[]")):
                yield f"{path} {filled(rest.replace(flag, one))} {one_of}"
        elif flag != "--help" and flag not in needed:
            beside = "" if group and flag in group[1] else one_of
            given = values(value.strip(" <>[]")) * bool(value) + [""] * ("[" in value or not value)
            for spelling, one in ((a, b) for a in filter(None, [short, flag]) for b in given):
                needs = NEEDS.get(f"{path} {flag}", "")
                yield f"{path} {filled(needed)} {beside} {needs} {spelling} {one}"


def changed(config, key, value):
    """`config` with a value for a key with dots. A list of tables stands for its first table."""
    config = table = copy.deepcopy(config)
    *steps, last = key.split(".")
    for step in steps:
        table = table.setdefault(step, {})
        table = table[0] if isinstance(table, list) else table
    table[last] = value
    return config


def proposals(example):
    """Values for each key: those of the example, and the words and numbers of the reference."""
    found, table = {}, ""
    for line in example.splitlines():
        if header := re.fullmatch(r"#? *\[\[?([a-z_.]+)\]\]?", line):
            table = header[1] + "."
        elif setting := re.match(r"#? *([a-z_]+) = (.*)", line):
            try:
                found[table + setting[1]] = [tomllib.loads("x = " + setting[2])["x"]]
            except tomllib.TOMLDecodeError:
                continue
    # What these paths of the example name differs between machines.
    found = {key: [one for one in values if not re.match("/var|/run|unix:/run", str(one))]
             for key, values in found.items()}
    for key, values in SETTINGS.items():
        found[key] = values if key == "turbo.cores" else found.get(key, []) + values
    reference = document("configuration.md")
    for key, values in found.items():
        rows = " ".join(re.findall(rf"^\| `{key.split('.')[-1]}` \|(.*)", reference, re.M))
        if isinstance(values[0], bool):
            values += [] if key.startswith("arti.") else [not values[0]]
        elif not key.startswith("arti."):
            values += re.findall(r'`"([a-z_-]+)"`', rows) * (key.split(".")[-1] not in (
                "key", "name", "binary", "host") and key != "log.level")
            if isinstance(values[0], int):
                values += [0, 1, 2**16 - 1, 2**31 - 1, 2**32 - 1]
                values += map(int, re.findall(r"\b\d+\b", rows))
    return found


def settings():
    example = document("rustbalance.example.toml")
    texts = [example, re.sub(r"^#(?=(?!key )[a-z_]+ = )", "", example, flags=re.M)]
    for text in texts + [path.read_text() for path in TREE.glob("packaging/**/rustbalance.toml")]:
        config = {**tomllib.loads(text), "state_dir": "state"}
        assert is_accepted(config), text
        yield f"example {compact(config)}"
    port = {"virtual": 80, "backends": [{"address": "127.0.0.1:2"}, "127.0.0.1:3"], "check": {}}
    service = {"port": [port], "remote": [{"address": ONION}], "intro_points_per_instance": 1,
               "intro_points_max": 20, "dos_rate_per_second": 1, "remote_interval_min_s": 1,
               "remote_interval_max_s": 3600, "streams_per_circuit_per_second": 1,
               "bytes_per_circuit_per_second": 1000000}
    base = {"state_dir": "state", "service": [service], "turbo": {"instances": 2},
            "listen": [{"address": "127.0.0.1:4", "virtual": 80, "proxy_protocol": True}]}
    if "[cluster]" in example:
        base["admin"] = {"listen": "127.0.0.1:6"}
        base["cluster"] = {"enabled": True, "listen": "127.0.0.1:5"}
    if "[control]" in example:
        base["control"] = {"listen": "127.0.0.1:8", "hashed_password": PASSWORD}
    assert is_accepted(base), run("check --config rustbalance.toml").stderr
    yield f"base {compact(base)}"
    if "[single_onion]" in example:
        # Neither of these two keys can change alone.
        config = {"state_dir": "state", "service": [{"port": [port]}],
                  "single_onion": {"enabled": True, "location_is_public": True}}
        assert is_accepted(config), run("check --config rustbalance.toml").stderr
        yield f"example {compact(config)}"
    for key, values in proposals(example).items():
        def accepted(values):
            return (value for value in values if is_accepted(changed(base, key, value)))
        numbers = sorted({value for value in values if type(value) is int})
        # 0 often means "never", and is apart from the range.
        ranges = [[0] * (0 in numbers), filter(None, numbers), reversed(numbers)]
        taken = [next(accepted(one), None) for one in ranges]
        taken += accepted(value for value in values if type(value) is not int)
        taken = dict.fromkeys(compact(value) for value in taken if value is not None)
        if not taken:
            print(f"the release takes no value that was tried for {key}", file=sys.stderr)
        yield from (f"setting {key} {value}" for value in taken)


def fields(source, path, kind):
    """A line for each field of a type of the source, and for each word that it may have."""
    if inner := re.fullmatch(r"(Option|Vec)<(.*)>", kind):
        yield from fields(source, path + "[]" * (inner[1] == "Vec"), inner[2])
    elif kind == "String":
        text = next((text for ends, text in TEXTS.items() if path.endswith(ends)), "text")
        yield f'{path} "{text}"'
    elif kind == "BTreeMap<usize, String>":
        yield f'{path}.1 "text"'
    elif kind == "BTreeMap<String, u64>":
        yield f"{path}.text 1"
    elif re.fullmatch(r"bool|[uif](\d+|size)", kind):
        yield f"{path} {dict(bool='true', f64='1.5').get(kind, '1')}"
    else:
        found = re.search(r"Serialize[^\n]*\n((?:#.*\n)*)pub (struct|enum) " + kind.split("::")[-1]
                          + r" \{\n((?:.*\n)*?)\}", source)
        body = re.sub(r" *///.*\n", "", found[3])
        for word in re.findall(r"^    (\w+),", body, re.M) * (found[2] == "enum"):
            word = re.sub(r"\B([A-Z])", r"_\1", word) if "snake_case" in found[1] else word
            yield f'{path} "{word.lower()}"'
        for notes, name, inner in re.findall(r"((?: *#.*\n)*) *pub (\w+): (.*),", body):
            name = (re.findall(r'rename = "(\w+)"', notes) + [name])[0]
            if "(skip)" not in notes:
                yield from fields(source, path if "flatten" in notes else f"{path}.{name}", inner)


def shape(value):
    """The keys and types of a value; a list stands for its first element."""
    if isinstance(value, dict):
        return {key: shape(one) for key, one in value.items()}
    if isinstance(value, list):
        return [shape(one) for one in value[:1]]
    return {bool: True, str: "", int: 0, float: 0}.get(type(value))


def ask(line):
    with socket.socket(socket.AF_UNIX) as stream:
        stream.connect(str(HERE / "state/admin.sock"))
        stream.sendall(compact(line).encode() + b"\n")
        return json.loads(stream.makefile().readline())


def request(method, path):
    token = (HERE / "state/admin.token").read_text().strip()
    connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=60)
    connection.request(method, path, headers={"Authorization": f"Bearer {token}"})
    return connection.getresponse()


def words(schema):
    """The names of a schema's properties, and the words of its enumerations."""
    if isinstance(schema, dict):
        yield from [*schema.get("properties", {}), *schema.get("enum", [])]
    if isinstance(schema, (dict, list)):
        for inner in schema.values() if isinstance(schema, dict) else schema:
            yield from words(inner)


def over_http():
    for name, labels in re.findall(r"^(\w+)(?:\{(.*)\})? ", request("GET", "/metrics").read()
                                   .decode(), re.M):
        # The values of these labels differ between machines and versions.
        stable = re.findall(r'\b(?!version=|io=|core=|listener=)\w+="[^"]*"', labels)
        yield " ".join(["series", name, *stable])
    api = json.load(request("GET", "/api/v1/openapi.json"))
    for name, schema in api["components"]["schemas"].items():
        yield from (f"schema {name} {word}" for word in words(schema))
    routes = [(method, path) for path, methods in api["paths"].items() for method in methods]
    routes += [("get", "/api/v1/openapi.json"), ("get", "/login"), ("post", "/login")]
    routes += [pair[::-1] for pair in re.findall(r'\.route\("(.*?)", (get|post)', sources())]
    for method, path in routes:
        yield f"route {method.upper()} {path} {request(method.upper(), path).status}"


def replies(script):
    """All that the control port answers on one connection. `>` logs in with the cookie."""
    login = f"AUTHENTICATE {(HERE / 'cookie').read_bytes().hex()}|" * script.startswith(">")
    with socket.socket(socket.AF_UNIX) as stream:
        stream.connect(str(HERE / "control.sock"))
        stream.sendall(f"{login}{script.removeprefix('>')}|QUIT|".replace("|", "\r\n").encode())
        return stream.recv(1 << 20, socket.MSG_WAITALL).decode()


def on_the_control_port():
    listed = (TREE / "tests/no_network/control_port/scripts.txt").read_text().splitlines()
    for script in [line for line in listed if line and not line.startswith("#")] + SCRIPTS:
        key, service = bytearray(hashlib.sha512(script.encode()).digest()), "no address"
        key[0], key[31] = key[0] & 248, key[31] & 63 | 64
        key = "ED25519-V3:" + base64.b64encode(key).decode()
        if "{KEY}" in script or "{ID}" in script:
            added = replies(f">ADD_ONION {key} Port=80 Flags=Detach")
            service = re.search(r"ServiceID=(\w+)", added)[1]
            replies(f">DEL_ONION {service}")
        script = script.replace("{KEY}", key).replace("{ID}", service).replace("{CLIENT}", CLIENT)
        reply = re.sub(rf"(?!{service})\b[a-z2-7]{{55}}d\b", "*", replies(script))
        reply = re.sub(r'(SERVERHASH=|SERVERNONCE=|COOKIEFILE=|V3:|version=|Tor=")\S+', r"\1*", reply)
        # Else the list would reduce a run of spaces to one.
        yield "control " + compact([script, reply]).replace("  ", " \\u0020")


def of_the_process():
    port = {"virtual": 80, "backends": ["127.0.0.1:2"]}
    config = {"state_dir": "state", "service": [{"port": [port]}], "turbo": {"instances": 1},
              "listen": [{"address": "unix:$PLACE/front.sock", "virtual": 80}]}
    if has_http := bool(document("openapi.json")):
        config["admin"] = {"listen": "127.0.0.1:$PORT"}
    if has_control := bool(document("control-port.md")):
        config["control"] = {"listen": "unix:$PLACE/control.sock", "cookie_file": "cookie",
                             "hashed_password": PASSWORD}
    yield f"process {compact(config)}"
    configure(json.loads(compact(config).replace("$PORT", str(PORT)).replace("$PLACE", str(HERE))))
    process = subprocess.Popen([BINARY, "run", "--config", "rustbalance.toml"], cwd=HERE,
                               stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        # Until each core has reported, and the status has its first verdict.
        time.sleep(15)
        yield from over_http() if has_http else []
        yield from on_the_control_port() if has_control else []
        for line in LINES:
            if "unknown variant" not in compact(answer := ask(line)):
                yield f"line {compact(line)} {compact(shape(answer))}"
        for arguments in OUTPUTS:
            if (said := run(arguments)).returncode != 64:
                yield f"output {arguments} {compact(shape(json.loads(said.stdout)))}"
        for arguments in MISTAKES + EXITS:
            # Else 64 says that the release has no such command.
            if (code := run(arguments).returncode) != 64 or arguments in MISTAKES:
                yield f"exit {code} {arguments}"
    finally:
        process.kill()
        process.wait()


def everything():
    for line in commands(""):
        if (said := run(f"{line} --help")).returncode == 0:
            yield f"command {line}"
        else:
            print(f"the release refuses {line}: {said.stderr.splitlines()[0]}", file=sys.stderr)
    names = re.findall(r'"((?:RUSTBALANCE|ONIONBALANCE|LISTEN|XDG|JOURNAL|SOURCE)_[A-Z_]+'
                       r'|[A-Z]+_DIRECTORY|NO_COLOR|COLORTERM|TERM|HOME|PATH)"[]),;]', sources())
    yield from (f"variable {name}" for name in sorted(names)
                if not re.search("TEST|FUZZ|FAULT|BLESS", name))
    run("key new main.key")
    run("key derive main.key main.periods --periods 3")
    (HERE / "torrc").touch(0o600)
    (HERE / "client.auth_private").touch(0o600)
    (HERE / "client.auth_private").write_text(f"{ONION[:56]}:descriptor:x25519:{'A' * 52}\n")
    yield from settings()
    source = sources()
    for root, kind in [("status", "FullStatus"), ("descriptor", "PublishedStatus"),
                       ("verify", "VerifiedStatus"), ("event", "EventStatus")]:
        yield from (f"field {line}" for line in fields(source, root, kind))
    table = re.findall(r"^\| `(rustbalance_\w+)` \|(.*?)\|", document("*.md"), re.M)
    types = {"_total": "counter", "_info": "info", ("_duration_seconds", "_lag_seconds"): "histogram"}
    for name, labels in table:
        kind = next((kind for end, kind in types.items() if name.endswith(end)), "gauge")
        yield re.sub("[`,]", "", f"metric {name} {kind} {labels}")
    yield from of_the_process()


for one_line in dict.fromkeys(" ".join(line.split()) for line in everything()):
    print(one_line)
