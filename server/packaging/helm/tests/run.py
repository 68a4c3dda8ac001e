#!/usr/bin/env -S python3 -B
"""Tests the Helm chart without a container engine. The chart's README.md says what each part needs.

quick   helm lint, refused values, and what the options render
api     a real API server accepts all options under the Pod Security level `restricted`
pods    Helm and Kubernetes' controllers run real members, under load
"""

import argparse
import importlib.util
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import accepted
import quick
from control_plane import ControlPlane
from tools import ROOT, run


def missing(part: str) -> list[str]:
    """What this machine lacks for a part."""
    programs = ["helm"]
    if part != "quick":
        programs += ["kubectl", "kube-apiserver", "kube-controller-manager", "openssl", "unshare", "ip"]
    lacks = [program for program in programs if not shutil.which(program)]
    if part != "quick" and os.geteuid() != 0:
        lacks.append("root")
    if part == "pods" and not importlib.util.find_spec("grpc"):
        lacks.append("grpcio")
    return lacks


def isolate() -> None:
    """Continues in namespaces that have only loopback addresses. All their processes end with this one."""
    if os.getpid() != 1 or "HOLDFAST_ISOLATED" not in os.environ:
        unshare = ["unshare", "--net", "--mount-proc", "--pid", "--kill-child"]
        env = {"HOLDFAST_ISOLATED": "1", "PATH": os.environ["PATH"], "TMPDIR": os.environ.get("TMPDIR", "/var/tmp")}
        os.execvpe("unshare", [*unshare, sys.executable, "-B", "-u", *sys.argv], env)
    for stop in signal.SIGINT, signal.SIGTERM:
        signal.signal(stop, lambda number, _: os._exit(128 + number))
    os.umask(0o022)
    run("ip", "link", "set", "lo", "up")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("part", choices=["quick", "api", "pods"])
    parser.add_argument("scenarios", nargs="*", help="for `pods`; the default is all of scenarios.py")
    parser.add_argument("--binary", type=Path, default=ROOT / "target/release/holdfast")
    args = parser.parse_args()
    if lacks := missing(args.part):
        reason = f"the part `{args.part}` of the chart's tests needs {', '.join(lacks)}"
        print(f"skipped: {reason}")
        with open(os.environ.get("HOLDFAST_SKIPPED") or os.devnull, "a") as skipped:
            print(reason, file=skipped)
        return 0
    if args.part == "quick":
        quick.check()
        return 0
    if not args.binary.is_file():
        parser.error(f"there is no {args.binary}: run `cargo build --release`, or give --binary")
    isolate()
    folder = Path(tempfile.mkdtemp(prefix="holdfast-chart."))
    print(f"a failure leaves its logs in {folder}/logs")
    plane = ControlPlane(folder, args.binary.resolve())
    if args.part == "api":
        accepted.check(plane)
    else:
        import scenarios  # It needs grpcio.

        if not scenarios.check(plane, args.scenarios):
            return 1
    shutil.rmtree(folder, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
