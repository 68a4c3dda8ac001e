"""Lets a real API server judge what the chart renders. A warning, as of Pod Security, counts as a refusal."""

import json

from control_plane import ControlPlane
from tools import ALL_OPTIONS, CHART, render, run

VARIANTS = [
    ALL_OPTIONS,
    "--set=replicas=3",
    "--set=replicas=1,tls.secret=tls,templateOnly=installing",
    "--set=replicas=9,auth.rootPasswordSecret=root,templateOnly=installed",
    "--set=storage.persistent=false,restore.upload=true",
    "--set=takeover.peerUrls={http://etcd-0.etcd:2380},auth.rootPasswordSecret=root",
]


def check(plane: ControlPlane) -> None:
    plane.namespace("test")
    define("cert-manager.io", "Certificate")
    define("monitoring.coreos.com", "PodMonitor")
    define("monitoring.coreos.com", "PrometheusRule")
    create = ["kubectl", "create", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"]
    for flag in VARIANTS:
        objects = render("--namespace=test", flag)
        count = len(run(*create, stdin=objects).splitlines())
        assert count == objects.count("\nkind: ") > 0
        print(f"ok: {count} objects are accepted with {flag}")
    as_root = render("--namespace=test", "--set=podSecurityContext.runAsUser=0")
    run(*create, stdin=as_root, refusal="violate PodSecurity")
    print("ok: the same check refuses pods that run as root")
    policy()
    print("ok: an upgrade adds the NetworkPolicy only if the operator has chosen it")


def policy() -> None:
    def has_policy(*flags: str, refusal: str = "") -> bool:
        run("helm", "upgrade", "--install", "holdfast", CHART, "-ntest", "--no-hooks", *flags, refusal=refusal)
        return bool(run("kubectl", "-ntest", "get", "networkpolicies", "--output=name"))

    assert has_policy() and has_policy()
    assert not has_policy("--set=networkPolicy.enabled=false")
    assert not has_policy("--reset-values", refusal="networkPolicy.enabled=true")
    # Charts up to 0.1.1 have recorded no choice.
    run("kubectl", "-ntest", "patch", "configmap", "holdfast-members", '--patch={"data": {"NETWORK_POLICY": null}}')
    assert not has_policy("--reset-values", refusal="networkPolicy.enabled=true")
    assert has_policy("--set=networkPolicy.enabled=true") and has_policy("--reset-values")


def define(group: str, kind: str) -> None:
    """Defines a kind of another project, without its schema."""
    plural, schema = f"{kind.lower()}s", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [version],
        },
    }
    run("kubectl", "create", "--filename=-", stdin=json.dumps(definition))
    run("kubectl", "wait", "--for=condition=Established", f"crd/{plural}.{group}")
