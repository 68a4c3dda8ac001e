"""A stock client of the JSON gateway (etcd3gw) against one endpoint: one line per check, exit code 1 on failure.

A check is a function that raises when something is not as it should be. It has the same name as with the other
clients.
"""

import os
import sys
import threading
import time

from etcd3gw import exceptions
from etcd3gw.client import Etcd3Client
from etcd3gw.utils import _encode

PREFIX = "clients/json/"
A = PREFIX + "a"


def expect(holds, what, got):
    if not holds:
        raise AssertionError(f"{what}: got {got}")


def put(client):
    client.delete_prefix(PREFIX)
    client.put(A, "1")
    client.put(A, b"\0\xff")
    value = client.get(A)
    expect(value == [b"\0\xff"], "bytes that are no text", value)


def ranges(client):
    for key in "bc":
        client.put(PREFIX + key, key)
    pairs = client.get_prefix(PREFIX, sort_order="descend", sort_target="key")
    keys = [pair["key"].decode() for _, pair in pairs]
    expect(keys == [PREFIX + key for key in "cba"], "three keys, last first", keys)


def txn(client):
    expect(client.create(PREFIX + "new", "1"), "a key that was not there", "a refusal")
    expect(not client.create(PREFIX + "new", "2"), "a key that was there", "a new one")
    expect(client.replace(PREFIX + "new", "1", "3"), "a swap that holds", "a refusal")
    expect(not client.replace(PREFIX + "new", "1", "4"), "a swap that does not hold", "a swap")
    try:
        client.transaction({"success": [{"request_put": {"key": ""}}]})
    except exceptions.Etcd3Exception as error:
        expect("key is not provided" in str(error.detail_text), "what is wrong", error.detail_text)
    else:
        raise AssertionError("a put without a key was taken")


def watch(client):
    revision = client.status()["header"]["revision"]
    changes, cancel = client.watch_prefix(PREFIX, start_revision=int(revision) + 1)
    later = threading.Timer(0.2, client.put, (A, "live"))
    later.start()
    try:
        change = next(changes)
        expect(change["kv"]["value"] == b"live", "a change", change)
    finally:
        later.join()
        cancel()


def delete(client):
    expect(client.delete(A), "a key deleted", "none")
    expect(not client.delete(A), "no key deleted", "one")
    expect(client.delete_prefix(PREFIX), "the others deleted", "none")
    expect(client.get_prefix(PREFIX) == [], "nothing left", "keys")


def lease(client):
    granted = client.lease(2)
    key = PREFIX + "leased"
    client.put(key, "x", lease=granted)
    for _ in range(4):
        time.sleep(0.7)
        expect(granted.refresh() == 2, "a renewal", "none")
    expect(granted.keys() == [key.encode()], "its key", granted.keys())
    granted.revoke()
    expect(client.get(key) == [], "the key gone with its lease", "the key")
    expect(granted.refresh() == -1, "no renewal of a lease that is gone", "one")


def compaction(client):
    client.put(A, "old")
    old = client.get(A, metadata=True)[0][1]["mod_revision"]
    client.put(A, "new")
    client.post(client.get_url("/kv/compaction"), json={"revision": str(int(old) + 1)})
    try:
        client.post(client.get_url("/kv/range"), json={"key": _encode(A), "revision": old})
    except exceptions.Etcd3Exception as error:
        expect("compacted" in str(error.detail_text), "a refusal", error.detail_text)
    else:
        raise AssertionError("a compacted revision was read")
    client.delete(A)


def lock(client):
    first, second = client.lock("clients", ttl=10), client.lock("clients", ttl=10)
    with first:
        expect(first.is_acquired(), "the lock", "none")
        expect(not second.acquire(), "a lock that another holds", "the lock")
    expect(second.acquire(), "the lock after the other", "none")
    second.release()


def status(client):
    answer = client.status()
    whole = answer["version"].startswith("3.") and int(answer["leader"]) and int(answer["dbSize"])
    expect(whole, "a version, a leader and a size", answer)


def members(client):
    found = client.members()
    own = [member["name"] for member in found if member["clientURLs"]]
    expect(own, "members with URLs for clients", found)


CHECKS = {
    "put": put,
    "range": ranges,
    "txn": txn,
    "watch": watch,
    "delete": delete,
    "lease": lease,
    "compaction": compaction,
    "lock": lock,
    "status": status,
    "members": members,
}


def connect(endpoint):
    protocol, _, place = endpoint.rpartition("://")
    host, _, port = place.rpartition(":")
    ca = cert = key = None
    if protocol == "https":
        ca, cert, key = (os.environ.get(f"ETCDCTL_{name}") for name in ("CACERT", "CERT", "KEY"))
    client = Etcd3Client(host, int(port), protocol or "http", timeout=30, ca_cert=ca, cert_cert=cert, cert_key=key)
    # REQUESTS_CA_BUNDLE would take the place of the file above.
    client.session.trust_env = False
    return client


def main(endpoint):
    client = connect(endpoint)
    for name, check in CHECKS.items():
        try:
            check(client)
        except Exception as error:
            print(f"FAIL {name}: {error!r} {getattr(error, 'detail_text', '')}", file=sys.stderr)
            return 1
        print("ok", name, flush=True)
    return 0


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: check.py [https://]<host:port>")
    sys.exit(main(sys.argv[1]))
