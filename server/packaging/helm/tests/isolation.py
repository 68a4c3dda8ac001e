"""Keeps a kubelet away from the machine: it gets its own network, processes, mounts and control groups."""

import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

from tools import NODE, NODE_ADDRESS, run

CGROUPS = Path("/sys/fs/cgroup")
# The kubelet changes these settings, which no namespace covers.
KERNEL_SETTINGS = ["vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops"]
KERNEL_SETTINGS += ["kernel/keys/root_maxkeys", "kernel/keys/root_maxbytes"]


def hierarchies() -> dict[str, tuple[Path, str]]:
    """The mount point and this process's group, by the controllers of each hierarchy of version 1."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return {names: (CGROUPS / names.removeprefix("name="), group) for _, names, group in lines if names}


def repeat_isolated(folder: Path) -> int:
    """Runs this program again in new namespaces. All their processes end with it."""
    groups = [Path(f"{mount}{group}/{folder.name}") for mount, group in hierarchies().values()]

    def join() -> None:
        for group in groups:
            group.mkdir()
            for limit in filter(Path.exists, (group / "cpuset.cpus", group / "cpuset.mems")):
                limit.write_text((group.parent / limit.name).read_text())
            (group / "cgroup.procs").write_text("0")

    unshare = ["unshare", "--net", "--mount-proc", "--pid", "--cgroup", "--uts", "--ipc", "--kill-child"]
    env = {"HOLDFAST_ISOLATED": str(folder), "PATH": os.environ["PATH"], "HOME": str(folder)}
    # The shell is the first process, and collects the ended processes of containers.
    program = ["sh", "-c", '"$@"; exit', "sh", sys.executable, "-B", "-u", *sys.argv]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        return subprocess.call([*unshare, *program], env=env, preexec_fn=join)
    finally:
        for group in filter(Path.exists, groups):
            remove(group)


def remove(group: Path) -> None:
    """Removes a control group and those below it, when their processes have ended."""
    for path, _, _ in os.walk(group, topdown=False):
        while Path(path, "cgroup.procs").read_text():
            time.sleep(0.1)
        os.rmdir(path)


def furnish(folder: Path) -> None:
    """Makes a node of the new namespaces. What it writes below /etc and /var lands in `folder`."""
    assert os.getppid() == 1 and not run("ip", "route"), "this process is not isolated"
    os.umask(0o022)
    socket.sethostname(NODE)
    for name in "lib", "logs", "cache", "etc", "overlay", "kernel":
        (folder / name).mkdir()
    for name, place in ("lib", "/var/lib"), ("logs", "/var/log"), ("cache", "/var/cache"):
        run("mount", "--bind", folder / name, place)
    run("mount", "-toverlay", f"-olowerdir=/etc,upperdir={folder}/etc,workdir={folder}/overlay", "none", "/etc")
    Path("/etc/kubernetes").mkdir(exist_ok=True)
    run("mount", "-tsysfs", "-oro", "none", "/sys")
    for place in "/run", "/dev/shm", "/etc/kubernetes", str(CGROUPS):
        run("mount", "-ttmpfs", "none", place)
    mount_cgroups()
    for part in "vm", "kernel", "fs":
        run("mount", "--bind", "-oro", f"/proc/sys/{part}", f"/proc/sys/{part}")
    for setting in (Path("/proc/sys", name) for name in KERNEL_SETTINGS):
        (folder / "kernel" / setting.name).write_text(setting.read_text())
        run("mount", "--bind", folder / "kernel" / setting.name, setting)
    run("mount", "--make-rshared", "/")
    names = {"hosts": f"127.0.0.1 localhost\n{NODE_ADDRESS} {NODE}\n", "resolv.conf": f"nameserver {NODE_ADDRESS}\n"}
    for name, text in names.items():
        Path("/etc", name).unlink(missing_ok=True)
        Path("/etc", name).write_text(text)
    # The bridge would otherwise take the address of a pod, and change it when that pod ends.
    network = f"""link set lo up
        link add pods address 02:00:00:00:00:01 up type bridge
        address add {NODE_ADDRESS}/16 dev pods
        route add default dev pods
    """
    run("ip", "-batch", "-", stdin=network)


def mount_cgroups() -> None:
    for names, (mount, _) in hierarchies().items():
        mount.mkdir(exist_ok=True)
        run("mount", "-tcgroup", f"-o{names.replace('name=', 'none,name=')}", "none", mount)
