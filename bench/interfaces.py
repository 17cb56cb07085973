#!/usr/bin/env python3
"""Times RustBalance's interfaces at a usual size and at ten times that, and prints a table.

It needs root. A wrong answer ends the run. perf/interfaces.md has the method and the latest table.
"""

import argparse
import base64
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import random
import signal
import socket
import socketserver
import statistics
import subprocess
import sys
import tempfile
import threading
import time

RUN_SECONDS_MAX = 900
ANSWER_SECONDS_MAX = 120
RELAYS = 100
PRIVATE_SERVICES = 4
BACKENDS_PER_PORT = 100
# An upgrade or a start takes seconds, so it gets fewer rounds.
SLOW_ROUNDS_MAX = 3
# The namespace is ours, so every port is free.
PORTS = itertools.count(2000)
BACKEND_PORT = 1999
MEGABYTE = random.randbytes(1_000_000)


def expect(holds, what):
    if not holds:
        raise RuntimeError(f"wrong answer: {str(what)[:2000]}")


def client_key():
    return "descriptor:x25519:" + base64.b32encode(random.randbytes(32)).decode().rstrip("=")


def service_table(name, *ports):
    """Returns a `[[service]]`. Each of `ports` is a list of backends, for port 80 and up."""
    text = f'[[service]]\nname = "{name}"\n'
    for port, backends in enumerate(ports, 80):
        text += f"[[service.port]]\nvirtual = {port}\nbackends = {json.dumps(backends)}\n"
    return text


class Backend(socketserver.StreamRequestHandler):
    """Reads a line with a number, and sends so many bytes. `check` sends no line."""

    def handle(self):
        length = int(self.rfile.readline() or 0)
        for sent in range(0, length, len(MEGABYTE)):
            self.wfile.write(memoryview(MEGABYTE)[: length - sent])


class BackendServer(socketserver.TCPServer):
    # `check` connects to all backends faster than they are accepted.
    request_queue_size = 4096

    def __init__(self, family, address):
        self.address_family = family
        super().__init__(address, Backend)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Subject:
    """One process of one binary at one size, with a far end of its own."""

    def __init__(self, binary, options, size):
        self.binary, self.handler, self.size = binary, options.handler, size
        self.directory = pathlib.Path(tempfile.mkdtemp(dir=".")).resolve()
        self.config = self.directory / "rustbalance.toml"
        self.http_port, self.control_port = next(PORTS), next(PORTS)
        # After an upgrade: the old process, and then the new one.
        self.pids = []
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.far_end = subprocess.Popen([options.far_end, str(RELAYS)], **pipes)
        self.network = json.loads(self.far_end.stdout.readline())

    def configure(self, tables):
        self.config.write_text(
            f'state_dir = "{self.directory}/state"\ndrain_s = 1\n'
            "turbo = { instances = 1, pin = false }\n"
            f'admin.listen = "127.0.0.1:{self.http_port}"\n'
            f'control.listen = "127.0.0.1:{self.control_port}"\n'
            f'control.cookie_file = "{self.directory}/cookie"\n' + tables + self.network["arti"]
        )

    def start(self, command=None):
        with open(self.directory / "log", "w") as log:
            command = command or [self.binary, "run", "--config", self.config]
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
        self.pids = [self.process.pid]
        expect("ready\n" in self.process.stdout, (self.directory / "log").read_text())

    def kill(self):
        for pid in self.pids:
            os.kill(pid, signal.SIGKILL)
        while self.pids:
            os.waitpid(self.pids.pop(0), 0)

    def close(self):
        self.kill()
        self.far_end.communicate()

    def run(self, words, exit_codes=(0,)):
        command = [self.binary, *words.split(), "--config", self.config]
        done = subprocess.run(command, capture_output=True, text=True)
        expect(done.returncode in exit_codes, f"{words}: {done.stdout}{done.stderr}")
        return done.stdout

    def connect_http(self):
        return contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.http_port))

    def log_in(self):
        """Gets the token for the API, and the cookie for the dashboard's pages."""
        token = self.run("admin token").strip()
        with self.connect_http() as server:
            form = {"Content-Type": "application/x-www-form-urlencoded"}
            server.request("POST", "/login", f"token={token}", form)
            cookie = server.getresponse().headers["Set-Cookie"].partition(";")[0]
        self.http_headers = {"Authorization": f"Bearer {token}", "Cookie": cookie}

    def get(self, path):
        with self.connect_http() as server:
            server.request("GET", path, headers=self.http_headers)
            answer = server.getresponse()
            expect(answer.status == 200, f"{path}: {answer.status}")
            return answer.read().decode()

    def control(self, line):
        """Logs in at the control port, and sends one command."""
        cookie = (self.directory / "cookie").read_bytes().hex()
        with socket.create_connection(("127.0.0.1", self.control_port)) as server:
            server.sendall(f"AUTHENTICATE {cookie}\r\n{line}\r\nQUIT\r\n".encode())
            answer = server.makefile().read()
        expect(all(reply.startswith("250") for reply in answer.splitlines()), answer)
        return answer

    def ask_far_end(self, command, **fields):
        print(json.dumps({command: fields}), file=self.far_end.stdin, flush=True)
        answer = json.loads(self.far_end.stdout.readline())
        expect("error" not in answer, answer)
        return answer

    def join(self, users):
        onion = json.loads(self.run("status --json"))["services"][0]["onion"]
        answer = self.ask_far_end("join", onion=onion, users=users, relays=10)
        expect(answer["users"] == users, answer)


# Each function below yields the rows of one round for one subject, as (name, seconds).


def timed(name, action, *arguments, has="", times=1):
    """Times `action`, whose answer must contain `has` at least `times` times."""
    began = time.perf_counter()
    answer = action(*arguments) or ""
    seconds = time.perf_counter() - began
    expect(answer.count(has) >= times, f"{name} lacks {times} of {has!r}: {answer}")
    return name, seconds


def command(subject, words, arguments="", **expected):
    return timed(f"`{words}`", subject.run, f"{words} {arguments}", **expected)


def request(subject, path, **expected):
    return timed(f"`GET {path}`", subject.get, path, **expected)


def status_rows(subject, **expected):
    yield command(subject, "status", has=".onion")
    yield command(subject, "status --json", **expected)
    yield request(subject, "/api/v1/status", **expected)
    yield request(subject, "/metrics", has="# TYPE rustbalance_")
    yield request(subject, "/", has="</html>")


def configuration_rows(subject):
    yield command(subject, "check", has="is right")
    # `doctor` exits with 1 if it finds a problem with the machine.
    yield timed("`doctor`", subject.run, "doctor", (0, 1), has="accepts a connection")
    yield timed("`reload`, no change", subject.run, "reload", has="no setting was applied")
    # Move the first port between 80 and 79.
    before, key, after = subject.config.read_text().partition("virtual = ")
    subject.config.write_text(before + key + {"80": "79", "79": "80"}[after[:2]] + after[2:])
    yield timed("`reload`, one port changed", subject.run, "reload", has="has new ports")


def process_rows(subject):
    subject.kill()
    yield timed("`run`, until `ready`", subject.start)
    yield command(subject, "upgrade")
    pid = int(subject.control("GETINFO process/pid").partition("=")[2].split()[0])
    expect(pid not in subject.pids, "the old process still has the control port")
    subject.pids.append(pid)
    subject.kill()


def set_up_services(subject):
    names = ["main", *(f"site-{number}" for number in range(1, subject.size))]
    backends = [f"127.0.0.1:{BACKEND_PORT}"]
    subject.configure("".join(service_table(name, backends) for name in names))
    subject.start()


def service_rows(subject):
    yield from status_rows(subject, has=".onion", times=subject.size)
    yield request(subject, "/readyz")
    yield command(subject, "events", has="\n")
    yield command(subject, "log", has="info")
    yield command(subject, "descriptor show", has="site-", times=subject.size - 1)
    yield from configuration_rows(subject)
    yield timed("control port, `GETINFO`", subject.control, "GETINFO version", has="version=")


def added_service_rows(subject):
    name, backend = f"added-{next(PORTS)}", f"127.0.0.1:{BACKEND_PORT}"
    yield command(subject, "service add", f"{name} --port 80={backend}", has=".onion")
    yield command(subject, "service list", has=name)
    yield command(subject, "service remove", name)
    expect(name not in subject.run("service list"), f"{name} is still listed")
    line = f"ADD_ONION NEW:ED25519-V3 Port=80,{backend}"
    yield timed("control port, `ADD_ONION`", subject.control, line, has="ServiceID=")


def set_up_backends(subject):
    hosts = (divmod(number, 250) for number in range(subject.size))
    backends = [f"127.0.{high}.{low + 1}:{BACKEND_PORT}" for high, low in hosts]
    firsts = range(0, subject.size, BACKENDS_PER_PORT)
    ports = (backends[first : first + BACKENDS_PER_PORT] for first in firsts)
    subject.configure(service_table("main", *ports))
    subject.start()


def backend_rows(subject):
    each = {"has": f":{BACKEND_PORT}", "times": subject.size}
    yield from status_rows(subject, **each)
    yield command(subject, "backend list", **each)
    yield command(subject, "backend drain", f"127.0.0.1:{BACKEND_PORT}", has="no new")
    yield command(subject, "backend ready", f"127.0.0.1:{BACKEND_PORT}", has="streams")
    yield from configuration_rows(subject)


def set_up_clients(subject):
    tables = ""
    for name in ["main", *(f"site-{number}" for number in range(1, PRIVATE_SERVICES))]:
        directory = subject.directory / name
        directory.mkdir()
        for number in range(subject.size):
            (directory / f"client-{number}.auth").write_text(client_key() + "\n")
        tables += service_table(name, [f"127.0.0.1:{BACKEND_PORT}"])
        tables += f'[service.clients]\ndirectory = "{directory}"\n'
    subject.configure(tables)
    subject.start()


def client_rows(subject):
    yield command(subject, "status", has=".onion")
    yield command(subject, "client list", "--service main", has="client-", times=subject.size)
    yield from configuration_rows(subject)


def changed_client_rows(subject):
    name = f"added-{next(PORTS)}"
    file = subject.directory / f"main/{name}.auth"
    yield command(subject, "client add", f"{name} {client_key()} --service main")
    expect(file.exists(), f"{file} is missing")
    yield command(subject, "client remove", f"{name} --service main")
    expect(not file.exists(), f"{file} is still there")


def set_up_circuits(subject):
    subject.configure(service_table("main", [subject.network["backend"]]))
    subject.start()
    subject.join(subject.size)


def circuit_rows(subject):
    yield from status_rows(subject, has=".onion")
    yield command(subject, "circuit list", has="/", times=20)
    yield request(subject, "/circuits", has="</html>")


def set_up_streams(subject):
    backends = [subject.network["backend"], f"127.0.0.1:{BACKEND_PORT}"]
    backends.append(f"unix:{pathlib.Path('backend.sock').resolve()}")
    tables = service_table("main", *([backend] for backend in backends))
    subject.listeners = {"TCP": next(PORTS), "unix": next(PORTS)}
    for virtual, port in enumerate(subject.listeners.values(), 81):
        tables += f'[[listen]]\naddress = "127.0.0.1:{port}"\nvirtual = {virtual}\n'
    subject.configure(tables)
    subject.start()
    subject.join(1)


def fetch_from_listener(port, connections, length):
    for _ in range(connections):
        with socket.create_connection(("127.0.0.1", port)) as server, server.makefile("rb") as file:
            server.sendall(b"%d\n" % length)
            for read in range(0, length, len(MEGABYTE)):
                expect(file.read(len(MEGABYTE)) == MEGABYTE[: length - read], "a listener's bytes")


def listener_rows(subject, connections, length):
    for kind, port in subject.listeners.items():
        yield timed(f"listener, {kind} backend", fetch_from_listener, port, connections, length)


def tor_rows(subject, way):
    length = subject.size * len(MEGABYTE)
    for name, transfer in ("download", "fetch"), ("upload", "upload"):
        answer = subject.ask_far_end(transfer, first=0, users=1, bytes=length)
        expect(answer["bytes"] == length, answer)
        yield f"{name} {way}", answer["seconds"]


def byte_rows(subject):
    yield from tor_rows(subject, "through Tor")
    yield from listener_rows(subject, 1, subject.size * len(MEGABYTE))


def connection_rows(subject):
    yield from listener_rows(subject, subject.size, 1000)


def set_up_handler(subject):
    subject.configure(service_table("main", ["handler:app"]))
    subject.start([subject.handler, subject.config, subject.network["backend"]])
    subject.join(subject.size)


def handler_byte_rows(subject):
    yield from tor_rows(subject, "through Tor and a handler")


def handler_stream_rows(subject):
    answer = subject.ask_far_end("fetch", first=0, users=subject.size, bytes=1000)
    expect(answer["bytes"] == 1000 * subject.size, answer)
    yield "streams through Tor and a handler", answer["seconds"]


# What grows: its usual size, the set-up, and the groups of rows. A group that leaves work behind,
# such as uploads, comes after those that only read.
CASES = {
    "services": (5, set_up_services, [service_rows, added_service_rows, process_rows]),
    "backends": (100, set_up_backends, [backend_rows, process_rows]),
    "clients": (30, set_up_clients, [client_rows, changed_client_rows, process_rows]),
    "circuits": (200, set_up_circuits, [circuit_rows]),
    "megabytes": (10, set_up_streams, [byte_rows]),
    "connections": (100, set_up_streams, [connection_rows]),
    "handler-megabytes": (10, set_up_handler, [handler_byte_rows]),
    "handler-streams": (100, set_up_handler, [handler_stream_rows]),
}


def measure(case, options):
    """Prints the rows of one case."""
    usual, set_up, groups = CASES[case]
    sizes = usual, 10 * usual
    binaries = filter(None, [options.rustbalance, options.other])
    subjects = [Subject(binary, options, size) for binary in binaries for size in sizes]
    for subject in subjects:
        set_up(subject)
        subject.log_in()
    samples = {}
    for rows in groups:
        rounds = min(options.rounds, SLOW_ROUNDS_MAX) if rows is process_rows else options.rounds
        for _ in range(rounds):
            for subject in random.sample(subjects, len(subjects)):
                for name, seconds in rows(subject):
                    samples.setdefault(name, {}).setdefault(subject, []).append(seconds * 1000)
    for subject in subjects:
        subject.close()
    for name, times in samples.items():
        medians = [statistics.median(times[subject]) for subject in subjects]
        figures = [f"{ms:,.1f}" for ms in medians[:2]] + [f"{medians[1] / medians[0]:.1f}"]
        figures += [f"{ours / other:.2f}" for ours, other in zip(medians, medians[2:])]
        print_row([name, f"{usual:,} {case.removeprefix('handler-')}", *figures])


def print_row(cells):
    print("| " + " | ".join(cells) + " |", flush=True)


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rustbalance", type=os.path.abspath)
    parser.add_argument("far_end", type=os.path.abspath)
    parser.add_argument("handler", type=os.path.abspath, help="the far end's program of that name")
    parser.add_argument("--other", type=os.path.abspath, help="a rustbalance to compare with")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=9, metavar="N")
    parser.add_argument("--only", choices=CASES, action="append", help="run only this case")
    return parser.parse_args()


def main():
    options = parse_options()
    # As the first process of its own namespace, the script inherits the new process of an upgrade,
    # and its end is the end of all that it has started.
    if not (os.environ.pop("INTERFACES_IN_NAMESPACE", None) and os.getpid() == 1):
        os.environ["INTERFACES_IN_NAMESPACE"] = "1"
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", [*unshare, sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"not done after {RUN_SECONDS_MAX} s"))
    signal.alarm(RUN_SECONDS_MAX)
    socket.setdefaulttimeout(ANSWER_SECONDS_MAX)
    os.umask(0o077)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        os.chdir(directory)
        # The namespace has only loopback, and each of its addresses serves as a backend.
        BackendServer(socket.AF_INET, ("0.0.0.0", BACKEND_PORT))
        BackendServer(socket.AF_UNIX, "backend.sock")
        head = ["interface", "usual size", "ms", "ms at ten times", "ratio"]
        head += ["ratio to the other", "the same at ten times"] if options.other else []
        print_row(head)
        print("|---" * len(head) + "|")
        for case in options.only or CASES:
            measure(case, options)


if __name__ == "__main__":
    main()
