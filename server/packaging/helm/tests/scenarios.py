"""What happens to a release on good and on bad days. Four scenarios run at a time, each in its namespace."""

import json
import re
import traceback
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

from installations import argo, first, flux, trial
from moves import kubeadm, snapshot, takeover
from node import Node
from release import Release
from tools import run, until

WAITS = "this member has no data, and waits for its cluster"

# A key pair for tests.
PUBLIC_KEY = "age13hnp7ravkdxj32ruyt0l7dq25phcsp89m4vxfkld4glga4f9ye2qudzgau"
SECRET_KEY = "AGE-SECRET-KEY-1WDCLEQ4FJ50EGGZYGKDMGKPLJSTKQ7VNNDXU3U2ZMV0LS6N3SN7QLL4FR9"


def roll(release: Release, size: int) -> None:
    with release.step("rolling upgrade", size):
        before, ids = set(release.backends()), release.ids()
        release.upgrade("image.tag=next", "--wait")
        assert not before & set(release.backends()) and release.ids() == ids


def life(release: Release) -> None:
    with ThreadPoolExecutor() as pool:
        with release.down(0):
            installed = pool.submit(release.install, "replicas=3", "--wait")
            release.says("2", WAITS)
        installed.result()
    with release.step("install with a late first pod, and grow to 5 without a restart", 5):
        before = set(release.backends())
        release.upgrade("replicas=5", "--wait")
        assert before < set(release.backends())
    with release.step("shrink to 3", 3, may_fail=True):
        release.upgrade("replicas=3", "--wait")
    with release.step("roll back to 5, on the old volumes", 5):
        release.helm("rollback", "2", "--wait")
    with release.step("roll back to the first revision", 3, may_fail=True):
        release.helm("rollback", "1", "--wait")
    with release.step("lose a volume", 3):
        release.lose_volumes(0)
    roll(release, 3)
    release.uninstall()
    release.kubectl("delete pvc data-holdfast-0")
    release.install("replicas=3")
    with release.step("install again on two of the three volumes", 3):
        pass
    release.secret("root", {"password": "later"})
    release.upgrade("auth.rootPasswordSecret=root")
    release.ctl(0, "get", "a", refusal="user name is empty")
    release.ctl(0, "get", "a", "--user=root:later")


def sizes(release: Release) -> None:
    release.install("replicas=1,console.enabled=true")
    with urlopen(f"http://holdfast-0.{release.domain}:2379/ui/") as page:
        assert b"<title>Holdfast" in page.read()
    with release.step("grow from 1 to 3", 3):
        release.upgrade("replicas=3")
    with release.step("grow to 7, and upgrade at the same time", 7):
        release.upgrade("replicas=7,image.tag=next", "--wait")
    with (
        release.step("three empty founders found nothing while the others are down", 7, may_fail=True),
        release.down(3, 4, 5, 6),
    ):
        release.lose_volumes(0, 1, 2)
        for at in "012":
            release.says(at, "no member of the cluster answers")
    with release.step("shrink to 1", 1, may_fail=True):
        release.upgrade("replicas=1", "--wait")
    release.lose_volumes(0)
    release.says("0", "no member of the cluster answers")


def hooks(release: Release) -> None:
    release.install("replicas=3")
    with release.step("roll back a growth whose pods never start", 3), release.down(3, 4):
        release.upgrade("replicas=5", "--wait", "--timeout=30s", refusal="UPGRADE FAILED")
        release.says("add", "has not started")
        release.helm("rollback", "1", "--wait")
    with release.step("grow although the Job is killed", 5), ThreadPoolExecutor() as pool:
        with release.down(3):
            grown = pool.submit(release.upgrade, "replicas=5", "--wait")
            release.says("add", "has not started")
            release.kill("add")
        grown.result()
    with release.step("neither shrink nor restart while a member is down", 5):
        ids, good = release.ids(), release.revision()
        with release.down(1):
            for values, hook in ("replicas=3", "hook"), ("image.tag=next", "gate"):
                release.upgrade(f"{values},jobs.timeoutSeconds=15", refusal="pre-upgrade hooks failed")
                release.says(hook, "is not healthy")
        assert release.ids() == ids
    with release.step("roll back a shrinking that has stopped halfway", 5, may_fail=True):
        [last] = re.findall(r"(\w+), started, holdfast-4", release.ctl(0, "member", "list"))
        release.ctl(0, "member", "remove", last)
        until("the removed member has ended", lambda: len(release.backends()) == 4)
        release.helm("rollback", good, "--wait")
    with release.step("shrink although the hook is killed", 3, may_fail=True), ThreadPoolExecutor() as pool:
        with release.down(1):
            shrunk = pool.submit(release.upgrade, "replicas=3", "--wait")
            release.says("hook", "is not healthy")
            release.kill("hook")
        shrunk.result()


def majority(release: Release) -> None:
    release.install("replicas=3", "--wait")
    ids = release.ids()
    with release.step("kubectl scale changes no member, and a member without a majority is live", 3, may_fail=True):
        release.kubectl("scale statefulset holdfast --replicas=1")
        until("no pod is ready", lambda: not release.backends())
        assert urlopen(f"http://holdfast-0.{release.domain}:2381/livez").status == 200
        release.kubectl("scale statefulset holdfast --replicas=4")
        release.says("3", "failed to verify flags")
        release.kubectl("scale statefulset holdfast --replicas=3")
    assert release.ids() == ids
    with release.step("the budget refuses a second eviction", 3), release.down(0):
        until(
            "the budget is used", lambda: release.kubectl("get pdb holdfast -ojsonpath={.status.currentHealthy}") == "2"
        )
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "holdfast-1"}}
        assert release.plane.request("POST", f"/api/v1/namespaces/{release.path(1)}/eviction", eviction).status == 429
    release.lose_volumes(0, 1)
    for at in "01":
        release.says(at, "asks to be replaced")
    release.kubectl("create configmap holdfast-founding --from-literal=ETCD_FORCE_NEW_CLUSTER=true")
    release.kubectl("delete pod holdfast-2")
    with release.step("continue from the last volume, as README.md says", 3):
        release.kubectl("delete configmap holdfast-founding")
        release.upgrade("replicas=3", "--wait")
    with release.step("roll back a flag with which no member starts", 3):
        good = release.revision()
        release.upgrade("extraArgs={--no-such-flag}")
        release.says("2", "no-such-flag")
        release.helm("rollback", good, "--wait")
    with release.step("upgrade without hooks while the majority is down", 3, may_fail=True):
        with release.down(0, 1):
            release.upgrade("image.tag=next", "--no-hooks")
        release.kubectl("rollout status statefulset holdfast --timeout=5m")
    with release.step("grow after kubectl scale", 4):
        force = [] if run("helm", "version", "--short").startswith("v3") else ["--force-conflicts"]
        release.upgrade("replicas=4", "--wait", *force)


def secure(release: Release) -> None:
    release.install(release.secure(), "--wait")
    release.ctl(0, "get", "a", "--user=", refusal="permission denied")
    with release.step("grow with TLS and a password", 5):
        release.upgrade("replicas=5", "--wait")
    with release.step("shrink", 3, may_fail=True):
        release.upgrade("replicas=3")
    with release.step("lose a volume", 3):
        release.lose_volumes(1)
    roll(release, 3)
    assert release.password not in release.log() + str(release.pods())
    metrics = urlopen(f"http://holdfast-0.{release.domain}:2381/metrics").read()
    assert b"etcd_server_has_leader 1" in metrics and b"load/" not in metrics


def restore(release: Release) -> None:
    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    release.plane.call(
        "POST", f"{release.namespace}/persistentvolumeclaims", {"metadata": {"name": "archive"}, "spec": claim}
    )
    release.secret("key", {"archive.key": SECRET_KEY})
    release.certificates("peers")
    values = f"{release.secure()},tls.peerSecret=peers,archive.claim=archive,archive.publicKeys={{{PUBLIC_KEY}}}"
    release.install(f"{values},archive.url=/archive/first")
    with release.step("write an encrypted archive", 3):
        folder = release.node.volume(release.namespace, "archive")
        until("the archive has a snapshot", lambda: folder and any(folder.rglob("*.db.age")))
    revision = json.loads(release.ctl(0, "put", "last", "1", "-wjson"))["header"]["revision"]
    release.ctl(0, "del", "load/", "--prefix")
    release.uninstall()
    values += ",archive.url=/archive/second,restore.from=/archive/first,restore.keySecret=key"
    release.install(values, refusal="a restore needs new volumes")
    release.kubectl("delete pvc --selector=app.kubernetes.io/instance=holdfast")
    release.install(f"{values},restore.toRevision={revision}", "--wait")
    release.kubectl("delete secret key")
    with release.step("restore a moment, and lose the restored volume", 3):
        release.lose_volumes(0)
        release.says("0", "nothing is restored")
    roll(release, 3)
    release.helm("rollback", "1", "--wait")
    release.lose_volumes(0, 1, 2)
    for at in "012":
        release.says(at, "nothing is restored: the cluster is already installed")
        release.says(at, "no member of the cluster answers")


ALL = (life, sizes, hooks, majority, secure, restore, takeover, first, argo, flux, trial, snapshot, kubeadm)
SCENARIOS = {scenario.__name__: scenario for scenario in ALL}


def check(node: Node, names: list[str]) -> bool:
    """Whether all these scenarios pass."""
    assert set(names) <= set(SCENARIOS), f"the scenarios are {', '.join(SCENARIOS)}"

    def passes(name: str) -> bool:
        try:
            release = Release(node, name)
            SCENARIOS[name](release)
            release.kubectl("delete statefulsets,jobs --all")
        except Exception:
            print(f"FAIL: {name}\n{traceback.format_exc()}{run('kubectl', 'get', 'pods,jobs', '-n', name)}")
            return False
        print(f"ok: {name}")
        return True

    with ThreadPoolExecutor(4) as pool:
        return all(list(pool.map(passes, names or SCENARIOS)))
