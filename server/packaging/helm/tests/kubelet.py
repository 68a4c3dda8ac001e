"""Stands in for the scheduler, the kubelet and DNS.

Each pod gets a new loopback address, and starts after a random delay. Its name resolves after another one, and has the
address of the former pod until then.
"""

import itertools
import json
import random
import subprocess
import time
from threading import Event, Lock, Thread, Timer
from urllib.request import urlopen

from container import Runtime
from control_plane import ControlPlane
from tools import Json


class Kubelet:
    def __init__(self, plane: ControlPlane) -> None:
        self.plane, self.runtime = plane, Runtime(plane)
        # The newest pod of each `namespace/pods/name`.
        self.pods: dict[str, Pod] = {}
        # The pods that no node takes.
        self.held: set[str] = set()
        self.names, self.names_lock = {"localhost": "127.0.0.1"}, Lock()
        self.numbers = itertools.count()
        Thread(target=self.watch, daemon=True).start()

    def new_address(self) -> str:
        high, low = divmod(next(self.numbers), 150)
        return f"127.1.{100 + high}.{100 + low}"

    def watch(self) -> None:
        known: dict[str, Pod] = {}
        for line in self.plane.request("GET", "/api/v1/pods?watch=1&resourceVersion=0&timeoutSeconds=86400"):
            event = json.loads(line)
            meta = event["object"]["metadata"]
            if meta["uid"] not in known:
                pod = known[meta["uid"]] = Pod(self, event["object"])
                self.pods[pod.path] = pod
                Thread(target=pod.live, daemon=True).start()
            if event["type"] == "DELETED" or "deletionTimestamp" in meta:
                known[meta["uid"]].deleted.set()

    def publish(self, name: str, address: str) -> None:
        # The file is mounted, so it is changed in place. All addresses have one length, so no line moves.
        with self.names_lock, open(self.plane.folder / "hosts", "r+") as hosts:
            self.names[name] = address
            hosts.write("".join(f"{address} {name}\n" for name, address in self.names.items()))


class Pod:
    def __init__(self, kubelet: Kubelet, pod: Json) -> None:
        self.kubelet, self.plane, self.pod = kubelet, kubelet.plane, pod
        self.meta, self.spec = pod["metadata"], pod["spec"]
        self.path = f"{self.meta['namespace']}/pods/{self.meta['name']}"
        self.address = kubelet.new_address()
        self.log = self.plane.folder / "logs" / f"{self.meta['namespace']}.{self.meta['name']}.{self.address}"
        self.log.touch()
        self.deleted, self.is_ready, self.failed_liveness_probes = Event(), False, 0
        self.process: subprocess.Popen[bytes] | None = None

    def live(self) -> None:
        [container], code = self.spec["containers"], 137
        self.schedule()
        for first in self.spec.get("initContainers", []):
            while not self.deleted.is_set() and self.run(first) != 0:
                self.deleted.wait(3)
        while not self.deleted.is_set():
            self.report("Running")
            code = self.run(container)
            if self.spec["restartPolicy"] == "Never":
                break
            self.report("Running")
            self.deleted.wait(3)
        status = {"name": container["name"], "state": {"terminated": {"exitCode": code}}}
        self.report("Failed" if code else "Succeeded", containerStatuses=[status])
        self.deleted.wait()
        self.plane.call("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.meta["uid"]}})

    def schedule(self) -> None:
        volumes = [volume for volume in self.spec.get("volumes", []) if "persistentVolumeClaim" in volume]
        while not self.deleted.wait(random.uniform(0, 2 if volumes else 0.2)):
            claims = [self.kubelet.runtime.claim(self.pod, volume) for volume in volumes]
            if self.path in self.kubelet.held or any(not it or "deletionTimestamp" in it for it in claims):
                self.report("Pending")
                continue
            binding = {"metadata": {"name": self.meta["name"], "uid": self.meta["uid"]}, "target": {"name": "node"}}
            self.plane.call("POST", f"{self.path}/binding", binding)
            if subdomain := self.spec.get("subdomain"):
                service = self.plane.call("GET", f"{self.meta['namespace']}/services/{subdomain}")["spec"]
                assert service["publishNotReadyAddresses"] and self.is_selected_by(service)
                name = f"{self.spec['hostname']}.{subdomain}.{self.meta['namespace']}.svc.cluster.local"
                Timer(random.uniform(1, 4), self.kubelet.publish, (name, self.address)).start()
            return

    def is_selected_by(self, service: Json) -> bool:
        return bool(service["selector"].items() <= self.meta["labels"].items())

    def run(self, container: Json) -> int:
        """Runs a container until it ends or the pod is deleted. Returns its exit code."""
        process = self.process = self.kubelet.runtime.start(self.pod, container, self.address, self.log)
        if "readinessProbe" in container:
            Thread(target=self.probe, args=(container, process), daemon=True).start()
        while process.poll() is None and not self.deleted.wait(0.1):
            pass
        if process.poll() is None:
            drain = container["lifecycle"]["preStop"]["sleep"]["seconds"] if "lifecycle" in container else 0
            time.sleep(drain)
            process.terminate()
            try:
                process.wait(self.spec["terminationGracePeriodSeconds"] - drain)
            except subprocess.TimeoutExpired:
                process.kill()
        code = process.wait()
        return code if code >= 0 else 128 - code

    def probe(self, container: Json, process: subprocess.Popen[bytes]) -> None:
        """Failures of the liveness probe kill nothing here. They are counted for the scenarios."""
        readiness, has_started, failures = container["readinessProbe"], False, 0
        self.deleted.wait(readiness.get("initialDelaySeconds", 0))
        while not self.deleted.wait(readiness["periodSeconds"]) and process.poll() is None:
            has_started = has_started or self.answers(container["startupProbe"])
            if has_started:
                self.failed_liveness_probes += not self.answers(container["livenessProbe"])
                failures = 0 if self.answers(readiness) else failures + 1
                is_ready = failures < (readiness["failureThreshold"] if self.is_ready else 1)
                if is_ready != self.is_ready and process.poll() is None:
                    self.report("Running", is_ready)

    def port(self, name: str) -> int:
        return next(int(it["containerPort"]) for it in self.spec["containers"][0]["ports"] if it["name"] == name)

    def answers(self, probe: Json) -> bool:
        url = f"http://{self.address}:{self.port(probe['httpGet']['port'])}{probe['httpGet']['path']}"
        try:
            with urlopen(url, timeout=probe["timeoutSeconds"]):
                return True
        except OSError:
            return False

    def report(self, phase: str, is_ready: bool = False, **more: object) -> None:
        self.is_ready, now = is_ready, time.strftime("%FT%TZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        patch = {"metadata": {"uid": self.meta["uid"]}, "status": {"phase": phase, "conditions": [ready], **more}}
        # It is refused if another pod has taken the name.
        self.plane.request("PATCH", f"/api/v1/namespaces/{self.path}/status", patch).close()
