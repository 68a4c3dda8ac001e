"""Starts a real API server, which keeps its objects in Holdfast, and Kubernetes' controllers."""

import json
import os
import secrets
import ssl
import subprocess
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path

from tools import Json, certificate, until

CONTROLLERS = "statefulset,job,garbagecollector,pvc-protection,disruption,endpointslice,persistentvolume-binder"
# The usual ports are left to a static pod.
STORE, PEERS = "http://127.0.0.1:4379", "--listen-peer-urls=http://127.0.0.1:4380"


class ControlPlane:
    def __init__(self, folder: Path, binary: Path) -> None:
        self.folder, self.binary, self.token = folder, binary, secrets.token_hex()
        certificate(folder, "ca")
        certificate(folder, "api", "IP:127.0.0.1")
        self.tls = ssl.create_default_context(cafile=folder / "ca.crt")
        (folder / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": "ca.crt"}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (folder / "config").write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=f"{folder}/config")
        self.start(binary, f"--unsafe-no-fsync --listen-client-urls={STORE} --advertise-client-urls={STORE} {PEERS}")
        self.start(
            "kube-apiserver",
            f"--etcd-servers={STORE} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 "
            "--endpoint-reconciler-type=none --tls-cert-file=api.crt --tls-private-key-file=api.key "
            "--token-auth-file=tokens --authorization-mode=RBAC --service-cluster-ip-range=10.96.0.0/24 "
            "--service-account-issuer=test --service-account-key-file=api.crt "
            "--service-account-signing-key-file=api.key "
            "--kubelet-client-certificate=api.crt --kubelet-client-key=api.key",
        )
        until("the API server is ready", self.is_ready)

    def start_controllers(self) -> None:
        flags = f"--kubeconfig=config --leader-elect=false --secure-port=0 --controllers={CONTROLLERS}"
        self.start(
            "kube-controller-manager",
            f"{flags} --pvclaimbinder-sync-period=1s --flex-volume-plugin-dir=/run/volume-plugins",
        )

    def start(self, program: str | Path, flags: str) -> None:
        with open(self.folder / "logs" / Path(program).name, "w") as log:
            subprocess.Popen([program, *flags.split()], cwd=self.folder, stdout=log, stderr=log)

    def is_ready(self) -> bool:
        try:
            return self.request("GET", "/readyz").status == 200
        except OSError:
            return False

    def request(self, method: str, path: str, body: Json | None = None) -> HTTPResponse:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "Connection": "close"}
        connection = HTTPSConnection("127.0.0.1", 6443, context=self.tls)
        connection.request(method, path, json.dumps(body) if body else None, headers)
        return connection.getresponse()

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        """Calls a path below the namespaces of the core API. The answer is empty if the object is gone."""
        with self.request(method, f"/api/v1/namespaces/{path}", body) as response:
            answer: Json = json.load(response)
        assert response.status < 300 or response.status in (404, 409), f"{method} {path}: {answer}"
        return answer if response.status < 300 else {}

    def namespace(self, name: str) -> None:
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.call("POST", "", {"metadata": {"name": name, "labels": labels}})
        self.call(
            "POST", f"{name}/serviceaccounts", {"metadata": {"name": "default"}, "automountServiceAccountToken": False}
        )
