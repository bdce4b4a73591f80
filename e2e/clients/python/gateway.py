"""Uses etcd3gw, the Python client of OpenStack that speaks etcd's JSON gateway, against running members.

Usage: gateway.py HOST:PORT[,HOST:PORT...]. Prints one line per step that held, exits 1 at the first that does not. When it
prints "lose the first member", that one is to be killed, and a line on standard input says so.
"""
import sys
import time

from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception

from steps import WAIT_SECONDS, check, lose_the_first_member

# Values of up to this many thousand bytes: a message may come in several pieces, and a piece may hold several messages.
CHANGES = 60


def connect(endpoint: str) -> Etcd3Client:
    host, port = endpoint.rsplit(":", 1)
    return Etcd3Client(host=host, port=int(port), timeout=WAIT_SECONDS)


def keys_and_values(writer: Etcd3Client, reader: Etcd3Client) -> None:
    writer.put("/gw/a", "1")
    check("put through one member, get through another", reader.get("/gw/a") == [b"1"], reader.get("/gw/a"))
    check("create what exists", not writer.create("/gw/a", "2"), reader.get("/gw/a"))
    check("create what does not", writer.create("/gw/b", "2"), reader.get("/gw/b"))
    check("replace another value", not writer.replace("/gw/b", "1", "3"), reader.get("/gw/b"))
    check("replace this value", writer.replace("/gw/b", "2", "3"), reader.get("/gw/b"))
    listed = [(value, row["key"]) for value, row in reader.get_prefix("/gw/", sort_order="descend", sort_target="key")]
    check("list a prefix, the last first", listed == [(b"3", b"/gw/b"), (b"1", b"/gw/a")], listed)
    check("delete", writer.delete("/gw/a") and reader.get("/gw/a") == [], reader.get("/gw/a"))
    check("members", len(reader.members()) == 3, reader.members())
    check("status", int(reader.status()["header"]["revision"]) > 1, reader.status())


def watches(writer: Etcd3Client, reader: Etcd3Client) -> None:
    writer.put("/gw/watched/", "")
    _, row = reader.get("/gw/watched/", metadata=True)[0]
    live, cancel_live = reader.watch_prefix("/gw/watched/")
    for number in range(CHANGES):
        writer.put(f"/gw/watched/{number}", "x" * 1000 * number)
    past, cancel_past = reader.watch_prefix("/gw/watched/", start_revision=int(row["mod_revision"]) + 1)
    wanted = [(f"/gw/watched/{number}".encode(), 1000 * number) for number in range(CHANGES)]
    for step, events in (("a live watch sees each change", live), ("one from the past, too", past)):
        changes = [next(events)["kv"] for _ in range(CHANGES)]
        seen = [(change["key"], len(change.get("value", b""))) for change in changes]
        check(step, seen == wanted, seen)
    cancel_live()
    cancel_past()


def leases(writer: Etcd3Client, reader: Etcd3Client) -> None:
    lease = writer.lease(ttl=60)
    writer.put("/gw/leased", "x", lease)
    check("a lease is renewed", lease.refresh() == 60, lease.id)
    check("it reports its TTL", 50 < lease.ttl() <= 60, lease.ttl())
    check("and its keys", lease.keys() == [b"/gw/leased"], lease.keys())
    lease.revoke()
    check("a revoked lease takes its key along", reader.get("/gw/leased") == [], reader.get("/gw/leased"))


def locks(writer: Etcd3Client, reader: Etcd3Client) -> None:
    with writer.lock("here", ttl=30) as lock:
        check("a lock is taken", lock.is_acquired(), lock.uuid)
        check("and not had twice", not reader.lock("here", ttl=30).acquire(), lock.uuid)
    check("a lock is given back", reader.lock("here", ttl=30).acquire(), lock.uuid)


def loss(survivor: Etcd3Client) -> None:
    lock = survivor.lock("lasting", ttl=60)
    check("a lock that lasts", lock.acquire(), lock.uuid)
    lose_the_first_member()
    deadline = time.monotonic() + 2 * WAIT_SECONDS
    while time.monotonic() < deadline:
        try:
            survivor.put("/gw/after", "x")
            break
        except Etcd3Exception as error:
            print("not yet:", error, flush=True)
            time.sleep(0.1)
    check("writes continue", survivor.get("/gw/after") == [b"x"], survivor.get("/gw/after"))
    check("nothing is lost", survivor.get("/gw/b") == [b"3"], survivor.get("/gw/b"))
    check("a lock is still held", lock.is_acquired() and lock.refresh() == 60, lock.uuid)


def main(endpoints: str) -> None:
    first, *_, last = map(connect, endpoints.split(","))
    keys_and_values(first, last)
    watches(first, last)
    leases(first, last)
    locks(first, last)
    loss(last)


if __name__ == "__main__":
    main(sys.argv[1])
