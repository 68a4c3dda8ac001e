"""Checks what Helm alone can show."""

import json
import re
import textwrap

from tools import ALL_OPTIONS, CHART, HERE, ROOT, VERSION, Json, render, run

# Values, and a part of their refusal.
REFUSED = {
    "replicas=0": "replicas",
    "replicas=10": "replicas",
    "replicas=null": "replicas",
    "replicas=three": "replicas",
    "replicaCount=3": "replicaCount",
    "auth.rootPassword=x": "rootPassword",
    "storage.size=8GB": "size",
    "archive.url=s3://key:secret@bucket": "url",
    "archive.url=/archive": "needs archive.claim",
    "archive.publicKeys={age1a}": "needs archive.url",
    "archive.url=s3://b,archive.publicKeys={AGE-SECRET-KEY-1}": "publicKeys",
    "restore.from=s3://b,restore.toTime=yesterday": "toTime",
    "restore.from=s3://b,restore.toTime=2026-12-24T08:00:00Z,restore.toRevision=2": "only one of restore",
    "restore.from=s3://b,archive.url=s3://b/": "must differ",
    "restore.toRevision=2": "need restore.from",
    "tls.secret=a,tls.certManager.issuerRef.name=b": "only one of tls",
    "tls.certManager.issuerRef.kind=Issuer": "issuerRef",
    "restore.upload=true,restore.snapshot=/a": "only one of restore.from",
    "restore.bumpRevision=5": "needs restore.from",
    "takeover.peerUrls={https://etcd-0.etcd:2380}": "set tls exactly if",
    "takeover.peerUrls={http://etcd-0.etcd:2380,http://10.0.0.1:2380}": "networkPolicy.peers",
    "takeover.peerUrls={http://etcd-0.example.com:2380}": "networkPolicy.peers",
    "storage.persistent=false,replicas=2": "need storage.persistent",
    "tls.peerSecret=a": "needs tls.secret",
    "extraArgs={--force-new-cluster}": "must not set --force-new-cluster",
    "extraEnv[0].name=ETCD_INITIAL_CLUSTER_STATE": "must not set --initial-cluster-state",
    f"fullnameOverride={'a' * 49}": "at most 48",
}


def check() -> None:
    for flags in [], [ALL_OPTIONS]:
        run("helm", "lint", "--strict", "--kube-version=1.30.0", CHART, *flags)
    assert f"version: {VERSION}\nappVersion: {VERSION}\n" in (CHART / "Chart.yaml").read_text(), VERSION
    print("ok: helm lint, and the version")
    for values, refusal in REFUSED.items():
        render(f"--set={values}", refusal=refusal)
    print(f"ok: {len(REFUSED)} wrong values are refused")
    options()
    print("ok: the options are rendered")
    policy()
    print("ok: only the namespace reaches the client port, and only members and etcd's pods the peer port")
    founding()
    print("ok: only an installation may found a cluster, and scaling changes no pod")


def options() -> None:
    plain, full = render(), render(ALL_OPTIONS)
    words = re.findall(r"my-[-\w]+", (HERE / "all-options.yaml").read_text())
    words += ["--enable-console", "--to-revision=12345678901", "--timeline=2", "retention=48h", "https://[::]:2379"]
    words += ["--enable-auth", "after=3600s", "requiredDuring", "minAvailable: 4", "1000680000", r"age1a\nage1b"]
    for word in words:
        assert word in full and word not in plain, word
    names = re.findall(r"^kind: (.*)\nmetadata:\n  name: (.*)", full, re.M)
    assert len(set(names)) == full.count("\nkind: "), "kustomize refuses two objects with one name"
    assert full.count("my-owner") == len(names) + full.count(" containers:") and "kubernetes.io/hostname" in full
    assert 'KEY_NAMES, value: "false"' in plain and 'KEY_NAMES, value: "true"' in full
    assert '"mirror:5000/holdfast:' in render("--set=global.imageRegistry=mirror:5000")
    monitoring = ROOT / "docs/monitoring"
    rules = textwrap.indent((monitoring / "alerts.yml").read_text(), "  ", lambda _: True)
    assert rules.strip() in full
    assert json.loads(re.findall(r"holdfast\.json: (.*)", full)[0]) == (monitoring / "dashboard.json").read_text()
    assert full.count("readOnlyRootFilesystem: true") == full.count(" image: ") > 0
    assert full.count("enableServiceLinks: false") == full.count(" containers:") > 0
    digest, time = f"sha256:{'0' * 64}", "2026-12-24T08:00:00Z"
    other = render(f"--set=image.digest={digest},restore.from=s3://b,restore.toTime={time}")
    assert f'holdfast@{digest}"' in other and f"--to-time={time}" in other


def policy() -> None:
    def admitted(*flags: str) -> dict[str, list[Json]]:
        rules = re.findall(r"port: (\d+)}]\n *from: (.*)", render("--namespace=here", *flags))
        return {port: json.loads(sources) for port, sources in rules}

    def pod(name: str, namespace: str) -> Json:
        return {
            "podSelector": {"matchLabels": {"statefulset.kubernetes.io/pod-name": name}},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        }

    labels = {"app.kubernetes.io/name": "holdfast", "app.kubernetes.io/instance": "kv-holdfast"}
    release = {"podSelector": {"matchLabels": labels}}
    members = {"podSelector": {"matchLabels": {**labels, "app.kubernetes.io/component": "member"}}}
    closed = {"2379": [release, {"podSelector": {}}], "2380": [members], "2381": [members, {"namespaceSelector": {}}]}
    for values in "replicas=3", "auth.rootPasswordSecret=root", "networkPolicy=null", "networkPolicy.enabled=true":
        assert admitted(f"--set={values}") == closed, values
    jobs = re.findall(r"^      labels: (.*)", render("--show-only=templates/jobs.yaml"), re.M)
    assert jobs and all(labels.items() <= json.loads(job).items() for job in jobs)
    # Under Argo CD, the hook compares these two.
    assert '  NETWORK_POLICY: "default"' in render() and 'WANTED_NETWORK_POLICY, value: "default"' in render()
    etcd = "--set=takeover.peerUrls={http://a-0.etcd:2380,http://a-1.etcd.there.svc.cluster.local:2380}"
    assert admitted(etcd) == {**closed, "2380": [members, pod("a-0", "here"), pod("a-1", "there")]}
    outside, listed = "--set=takeover.peerUrls={http://etcd:2380}", "--set=networkPolicy.peers[0].ipBlock.cidr=::1/128"
    assert admitted(outside, listed)["2380"] == [members, {"ipBlock": {"cidr": "::1/128"}}]
    assert not admitted(outside, "--set=networkPolicy.enabled=false")


def founding() -> None:
    assert "STATE: new" in render() and "STATE: new" in render("--set=templateOnly=installing", "--no-hooks")
    for flag in (
        "--set=takeover.peerUrls={http://etcd-0.etcd:2380}",
        "--set=templateOnly=installed",
        "--set=restore.from=s3://b",
    ):
        assert "STATE: new" not in render(flag), flag
    only = "--show-only=templates/statefulset.yaml"
    seven = render(only, ALL_OPTIONS, "--set=replicas=7", "--is-upgrade")
    assert seven.replace("replicas: 7", "replicas: 5") == render(only, ALL_OPTIONS)
