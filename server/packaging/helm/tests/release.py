"""A release of the chart in a namespace of its own: what an operator does with it, and what must hold afterwards."""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import grpc

from load import Load
from node import Node
from tools import CHART, Json, certificate, run, until

# Many members share one node, and its DNS has no cache. Cheap logins spare a busy machine.
VALUES = "image.pullPolicy=Never,resources.requests.cpu=20m,resources.requests.memory=64Mi"
VALUES += ",drainSeconds=3,readyDelaySeconds=3,extraArgs={--bcrypt-cost=4}"


class Release:
    def __init__(self, node: Node, namespace: str) -> None:
        self.node, self.plane, self.namespace = node, node.plane, namespace
        self.zone, self.folder = f"{namespace}.svc.cluster.local", node.plane.folder / "releases" / namespace
        self.host, self.domain = f"holdfast.{self.zone}", f"holdfast-members.{self.zone}"
        self.folder.mkdir(parents=True)
        self.password = ""
        self.tls: grpc.ChannelCredentials | None = None
        self.ctl_flags: list[str] = []
        self.written: set[str] = set()
        self.plane.namespace(namespace)

    def helm(self, verb: str, *args: str, refusal: str = "") -> str:
        return run("helm", verb, "holdfast", *args, f"--namespace={self.namespace}", refusal=refusal)

    def install(self, values: str, *flags: str, refusal: str = "") -> None:
        self.helm("install", str(CHART), f"--set={VALUES},{values}", *flags, refusal=refusal)

    def upgrade(self, values: str, *flags: str, refusal: str = "") -> None:
        self.helm("upgrade", str(CHART), "--reset-then-reuse-values", f"--set={values}", *flags, refusal=refusal)

    def uninstall(self) -> None:
        self.helm("uninstall")
        until("the pods are gone", lambda: not self.kubectl("get pods --selector=app.kubernetes.io/component=member"))

    def revision(self) -> str:
        return str(json.loads(self.helm("status", "--output=json"))["version"])

    def kubectl(self, words: str, refusal: str = "") -> str:
        return run("kubectl", f"--namespace={self.namespace}", *words.split(), refusal=refusal)

    def ctl(self, at: int, *args: str, refusal: str = "") -> str:
        flags = [f"--endpoints=holdfast-{at}.{self.domain}:2379", "--command-timeout=60s", *self.ctl_flags]
        return run(self.plane.binary, "ctl", *flags, *args, refusal=refusal)

    def secret(self, name: str, data: dict[str, str]) -> None:
        self.plane.call("POST", f"{self.namespace}/secrets", {"metadata": {"name": name}, "stringData": data})

    def certificates(self, secret: str) -> Path:
        """Makes an authority, and a Secret for the members. The returned folder also has a client's certificate."""
        folder = self.folder / secret
        folder.mkdir()
        for name, hosts in ("ca", ""), ("tls", f"DNS:*.{self.domain},DNS:{self.host}"), ("app", "DNS:app"):
            certificate(folder, name, hosts)
        self.secret(secret, {name: (folder / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")})
        return folder

    def secure(self) -> str:
        """Makes the Secrets for mutual TLS and for a password. Returns their values."""
        folder = self.certificates("tls")
        self.password = "a:b $(POD_NAME) 'c'"
        self.secret("root", {"password": self.password})
        ca, key, crt = (folder / name for name in ("ca.crt", "app.key", "app.crt"))
        self.tls = grpc.ssl_channel_credentials(ca.read_bytes(), key.read_bytes(), crt.read_bytes())
        self.ctl_flags = [f"--cacert={ca}", f"--key={key}", f"--cert={crt}", f"--user=root:{self.password}"]
        return "tls.secret=tls,auth.rootPasswordSecret=root"

    def path(self, at: int) -> str:
        return f"{self.namespace}/pods/holdfast-{at}"

    def pods(self, prefix: str = "") -> list[Json]:
        """The pods whose names continue with `prefix`, unless they are being deleted."""
        pods = self.plane.call("GET", f"{self.namespace}/pods?resourceVersion=0")["items"]
        named = [pod for pod in pods if pod["metadata"]["name"].startswith(f"holdfast-{prefix}")]
        return [pod for pod in named if "deletionTimestamp" not in pod["metadata"]]

    def backends(self) -> list[str]:
        """The addresses of the members that are ready."""
        members = [pod["status"] for pod in self.pods() if "subdomain" in pod["spec"]]
        return [it["podIP"] for it in members if any(one["ready"] for one in it.get("containerStatuses", []))]

    def log(self, prefix: str = "") -> str:
        text = ""
        for pod in self.pods(prefix):
            # The kubelet removes the logs of ended containers.
            with suppress(FileNotFoundError):
                text += "".join(map(Path.read_text, Path("/var/log/pods").glob(f"*_{pod['metadata']['uid']}/*/*.log")))
        return text

    def says(self, prefix: str, text: str) -> None:
        until(f"pod {prefix} says `{text}`", lambda: text in self.log(prefix))

    def kill(self, prefix: str) -> None:
        def running() -> list[str]:
            containers = [it for pod in self.pods(prefix) for it in pod["status"].get("containerStatuses", [])]
            return [it["containerID"].split("/")[-1] for it in containers if "running" in it["state"]]

        until(f"a pod {prefix} runs", running)
        for container in running():
            run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=KILL", container)

    def shell(self, line: str, refusal: str = "") -> str:
        """Runs a line of README.md."""
        kubectl = f'kubectl() {{ command kubectl --namespace={self.namespace} "$@"; }}'
        return run("sh", "-ec", f"{kubectl}; cd {self.folder}; {line}", refusal=refusal)

    @contextmanager
    def down(self, *members: int) -> Iterator[None]:
        """Deletes these pods. No node takes their successors meanwhile."""
        self.node.held.update(map(self.path, members))
        names = "pod --ignore-not-found " + " ".join(f"holdfast-{at}" for at in members)
        uids = f"get {names} --no-headers --output=custom-columns=UID:.metadata.uid"
        old = set(self.kubectl(uids).split())
        # kubectl's own wait can take a quick successor for the deleted pod, and then never ends.
        self.kubectl(f"delete --wait=false {names}")
        until("the pods are deleted", lambda: old.isdisjoint(self.kubectl(uids).split()))
        yield
        self.node.held.difference_update(map(self.path, members))

    def lose_volumes(self, *members: int) -> None:
        with self.down(*members):
            self.kubectl("delete pvc " + " ".join(f"data-holdfast-{at}" for at in members))
            # The controller makes new claims only after a change, such as a scheduler's report on the pod.
            self.kubectl(f"annotate statefulset holdfast --overwrite lost={uuid4()}")

    def ids(self, at: int = 0) -> set[int]:
        return {member["ID"] for member in json.loads(self.ctl(at, "member", "list", "-wjson"))["members"]}

    def verify(self, size: int) -> None:
        """The pods are the voters of one cluster, and each has all acknowledged writes."""
        until(f"{size} pods are ready", lambda: len(self.backends()) == size)
        lists = [json.loads(self.ctl(at, "member", "list", "-wjson"))["members"] for at in range(size)]
        assert all(members == lists[0] for members in lists), lists
        assert sorted(it.get("name", "") for it in lists[0]) == [f"holdfast-{at}" for at in range(size)], lists[0]
        assert not any(it.get("isLearner") for it in lists[0]), lists[0]
        for at in range(size):
            lost = self.written - set(self.ctl(at, "get", "load/", "--prefix", "--print-value-only").split())
            assert not lost, f"member {at} lacks {len(lost)} acknowledged writes"

    @contextmanager
    def step(self, title: str, size: int, may_fail: bool = False, host: str = "") -> Iterator[None]:
        """Runs a step under load. It must end with `size` members."""
        until("a pod is ready", lambda: host or self.backends())
        load = Load(host or self.host, self.tls, self.password)
        try:
            load.progress()
            # kube-proxy may have learnt of the first pod only now.
            load.failures.clear()
            yield
            until(f"{size} pods are ready", lambda: len(self.backends()) == size)
            load.progress()
        finally:
            load.stop()
        self.written.update(load.acknowledged)
        self.verify(size)
        assert may_fail or not load.failures, f"{title}: {load.failures}"
        print(f"ok: {self.namespace}: {title} ({len(load.acknowledged)} writes, {len(load.failures)} failed)")
