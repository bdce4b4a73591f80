"""python-etcd uses the v2 API while the leader is killed. Prints "ok STEP" for each step; the last argument lists the endpoints."""

import sys
import time

import etcd


def main() -> None:
    hosts = tuple((host, int(port)) for host, port in (endpoint.split(":") for endpoint in sys.argv[-1].split(",")))
    client = etcd.Client(host=hosts, allow_reconnect=True, read_timeout=10)
    first = client.write("/app/key", "1", prevExist=False)
    assert client.test_and_set("/app/key", "2", "1").value == "2"
    assert len(client.machines) == len(client.members) == 3 and client.leader["name"]
    print("ok keys and members")

    lock, rival = etcd.Lock(client, "lock"), etcd.Lock(client, "lock")
    assert lock.acquire(lock_ttl=120) and not rival.acquire(blocking=False)
    print("ok lock")

    print("lose the first member", flush=True)
    sys.stdin.readline()
    deadline = time.monotonic() + 60
    while True:
        try:
            client.write("/app/short", "v", ttl=1)
            break
        except etcd.EtcdException:
            assert time.monotonic() < deadline
    assert client.watch("/app", index=first.modifiedIndex + 1, recursive=True).value == "2"
    assert lock.is_acquired
    lock.release()
    assert rival.acquire(timeout=30)
    print("ok after the failover")

    events = client.eternal_watch("/app/short", index=first.modifiedIndex)
    assert any(event.action == "expire" for event in events)
    print("ok expiry")


if __name__ == "__main__":
    main()
