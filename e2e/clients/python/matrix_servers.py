"""The servers of the client matrix: one member that listens on every transport, and the proxies in front of it."""
import os
import signal
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 30  # For steps that take about a second on a busy machine.
TRANSPORTS = TCP, TCP_TLS, UNIX, UNIX_TLS = "TCP", "TCP+mTLS", "Unix", "Unix+mTLS"


@dataclass(frozen=True)
class Endpoint:
    addresses: Sequence[str]  # IP:PORT or socket paths, all of one server. Most clients use only the first.
    certificates: Path | None = None  # None without TLS.

    @property
    def address(self) -> str:
        return self.addresses[0]

    @property
    def unix(self) -> bool:
        return self.address.startswith("/")

    @property
    def target(self) -> str:
        """The address in the syntax of gRPC and nginx."""
        return f"unix:{self.address}" if self.unix else self.address

    @property
    def urls(self) -> list[str]:
        scheme = ("unix" if self.unix else "http") + ("s" if self.certificates else "")
        return [f"{scheme}://{address}" for address in self.addresses]


class Failure(Exception):
    """A client or server did not behave as expected."""


@contextmanager
def started(command: Sequence[str | Path], **options: Any) -> Iterator[subprocess.Popen[str]]:
    """Runs a process for the duration of the block. The kernel kills the process if the driver is killed."""
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], text=True, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


def run(*command: str | Path, cwd: Path | None = None) -> str:
    with started(command, cwd=cwd, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        output, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    if process.returncode != 0:
        raise Failure(f"exit status {process.returncode}: {errors[-600:].strip()}")
    return output


def free_address(stack: ExitStack) -> str:
    # The port stays reserved. With SO_REUSEADDR a server can bind it too, because this socket does not listen.
    reservation = stack.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{reservation.getsockname()[1]}"


def create_certificates(directory: Path) -> None:
    leaf = ["-CA", f"{directory}/ca.crt", "-CAkey", f"{directory}/ca.key", "-addext", "basicConstraints=CA:FALSE"]
    names = ["-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"]
    for name, options in ("ca", []), ("server", leaf + names), ("client", leaf):
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}",
            "-keyout", directory / f"{name}.key", "-out", directory / f"{name}.crt", *options)
    # HAProxy reads the certificate and its key from one file.
    (directory / "client.pem").write_text((directory / "client.crt").read_text() + (directory / "client.key").read_text())


@contextmanager
def member(binary: Path, directory: Path, certificates: Path) -> Iterator[dict[str, Endpoint]]:
    """Starts etcd or Quorate with the same flags, and yields an endpoint for each transport."""
    directory.mkdir()
    with ExitStack() as stack:
        endpoints = {
            TCP: Endpoint([free_address(stack), free_address(stack)]),
            TCP_TLS: Endpoint([free_address(stack), free_address(stack)], certificates),
            UNIX: Endpoint([f"{directory}/a.sock", f"{directory}/b.sock"]),
            # The Go client verifies the certificate against the file name of the socket.
            UNIX_TLS: Endpoint([f"{directory}/localhost", f"{directory}/c.sock"], certificates),
        }
        peer = f"http://{free_address(stack)}"
        notifications = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        notifications.bind(f"{directory}/notify")
        notifications.settimeout(TIMEOUT_SECONDS)
        log = directory / "log"
        stack.enter_context(started([
            binary, "--name=matrix", f"--data-dir={directory}/data", f"--initial-cluster=matrix={peer}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--advertise-client-urls={endpoints[TCP].urls[0]}",
            "--listen-client-urls=" + ",".join(url for endpoint in endpoints.values() for url in endpoint.urls),
            f"--cert-file={certificates}/server.crt", f"--key-file={certificates}/server.key",
            f"--trusted-ca-file={certificates}/ca.crt", "--client-cert-auth",
        ], env={"PATH": os.environ["PATH"], "NOTIFY_SOCKET": f"{directory}/notify"}, stderr=stack.enter_context(log.open("w"))))
        try:
            while b"READY=1" not in notifications.recv(4096):
                pass
        except TimeoutError:
            raise Failure(f"{binary} did not become ready:\n{log.read_text()[-3000:]}") from None
        yield endpoints


@contextmanager
def haproxy(backend: Endpoint, grpc: bool, sni: bool = False) -> Iterator[Endpoint]:
    """HAProxy inherits its listening socket, so clients can connect immediately."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        frontend = Endpoint([f"127.0.0.1:{listener.getsockname()[1]}"])
        Path("haproxy.conf").write_text(haproxy_config(listener.fileno(), backend, grpc, sni))
        with started(["haproxy", "-db", "-f", "haproxy.conf"], pass_fds=[listener.fileno()]):
            listener.close()
            yield frontend


@contextmanager
def nginx(backend: Endpoint, grpc: bool) -> Iterator[Endpoint]:
    with ExitStack() as stack:
        address = free_address(stack)
        Path("nginx.conf").write_text(nginx_config(address, backend, grpc))
        process = stack.enter_context(started(["nginx", "-p", f"{Path.cwd()}/", "-c", "nginx.conf"], stderr=subprocess.PIPE))
        assert process.stderr
        log = ""
        while ": nginx/" not in log:  # nginx logs its version after it has opened its listeners.
            if not (line := process.stderr.readline()):
                raise Failure(f"nginx did not start: {log}")
            log += line
        yield Endpoint([address])


def haproxy_config(fd: int, backend: Endpoint, grpc: bool, sni: bool) -> str:
    protocol = options = "proto h2" if grpc else ""
    if certificates := backend.certificates:
        options = f"ssl crt {certificates}/client.pem alpn {'h2' if grpc else 'http/1.1'} "
        # The Host header includes the port. HAProxy verifies against the SNI value, which no certificate can then match.
        options += "sni req.hdr(host) verify none" if sni else f"ca-file {certificates}/ca.crt verifyhost localhost"
    return f"""
global
    maxconn 100
listen etcd
    mode http
    timeout connect {TIMEOUT_SECONDS}s
    timeout client {TIMEOUT_SECONDS}s
    timeout server {TIMEOUT_SECONDS}s
    bind fd@{fd} {protocol}
    server member {backend.address} {options}
"""


def nginx_config(address: str, backend: Endpoint, grpc: bool) -> str:
    module, scheme = ("grpc", "grpc") if grpc else ("proxy", "http")
    tls = []
    if certificates := backend.certificates:
        scheme += "s"
        tls = [f"certificate {certificates}/client.crt", f"certificate_key {certificates}/client.key",
               f"trusted_certificate {certificates}/ca.crt", "verify on", "name localhost"]
    return f"""
daemon off;
master_process off;
pid nginx.pid;
error_log stderr notice;
events {{}}
http {{
    access_log off;
    client_max_body_size 0;
    {" ".join(f"{name}_temp_path nginx;" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))}
    upstream member {{ server {backend.target}; keepalive 2; }}
    server {{
        listen {address} {"http2" if grpc else ""};
        proxy_http_version 1.1;
        proxy_set_header Connection "";
        proxy_buffering off;
        {" ".join(f"{module}_ssl_{option};" for option in tls)}
        location / {{ {module}_pass {scheme}://member; }}
    }}
}}
"""
