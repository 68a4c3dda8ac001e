"""One real node: a kubelet with containerd, kube-proxy and CoreDNS. It needs no registry.

A thread takes the place of the scheduler and of a storage driver, so that a test can hold a pod back.
"""

import json
import shutil
import time
import traceback
from pathlib import Path
from threading import Thread

from control_plane import ControlPlane
from tools import NODE, NODE_ADDRESS, ROOT, VERSION, Json, run, until

CNI = Path("/usr/lib/cni")
MANIFESTS = Path("/etc/kubernetes/manifests")
IMAGE, ETCD_IMAGE = f"localhost/holdfast:{VERSION}", "localhost/etcd:test"

CONTAINERD = f"""version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:test"
disable_apparmor = true
restrict_oom_score_adj = true
cni = {{bin_dir = "{CNI}", conf_dir = "/run/networks"}}
"""
ADDRESSES = {"type": "host-local", "subnet": "10.244.0.0/16"}
BRIDGE = {"type": "bridge", "bridge": "pods", "isDefaultGateway": True, "hairpinMode": True, "ipam": ADDRESSES}
COREDNS = ". {\nerrors\nkubernetes cluster.local in-addr.arpa {\nkubeconfig config test\n}\n}\n"
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "staticPodPath": str(MANIFESTS),
    "volumePluginDir": "/run/volume-plugins",
    "clusterDNS": [NODE_ADDRESS],
    "clusterDomain": "cluster.local",
    "authentication": {"x509": {"clientCAFile": "ca.crt"}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "featureGates": {"KubeletCrashLoopBackOffMax": True},
    "crashLoopBackOff": {"maxContainerRestartPeriod": "10s"},
    # The state of the machine must end no test.
    "failSwapOn": False,
    "oomScoreAdj": 0,
    "evictionHard": {"pid.available": "1"},
    "imageGCHighThresholdPercent": 100,
}


class Node:
    def __init__(self, plane: ControlPlane, etcd: Path) -> None:
        self.plane = plane
        # The pods that get no node, as NAMESPACE/pods/NAME.
        self.held: set[str] = set()
        for path, text in {
            "containerd.toml": CONTAINERD,
            "Corefile": COREDNS,
            "kubelet.json": json.dumps(KUBELET),
            "/run/networks/pods.conflist": json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [BRIDGE]}),
            "/etc/containers/containers.conf": '[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "none"\n',
        }.items():
            (plane.folder / path).parent.mkdir(exist_ok=True)
            (plane.folder / path).write_text(text)
        MANIFESTS.mkdir()
        plane.start("containerd", "--config=containerd.toml")
        plane.start_controllers()
        self.load_images(etcd)
        plane.start("kubelet", f"--config=kubelet.json --kubeconfig=config --node-ip={NODE_ADDRESS}")
        plane.start("coredns", "")
        until("the node is ready", lambda: " Ready" in run("kubectl", "get", "nodes"))
        # The size of the table of connections is a setting of the whole machine.
        plane.start("kube-proxy", "--kubeconfig=config --conntrack-max-per-core=0 --oom-score-adj=0")
        Thread(target=self.schedule, daemon=True).start()

    def load_images(self, etcd: Path) -> None:
        run(ROOT / "server/packaging/build", "image")
        run("podman", "tag", IMAGE, "localhost/holdfast:next")
        context = self.plane.folder / "images"
        context.mkdir()
        shutil.copy(etcd / "etcd", context)
        run("cc", "-static", "-xc", "-", f"-o{context}/pause", stdin="int pause(void); int main() { pause(); }")
        for name in "etcd", "pause":
            recipe = f'FROM scratch\nCOPY {name} /usr/local/bin/\nCMD ["{name}"]\n'
            run("podman", "build", f"--tag={name}:test", "--file=-", context, stdin=recipe)
        images = [IMAGE, ETCD_IMAGE, "localhost/holdfast:next", "localhost/pause:test"]
        run("podman", "save", "--multi-image-archive", f"--output={context}/all.tar", *images)
        run("ctr", "--namespace=k8s.io", "images", "import", context / "all.tar")

    def schedule(self) -> None:
        while True:
            time.sleep(0.5)
            try:
                for pod in json.load(self.plane.request("GET", "/api/v1/pods?fieldSelector=spec.nodeName="))["items"]:
                    self.place(pod)
            except (AssertionError, OSError, KeyError):
                traceback.print_exc()

    def place(self, pod: Json) -> None:
        own = {field: pod["metadata"][field] for field in ("namespace", "name", "uid")}
        path = f"{own['namespace']}/pods/{own['name']}"
        claims = filter(None, (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes", [])))
        if path not in self.held and all(self.volume(own["namespace"], claim["claimName"]) for claim in claims):
            self.plane.call("POST", f"{path}/binding", {"metadata": own, "target": {"name": NODE}})

    def volume(self, namespace: str, name: str) -> Path | None:
        """Gives a claim a volume. Returns its folder once the two are bound."""
        claim = self.plane.call("GET", f"{namespace}/persistentvolumeclaims/{name}")
        if not claim or "deletionTimestamp" in claim["metadata"]:
            return None
        folder: Path = self.plane.folder / "volumes" / claim["metadata"]["uid"]
        if not folder.exists():
            folder.mkdir(parents=True)
            here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}
            spec = {
                "local": {"path": str(folder)},
                "claimRef": {"namespace": namespace, "name": name, "uid": folder.name},
                "capacity": claim["spec"]["resources"]["requests"],
                "accessModes": claim["spec"]["accessModes"],
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
            }
            self.plane.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": folder.name}, "spec": spec})
        return folder if claim["status"]["phase"] == "Bound" else None
