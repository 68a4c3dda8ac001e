"""Stands in for a container engine: runs the command of a container as the pod's user, in a root of its own.

That root is read-only, and has only the program, its libraries and the volumes. Limits and seccomp are left out.
"""

import base64
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

from control_plane import ControlPlane
from tools import Json


class Runtime:
    def __init__(self, plane: ControlPlane) -> None:
        self.plane = plane
        program = shutil.copy(plane.binary, plane.folder / "program")
        libraries = re.findall(r"/\S+", subprocess.run(["ldd", program], capture_output=True, text=True).stdout)
        shared = [*libraries, "/etc/hosts", "/etc/resolv.conf", "/dev/urandom", "/dev/null", "/proc"]
        self.image = {path: Path(path) for path in shared} | {"/usr/local/bin/holdfast": Path(program)}

    def start(self, pod: Json, container: Json, address: str, log: Path) -> subprocess.Popen[bytes]:
        env = self.environment(pod, container, address)
        words = container["command"] + container["args"]
        mounts = {mount["mountPath"]: self.volume(pod, mount["name"]) for mount in container.get("volumeMounts", [])}
        root, user = self.folder(), pod["spec"]["securityContext"]
        script = [["mount", "--bind", "-o", "ro", str(root), str(root)]]
        for path, source in (self.image | mounts).items():
            target = root / path[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            (target.mkdir if source.is_dir() else target.touch)()
            script.append(["mount", "--bind", str(source), str(target)])
        chroot = ["exec", "chroot", f"--userspec=+{user['runAsUser']}:+{user['runAsGroup']}", str(root)]
        script.append(chroot + [expand(word, env) for word in words])
        command = ["unshare", "--mount", "sh", "-ec", "\n".join(map(shlex.join, script))]
        with open(log, "a") as out:
            env["PATH"] = os.environ["PATH"]
            return subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out)

    def environment(self, pod: Json, container: Json, address: str) -> dict[str, str]:
        env: dict[str, str] = {}
        for source in container.get("envFrom", []):
            [(kind, reference)] = source.items()
            env |= self.data(pod, "secrets" if kind == "secretRef" else "configmaps", reference)
        fields = {"metadata.name": pod["metadata"]["name"], "status.podIP": address}
        for variable in container["env"]:
            match variable.get("valueFrom"):
                case {"fieldRef": field}:
                    value = fields[field["fieldPath"]]
                case {"secretKeyRef": secret}:
                    value = self.data(pod, "secrets", secret)[secret["key"]]
                case _:
                    value = expand(variable["value"], env)
            env[variable["name"]] = value
        return env

    def data(self, pod: Json, kind: str, reference: Json) -> dict[str, str]:
        name = reference.get("secretName") or reference["name"]
        found = self.plane.call("GET", f"{pod['metadata']['namespace']}/{kind}/{name}")
        assert found or reference.get("optional"), f"{kind}/{name} is missing"
        entries = found.get("data", {}).items()
        return {key: base64.b64decode(value).decode() if kind == "secrets" else value for key, value in entries}

    def claim(self, pod: Json, volume: Json) -> Json:
        """The metadata of a volume's claim. Empty if the claim is missing."""
        path = f"{pod['metadata']['namespace']}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}"
        return dict(self.plane.call("GET", path).get("metadata", {}))

    def volume(self, pod: Json, name: str) -> Path:
        [volume] = [volume for volume in pod["spec"]["volumes"] if volume["name"] == name]
        if "persistentVolumeClaim" in volume:
            folder = self.plane.folder / f"volume-{self.claim(pod, volume)['uid']}"
            (folder / "lost+found").mkdir(parents=True, exist_ok=True)
            os.chown(folder, 0, pod["spec"]["securityContext"]["fsGroup"])
            folder.chmod(0o2775)
            return folder
        if "emptyDir" in volume:
            folder = self.folder()
            folder.chmod(0o777)
            return folder
        folder, kind = self.folder(), "secret" if "secret" in volume else "configMap"
        for file, text in self.data(pod, f"{kind.lower()}s", volume[kind]).items():
            (folder / file).write_text(text)
        return folder

    def folder(self) -> Path:
        folder = Path(tempfile.mkdtemp(dir=self.plane.folder))
        folder.chmod(0o755)
        return folder


def expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: env.get(found[1], found[0]), text)
