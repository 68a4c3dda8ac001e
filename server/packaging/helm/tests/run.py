#!/usr/bin/env -S python3 -B
"""Tests the Helm chart. The chart's README.md says what each part needs.

quick   helm lint, refused values, and what the options render
api     a real API server accepts all options under the Pod Security level `restricted`
pods    Helm and a real kubelet run the image, under load
"""

import argparse
import importlib.util
import os
import shutil
import sys
import tempfile
from pathlib import Path

import accepted
import isolation
import quick
from control_plane import ControlPlane
from node import CNI, Node
from tools import ROOT


def missing(part: str) -> list[str]:
    """What this machine lacks for a part."""
    programs, others = ["helm"], {}
    if part != "quick":
        programs += ["kubectl", "kube-apiserver", "openssl", "unshare", "ip"]
        others["root"] = os.geteuid() == 0
    if part == "pods":
        programs += ["kube-controller-manager", "kubelet", "kube-proxy", "kubeadm", "coredns", "iptables", "cc"]
        programs += ["containerd", "runc", "podman", str(CNI / "bridge")]
        others["grpcio"] = bool(importlib.util.find_spec("grpc"))
        others["control groups of version 1"] = "memory" in isolation.hierarchies()
    return [name for name in programs if not shutil.which(name)] + [name for name in others if not others[name]]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("part", choices=["quick", "api", "pods"])
    parser.add_argument("scenarios", nargs="*", help="for `pods`; the default is all")
    parser.add_argument("--binary", type=Path, default=ROOT / "target/package/holdfast", help="runs outside of pods")
    parser.add_argument("--etcd", type=Path, help="for `pods`: the folder that `.ci/etcds 3.6` prints")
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
        parser.error(f"there is no {args.binary}: run `server/packaging/build binary`, or give --binary")
    if args.part == "pods" and not args.etcd:
        parser.error("the part `pods` needs --etcd")
    if "HOLDFAST_ISOLATED" not in os.environ:
        folder = Path(tempfile.mkdtemp(prefix="holdfast-chart.", dir=os.environ.get("TMPDIR", "/var/tmp")))
        print(f"a failure leaves its logs in {folder}/logs", flush=True)
        if (code := isolation.repeat_isolated(folder)) == 0:
            shutil.rmtree(folder)
        return code
    folder = Path(os.environ["HOLDFAST_ISOLATED"])
    isolation.furnish(folder)
    plane = ControlPlane(folder, args.binary.resolve())
    if args.part == "api":
        accepted.check(plane)
        return 0
    import scenarios  # It needs grpcio.

    return 0 if scenarios.check(Node(plane, args.etcd), args.scenarios) else 1


if __name__ == "__main__":
    sys.exit(main())
