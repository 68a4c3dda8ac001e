"""The stock Python client (aetcd) against one endpoint: one line per check, exit code 1 on failure.

A check is a function that raises when something is not as it should be, or Skipped. It has the same name as
with the other clients.
"""

import asyncio
import sys

import aetcd
import grpc

from common import Skipped
from kv import compaction, delete, gzip, put, ranges, txn
from lease import lease
from locks import lock
from maintenance import alarms, defragment, hash, snapshot, status
from members import members
from watch import watch

CHECKS = {
    "put": put,
    "range": ranges,
    "txn": txn,
    "gzip": gzip,
    "watch": watch,
    "delete": delete,
    "lease": lease,
    "compaction": compaction,
    "lock": lock,
    "status": status,
    "hash": hash,
    "snapshot": snapshot,
    "defragment": defragment,
    "alarms": alarms,
    "members": members,
}


async def main(endpoint):
    host, _, port = endpoint.rpartition(":")
    place = {"host": host, "port": int(port), "timeout": 10}
    compressing = {"grpc.default_compression_algorithm": grpc.Compression.Gzip}
    async with (
        aetcd.Client(**place) as plain,
        aetcd.Client(**place, options=compressing) as packing,
    ):
        for name, check in CHECKS.items():
            client = packing if name == "gzip" else plain
            try:
                await asyncio.wait_for(check(client), timeout=30)
            except Skipped as reason:
                print(f"skip {name}: {reason}", flush=True)
                continue
            except Exception as error:
                print(f"FAIL {name}: {error!r}", file=sys.stderr)
                return 1
            print("ok", name, flush=True)
    return 0


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: check.py <host:port>")
    sys.exit(asyncio.run(main(sys.argv[1])))
