"""Runs real clients and proxies over each transport against etcd and Quorate, and compares the outcomes.

Usage: matrix.py ETCD QUORATE CLIENTS-DIRECTORY PATTERN, with absolute paths; see scripts/client-matrix.sh.
Each cell opens a watch, then puts and gets three values on one connection, and checks the values and the events.
"""
import json
import os
import signal
import subprocess
import sys
from base64 import b64encode
from collections.abc import Callable
from contextlib import AbstractContextManager
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import grpc
from etcd3 import etcdrpc

from matrix_servers import TCP, TIMEOUT_SECONDS, TRANSPORTS, UNIX, Endpoint, Failure, create_certificates, haproxy, member, nginx, run, started

Client = Callable[[Endpoint, str], None]  # Takes the key to use, and raises an exception on failure.

VALUES = b"first", b"0123456789" * 100_000, b"last"
GO_VERSIONS = "3.4", "3.5.0", "3.5", "3.6", "3.7"
# Cells (row, transport) that the client does not support, with the reason. They still run, and must fail on both servers.
UNSUPPORTED: dict[tuple[str, str], str] = {}


def check(condition: bool, message: str) -> None:
    if not condition:
        raise Failure(message)


def go(built: Path, version: str, endpoint: Endpoint, key: str) -> None:
    url, cwd = endpoint.urls[0], None
    if version == "3.4" and url.startswith("unixs:"):
        # This version verifies the certificate against the whole path of the socket, so the path must be relative.
        url, cwd = f"unixs://{Path(endpoint.address).name}", Path(endpoint.address).parent
    run(built / f"go-{version}/client", url, key, *filter(None, [endpoint.certificates]), cwd=cwd)


def grpc_js(script: Path, endpoint: Endpoint, key: str) -> None:
    # Newer versions of Node.js reject an IP address as the server name.
    run("node", script, endpoint.target.replace("127.0.0.1", "localhost"), key, *filter(None, [endpoint.certificates]))


def grpcio(endpoint: Endpoint, key: str, several: bool = False) -> None:
    target = ("unix:" if endpoint.unix else "ipv4:") + ",".join(endpoint.addresses) if several else endpoint.target
    if endpoint.certificates:
        files = [(endpoint.certificates / name).read_bytes() for name in ("ca.crt", "client.key", "client.crt")]
        # These targets contain no name that a certificate could match.
        options = [("grpc.ssl_target_name_override", "localhost")] if several or endpoint.unix else []
        channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(*files), options)
    else:
        channel = grpc.insecure_channel(target)
    with channel:
        kv = etcdrpc.KVStub(channel)
        create = etcdrpc.WatchRequest(create_request=etcdrpc.WatchCreateRequest(key=key.encode()))
        watch = etcdrpc.WatchStub(channel).Watch(iter([create]), TIMEOUT_SECONDS)
        check(next(watch).created, "watch: not created")
        for value in VALUES:
            kv.Put(etcdrpc.PutRequest(key=key.encode(), value=value), TIMEOUT_SECONDS)
            rows = kv.Range(etcdrpc.RangeRequest(key=key.encode()), TIMEOUT_SECONDS).kvs
            check([row.value for row in rows] == [value], "get: wrong value")
            check([event.kv.value for event in next(watch).events] == [value], "watch: wrong event")


def curl(endpoint: Endpoint, key: str, version: str = "--http1.1") -> None:
    """Uses the JSON gateway. The watch has a separate process and connection."""
    options = ["--silent", "--show-error", "--fail-with-body", "--no-buffer", "--max-time", str(TIMEOUT_SECONDS), version]
    if endpoint.unix:
        options += ["--unix-socket", endpoint.address]
    if certificates := endpoint.certificates:
        options += ["--cacert", f"{certificates}/ca.crt", "--cert", f"{certificates}/client.pem"]
    url = f"{'https' if certificates else 'http'}://{'localhost' if endpoint.unix else endpoint.address}/v3"
    key, *values = (b64encode(data).decode() for data in (key.encode(), *VALUES))
    calls = []
    for index, value in enumerate(values):
        for method, body in ("put", {"key": key, "value": value}), ("range", {"key": key}):
            name = f"{method}{index}"
            Path(f"{name}.in").write_text(json.dumps(body))
            Path(f"{name}.out").unlink(missing_ok=True)
            calls += ["--next", *options, f"{url}/kv/{method}", "-d", f"@{name}.in", "-o", f"{name}.out", "-w", "%{num_connects} "]

    create = json.dumps({"create_request": {"key": key}})
    with started(["curl", "-q", *options, f"{url}/watch", "-d", create], stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as watch:
        assert watch.stdout
        line = watch.stdout.readline()
        check('"created":true' in line.replace(" ", ""), f"watch: not created: {line}")
        connections = sum(map(int, run("curl", "-q", "--fail-early", *calls[1:]).split()))
        check(connections == 1, f"the calls used {connections} connections")
        for index, value in enumerate(values):
            check([row["value"] for row in json.loads(Path(f"range{index}.out").read_text())["kvs"]] == [value], "get: wrong value")
        events: list[str] = []
        while len(events) < len(values):
            events += [event["kv"]["value"] for event in json.loads(watch.stdout.readline())["result"]["events"]]
        check(events == values, "watch: wrong events")


def proxied(proxy: Callable[[Endpoint, bool], AbstractContextManager[Endpoint]], use_grpc: bool, backend: Endpoint, key: str) -> None:
    """The transport of the cell is the one between the proxy and the member."""
    with proxy(backend, use_grpc) as frontend:
        (grpcio if use_grpc else curl)(frontend, key)


def clients(built: Path) -> dict[str, Client]:
    rows: dict[str, Client] = {f"Go {version}": partial(go, built, version) for version in GO_VERSIONS}
    rows["grpcio"] = grpcio
    rows["grpcio, two addresses"] = partial(grpcio, several=True)
    rows["grpc-js"] = partial(grpc_js, built / "node/matrix.js")
    rows["curl --http1.1"] = curl
    rows["curl --http2"] = partial(curl, version="--http2")
    for name, use_grpc in ("grpcio", True), ("curl", False):
        rows[f"HAProxy, {name}"] = partial(proxied, haproxy, use_grpc)
        rows[f"HAProxy SNI, {name}"] = partial(proxied, partial(haproxy, sni=True), use_grpc)
        rows[f"nginx, {name}"] = partial(proxied, nginx, use_grpc)
    return rows


def attempt(client: Client, endpoint: Endpoint, key: str) -> str:
    try:
        client(endpoint, key)
    except Exception as error:
        return f"{type(error).__name__}: {' '.join(str(error).split())}"
    return "ok"


def compare(rows: dict[str, Client], etcd: dict[str, Endpoint], quorate: dict[str, Endpoint]) -> bool:
    def print_row(name: str, *cells: str) -> None:
        print(f"matrix: {name:24}{''.join(f'{cell:14}' for cell in cells)}".rstrip(), flush=True)

    passed = 0
    notes, failures = [], []
    print_row("etcd/Quorate", *TRANSPORTS)
    for name, client in rows.items():
        cells = []
        for transport in TRANSPORTS:
            if "SNI" in name and transport in (TCP, UNIX):
                cells.append("-")
                continue
            cell = f"{name} over {transport}"
            outcomes = [attempt(client, server[transport], cell) for server in (etcd, quorate)]
            result = "/".join("ok" if outcome == "ok" else "FAIL" for outcome in outcomes)
            reason = UNSUPPORTED.get((name, transport))
            expected = "FAIL/FAIL" if reason else "ok/ok"
            if result != expected:
                failures.append(f"---- {cell}: expected {expected} ----\netcd: {outcomes[0]}\nQuorate: {outcomes[1]}")
            elif reason:
                result = "unsupported"
                notes.append(f"matrix: {cell} is unsupported: {reason}")
            else:
                passed += 1
            cells.append(result)
        print_row(name, *cells)
    print(*notes, *(["failures:", *failures] if failures else []), sep="\n")
    # The format of cargo's test runner.
    print(f"test result: {'FAILED' if failures else 'ok'}. {passed} passed; {len(failures)} failed; {len(notes)} ignored")
    return not failures


def main(etcd_binary: str, quorate_binary: str, built: str, pattern: str) -> None:
    rows = {name: client for name, client in clients(Path(built)).items() if fnmatchcase(name, pattern)}
    if not rows:
        sys.exit(f"matrix: no client matches {pattern!r}")
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    with TemporaryDirectory(prefix="quorate-matrix-") as directory:
        work = Path(directory)
        os.chdir(work)
        create_certificates(work)
        with member(Path(etcd_binary), work / "etcd", work) as etcd, member(Path(quorate_binary), work / "quorate", work) as quorate:
            sys.exit(0 if compare(rows, etcd, quorate) else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
