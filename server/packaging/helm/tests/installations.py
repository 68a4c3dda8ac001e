"""Scenarios of the first day: mistakes, the usual commands of kubectl, and tools other than Helm."""

import json
import re

from release import VALUES, Release
from tools import CHART, NODE, run, until

KUSTOMIZE = """#!/bin/sh -e
cd "$(mktemp -d -p "$HOME")"
cat >all.yaml
echo 'resources: [all.yaml]' >kustomization.yaml
kubectl kustomize
"""


def first(release: Release) -> None:
    install = [str(CHART), "--install", f"--set={VALUES},storage.size=1.5Gi"]
    release.helm("upgrade", *install, "--set=image.tag=typo", "--timeout=10s", refusal="pre-install")
    release.helm("upgrade", *install, "--set=extraArgs={--typo}", "--timeout=30s", refusal="post-upgrade")
    release.helm("upgrade", *install, "--set=replicas=7", refusal="pre-upgrade")
    release.says("hook", "replicas cannot change before the cluster runs")
    release.kubectl("delete statefulset holdfast --cascade=foreground")
    release.helm("upgrade", *install, "--wait")
    assert "lost its data" not in release.log()
    ids = release.ids()
    with release.step("correct an installation, refuse impossible changes, and drain a pod", 3):
        for values in "storage.size=2Gi", "storage.className=a", "storage.persistent=false", "tls.secret=a":
            release.upgrade(f"replicas=1,{values}", refusal="cannot change")
        release.kubectl(f"exec holdfast-0 -- etcdctl --endpoints={release.host}:2379 put a 1")
        release.kubectl("exec holdfast-0 -- etcdctl snapshot save /tmp/saved.db")
        release.kubectl("label pod holdfast-1 drained=yes")
        release.kubectl(f"drain {NODE} --pod-selector=drained=yes")
        release.kubectl(f"uncordon {NODE}")
    assert release.ids() == ids
    release.uninstall()
    release.install("tls.secret=tls", refusal="delete the claims")
    release.install("replicas=1", refusal="belong to 3 replicas")
    release.kubectl("delete pvc --selector=app.kubernetes.io/instance=holdfast")
    authority = release.certificates("tls") / "ca.crt"
    release.install("replicas=1,tls.secret=tls,tls.clientAuth=false", "--wait")
    release.kubectl("exec holdfast-0 -- etcdctl put b 2")
    assert release.ctl(0, "get", "", "--prefix", f"--cacert={authority}") == "b\n2\n"


def trial(release: Release) -> None:
    release.install("storage.persistent=false", "--wait")
    assert not release.kubectl("get pvc") and "lost its data" not in release.log()
    with release.step("restart members that have no volumes", 3):
        release.upgrade("image.tag=next", "--wait")
    with release.down(0, 1, 2):
        release.written.clear()
    release.verify(3)


def flux(release: Release) -> None:
    """Flux runs Helm with kustomize as its post-renderer."""
    script = release.folder / "render"
    script.write_text(KUSTOMIZE)
    script.chmod(0o755)
    renderer = f"--post-renderer={script}"
    if not run("helm", "version", "--short").startswith("v3"):
        kind = {"apiVersion": "v1", "type": "postrenderer/v1", "runtime": "subprocess", "version": "1.0.0"}
        plugin = {"name": "kustomize", "runtimeConfig": {"platformCommand": [{"command": str(script)}]}}
        (release.folder / "plugin.yaml").write_text(json.dumps({**kind, **plugin}))
        run("helm", "plugin", "install", release.folder)
        renderer = "--post-renderer=kustomize"
    release.install("replicas=1,commonLabels.team=a", "--wait", renderer)
    with release.step("install and grow behind kustomize", 3):
        release.upgrade("replicas=3", "--wait", renderer)


def argo(release: Release) -> None:
    secure = release.secure()
    assert sync(release, secure)
    with release.step("sync again, refuse another size, and grow", 4):
        ids = release.ids()
        assert sync(release, secure)
        assert not sync(release, f"{secure},replicas=2,storage.size=9Gi") and release.ids() == ids
        release.says("hook", "cannot change")
        assert sync(release, f"{secure},replicas=4")
    release.lose_volumes(0, 1, 2, 3)
    assert not sync(release, f"{secure},replicas=4,jobs.timeoutSeconds=5")
    for at in "0123":
        release.says(at, "no member of the cluster answers")


def sync(release: Release, values: str) -> bool:
    """Follows the manual of Argo CD: each sync runs the hooks of an installation and of an upgrade."""
    objects = release.helm("template", str(CHART), f"--set={VALUES},{values}", "--kube-version=1.34.0").split("\n---")

    def kubectl(words: str, text: str) -> str:
        return run("kubectl", f"--namespace={release.namespace}", *words.split(), "--filename=-", stdin=text)

    def succeeds(hook: str) -> bool:
        kubectl("delete --ignore-not-found", hook)
        kubectl("create", hook)
        if "\nkind: Job" in hook:
            until("a hook ends", lambda: re.search("Complete|Failed", kubectl("get", hook)))
            if "Failed" in kubectl("get", hook):
                return False
        if "hook-succeeded" in hook:
            kubectl("delete", hook)
        return True

    def run_hooks(phase: str) -> bool:
        hooks = [it for it in objects if re.search(f"helm.sh/hook: .*{phase}-(install|upgrade)", it)]
        return all(map(succeeds, sorted(hooks, key=lambda hook: re.findall("hook-weight.*", hook))))

    if not run_hooks("pre"):
        return False
    ordinary = "\n---".join(it for it in objects if "helm.sh/hook" not in it)
    kubectl("apply --prune --all --prune-allowlist=batch/v1/Job", ordinary)
    release.kubectl("rollout status statefulset holdfast --timeout=5m")
    return run_hooks("post")
