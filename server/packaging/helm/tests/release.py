"""A release of the chart in a namespace of its own: what an operator does with it, and what must hold afterwards."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc

from kubelet import Kubelet, Pod
from load import Load, serve
from tools import CHART, certificate, run, until

# All pods share one network here, and their names resolve within four seconds. Cheap logins spare a busy machine.
VALUES = "listenAddress=$(POD_IP),drainSeconds=1,readyDelaySeconds=2,extraArgs={--bcrypt-cost=4}"


class Release:
    def __init__(self, kubelet: Kubelet, namespace: str) -> None:
        self.kubelet, self.plane, self.namespace = kubelet, kubelet.plane, namespace
        self.host, self.domain = f"holdfast.{namespace}.svc", f"holdfast-members.{namespace}.svc.cluster.local"
        self.password = ""
        self.tls: grpc.ChannelCredentials | None = None
        self.ctl_flags: list[str] = []
        self.written: set[str] = set()
        self.plane.namespace(namespace)
        address = kubelet.new_address()
        kubelet.publish(self.host, address)
        serve(address, self.backends)

    def helm(self, verb: str, *args: str, refusal: str = "") -> str:
        return run("helm", verb, "holdfast", *args, f"--namespace={self.namespace}", refusal=refusal)

    def install(self, values: str, *flags: str, refusal: str = "") -> None:
        self.helm("install", str(CHART), f"--set={VALUES},{values}", *flags, refusal=refusal)

    def upgrade(self, values: str, *flags: str, refusal: str = "") -> None:
        self.helm("upgrade", str(CHART), "--reset-then-reuse-values", f"--set={values}", *flags, refusal=refusal)

    def uninstall(self) -> None:
        self.helm("uninstall")
        until("the pods are gone", lambda: not self.plane.call("GET", f"{self.namespace}/pods")["items"])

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
        folder = self.kubelet.runtime.folder()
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

    def pods(self, prefix: str = "") -> list[Pod]:
        start = f"{self.namespace}/pods/holdfast-{prefix}"
        return [it for it in list(self.kubelet.pods.values()) if it.path.startswith(start) and not it.deleted.is_set()]

    def backends(self) -> list[tuple[str, int]]:
        service = self.plane.call("GET", f"{self.namespace}/services/holdfast")["spec"]
        pods = [pod for pod in self.pods() if pod.is_ready and pod.is_selected_by(service)]
        return [(pod.address, pod.port(service["ports"][0]["targetPort"])) for pod in pods]

    def says(self, prefix: str, text: str) -> None:
        until(f"pod {prefix} says `{text}`", lambda: any(text in pod.log.read_text() for pod in self.pods(prefix)))

    def kill(self, prefix: str) -> None:
        processes = [pod.process for pod in self.pods(prefix) if pod.process and pod.process.poll() is None]
        assert processes, f"no pod {prefix} runs"
        for process in processes:
            process.kill()

    @contextmanager
    def down(self, *members: int) -> Iterator[None]:
        """Deletes these pods. No node takes their successors meanwhile."""
        self.kubelet.held.update(map(self.path, members))
        names = "pod --ignore-not-found " + " ".join(f"holdfast-{at}" for at in members)
        uids = f"get {names} --no-headers --output=custom-columns=UID:.metadata.uid"
        old = set(self.kubectl(uids).split())
        # kubectl's own wait can take a quick successor for the deleted pod, and then never ends.
        self.kubectl(f"delete --wait=false {names}")
        until("the pods are deleted", lambda: old.isdisjoint(self.kubectl(uids).split()))
        yield
        self.kubelet.held.difference_update(map(self.path, members))

    def lose_volumes(self, *members: int) -> None:
        with self.down(*members):
            self.kubectl("delete pvc " + " ".join(f"data-holdfast-{at}" for at in members))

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
    def step(self, title: str, size: int, may_fail: bool = False) -> Iterator[None]:
        """Runs a step under load. It must end with `size` members."""
        until("a pod is ready", self.backends)
        load = Load(self.host, self.tls, self.password)
        try:
            load.progress()
            yield
            until(f"{size} pods are ready", lambda: len(self.backends()) == size)
            load.progress()
        finally:
            load.stop()
        self.written.update(load.acknowledged)
        self.verify(size)
        assert may_fail or not load.failures, f"{title}: {load.failures}"
        print(f"ok: {self.namespace}: {title} ({len(load.acknowledged)} writes, {len(load.failures)} failed)")
