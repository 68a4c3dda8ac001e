"""Scenarios that begin with a real etcd in pods."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from load import Load
from node import ETCD_IMAGE, IMAGE, MANIFESTS
from release import Release
from tools import CHART, HERE, NODE, NODE_ADDRESS, ROOT, certificate, persist, run, until


def documented(page: Path, text: str) -> str:
    """The first line of a page's commands that has this text."""
    blocks: list[str] = re.findall(r"```sh\n(.*?)```", page.read_text(), re.S)
    return next(line for line in "".join(blocks).splitlines() if text in line)


def start_etcd(release: Release, size: int) -> tuple[str, list[str]]:
    """Starts a StatefulSet with TLS, a password and a key. Returns the values that fit it, and its peer URLs."""
    values, folder = release.secure(), release.folder / "tls"
    # The clients reach both kinds of members through one Service.
    for name, pods in ("etcd", f"etcd.{release.zone}"), ("tls", release.domain):
        certificate(folder, name, f"DNS:*.{pods},DNS:*.{release.zone}")
        release.kubectl(f"delete secret {name} --ignore-not-found")
        files = {"ca.crt": "ca.crt", "tls.crt": f"{name}.crt", "tls.key": f"{name}.key"}
        release.secret(name, {key: (folder / file).read_text() for key, file in files.items()})
    urls = [f"https://etcd-{at}.etcd.{release.zone}:2380" for at in range(size)]
    members = ",".join(f"etcd-{at}={url}" for at, url in enumerate(urls))
    objects = (HERE / "etcd.yaml").read_text() % {"size": size, "zone": release.zone, "members": members}
    run("kubectl", f"--namespace={release.namespace}", "create", "--filename=-", stdin=objects)
    release.kubectl("rollout status statefulset etcd --timeout=5m")
    for words in ("put", "load/old", "old"), ("user", "add", f"root:{release.password}"), ("auth", "enable"):
        etcdctl(release, *words)
    release.written.add("old")
    return values, urls


def etcdctl(release: Release, *words: str) -> str:
    return persist(
        release.plane.binary, "ctl", f"--endpoints=etcd-0.etcd.{release.zone}:2379", *release.ctl_flags, *words
    )


def snapshot(release: Release) -> None:
    values, _ = start_etcd(release, 1)
    etcdctl(release, "snapshot", "save", f"{release.folder}/snapshot.db")
    with ThreadPoolExecutor() as pool:
        installed = pool.submit(release.install, f"{values},restore.upload=true,restore.bumpRevision=1000000", "--wait")
        release.says("0", "waiting for a snapshot")
        upload = documented(CHART / "README.md", "pod upload")
        release.shell(upload.replace(" -i", ""), refusal="no complete snapshot")
        release.shell(upload)
        installed.result()
    release.verify(3)
    assert json.loads(release.ctl(2, "get", "a", "-wjson"))["header"]["revision"] > 1000000
    release.ctl(0, "auth", "disable")
    release.shell(documented(CHART / "README.md", "--stdout"))
    release.uninstall()
    release.kubectl("delete pvc --selector=app.kubernetes.io/instance=holdfast")
    release.shell("kubectl create secret generic saved --from-file=snapshot.db")
    volume = "extraVolumes[0].name=saved,extraVolumes[0].secret.secretName=saved"
    mount = "extraVolumeMounts[0].name=saved,extraVolumeMounts[0].mountPath=/saved"
    release.install(f"{values},replicas=1,restore.snapshot=/saved/snapshot.db,{volume},{mount}", "--wait")
    release.verify(1)


def takeover(release: Release) -> None:
    values, urls = start_etcd(release, 3)
    release.install(f"{values},podLabels.serves=clients,takeover.peerUrls={{{','.join(urls)}}}")
    pod = ["kubectl", f"--namespace={release.namespace}", "exec", "holdfast-0", "--", "etcdctl", "takeover"]
    pod += [f"--endpoints=etcd-0.etcd.{release.zone}:2379,holdfast-0.{release.domain}:2379", release.ctl_flags[-1]]

    def next_step() -> str:
        return str(json.loads(persist(*pod, "status", "-wjson"))["next"]["step"])

    with release.step("take over a StatefulSet of etcd", 3, may_fail=True, host=f"clients.{release.zone}"):
        for at in range(3):
            url, leaving = f"https://holdfast-{at}.{release.domain}", 2 - at
            until("a step is possible", lambda: next_step() != "refused")
            if next_step() == "move-leader":
                persist(*pod, "next")
            persist(*pod, "next", f"--name=holdfast-{at}", f"--peer-urls={url}:2380", f"--client-urls={url}:2379")
            until("the learner has compared its data", lambda: next_step() == "promote")
            run(*pod, "next")
            while f"etcd-{leaving}" in release.ctl(0, "member", "list"):
                persist(*pod, "next", f"--member=etcd-{leaving}")
            release.kubectl(f"scale statefulset etcd --replicas={leaving}")
            if at == 0:
                release.upgrade("takeover.peerUrls=null", refusal="pre-upgrade")
                release.says("hook", "a take-over from etcd is under way")
        persist(*pod, "next", "--confirm-switch")
    with release.step("give the members to the chart, and lose a volume", 3):
        release.upgrade("takeover.peerUrls=null", "--wait")
        release.lose_volumes(0)


def kubeadm(release: Release) -> None:
    """Follows "A single etcd" of MIGRATION.md, and then its last step for kubeadm."""
    pki, manifest, url = Path("/etc/kubernetes/pki/etcd"), MANIFESTS / "etcd.yaml", f"https://{NODE_ADDRESS}"
    config = release.folder / "kubeadm.yaml"
    head = "---\napiVersion: kubeadm.k8s.io/v1beta4\nkind:"
    config.write_text(
        f"{head} InitConfiguration\nlocalAPIEndpoint: {{advertiseAddress: {NODE_ADDRESS}}}\n"
        f"{head} ClusterConfiguration\n"
        "kubernetesVersion: v1.34.0\netcd: {local: {imageRepository: localhost, imageTag: test}}\n"
    )
    for phase in "certs etcd-ca", "certs etcd-server", "certs etcd-peer", "certs etcd-healthcheck-client", "etcd local":
        run("kubeadm", "init", "phase", *phase.split(), f"--config={config}")
    own = manifest.read_text().replace(ETCD_IMAGE, IMAGE)
    spare = own.replace("2379", "3379").replace("2380", "3380").replace("2381", "3381").replace("lib/etcd", "lib/spare")
    spare = spare.replace("name: etcd\n", "name: spare\n").replace(f"--name={NODE}", "--name=spare")
    files = {"CACERT": pki / "ca.crt", "KEY": pki / "healthcheck-client.key", "CERT": pki / "healthcheck-client.crt"}
    env = ["env", f"PATH={release.plane.binary.parent}", f"ETCDCTL_ENDPOINTS={url}:2379,{url}:3379"]
    env += [f"ETCDCTL_{name}={path}" for name, path in files.items()]

    def do(text: str, *variables: str) -> str:
        line = documented(ROOT / "docs/MIGRATION.md", text)
        return persist(*env, *variables, "/bin/sh", "-uc", f"cd {release.folder}; {line}")

    def start(path: Path, text: str, printed: str) -> None:
        members = re.findall(r"(?:--initial-cluster[ =]|INITIAL_CLUSTER=)[\"']?([^\s\"']+)", printed)[0]
        path.write_text(re.sub("(.*--initial-cluster)=.*", rf"\1={members}\n\1-state=existing", text))

    for check in "endpoint health", "alarm list", "snapshot save":
        do(check)
    tls = grpc.ssl_channel_credentials(*(path.read_bytes() for path in files.values()))
    loads = [Load(NODE_ADDRESS, tls, "")]
    loads[0].progress()
    start(MANIFESTS / "spare.yaml", spare, do("--name", "NAME=spare", f"PEER_URL={url}:3380", f"CLIENT_URL={url}:3379"))
    until("the shadow has compared its data", lambda: json.loads(do("-w json"))["next"]["step"] == "promote")
    run(*env, "holdfast", "ctl", "takeover", "next")
    loads[0].stop()
    loads.append(Load(NODE_ADDRESS, tls, "", port=3379))
    for _ in range(2):
        do("--member", f"OLD_NAME={NODE}")
    do("--confirm-switch")
    spare_id = run(*env, "holdfast", "ctl", "member", "list").split(",")[0]
    manifest.unlink()
    until("etcd's pod has ended", lambda: "etcd" not in run("kubectl", "get", "pods", "--namespace=kube-system"))
    Path("/var/lib/etcd").rename("/var/lib/etcd.old")
    added = do("member add", f"NAME={NODE}", f"PEER_URL={url}:2380")
    start(manifest, own, added)
    do("member promote", f"ID={added.split()[1]}")
    loads[1].stop()
    do("member remove", f"SPARE_ID={spare_id}")
    (MANIFESTS / "spare.yaml").unlink()
    persist("kubectl", "wait", "--namespace=kube-system", f"pod/etcd-{NODE}", "--for=condition=Ready")
    stored = persist(*env, "holdfast", "ctl", "get", "load/", "--prefix", "--print-value-only").split()
    written, failures = loads[0].acknowledged + loads[1].acknowledged, loads[0].failures + loads[1].failures
    assert set(written) <= set(stored)
    print(f"ok: kubeadm: take over a static pod ({len(written)} writes, {len(failures)} failed)")
