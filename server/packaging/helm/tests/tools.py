"""Runs programs, and waits for conditions."""

import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[3]
CHART = HERE.parent / "holdfast"
ALL_OPTIONS = f"--values={HERE / 'all-options.yaml'}"
VERSION = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.M)[0]
NODE, NODE_ADDRESS = "node", "10.244.0.1"

# Ends a test that hangs. It says nothing about speed.
PATIENCE_SECONDS = 300

Json = dict[str, Any]


def run(*command: str | Path, stdin: str = "", refusal: str = "") -> str:
    """The output of a command. With `refusal`, the command must fail with that text."""
    ended = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=3 * PATIENCE_SECONDS)
    is_expected = (ended.returncode != 0) == bool(refusal) and refusal in ended.stderr
    assert is_expected, (
        f"{command} ends with {ended.returncode}, expected: {refusal or 0}\n{ended.stdout[-999:]}{ended.stderr}"
    )
    return ended.stdout


def until(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        assert time.monotonic() < end, f"it does not happen that {what}"
        time.sleep(0.7)


def persist(*command: str | Path) -> str:
    """Repeats a command until it succeeds, as an operator does who is told to wait."""
    end = time.monotonic() + PATIENCE_SECONDS
    while (ended := subprocess.run(command, capture_output=True, text=True, input="")).returncode:
        assert time.monotonic() < end, f"{command}: {ended.stderr}"
        time.sleep(2)
    return ended.stdout


def render(*flags: str, refusal: str = "") -> str:
    return run("helm", "template", "kv", CHART, "--kube-version=1.30.0", *flags, refusal=refusal)


def certificate(folder: Path, name: str, hosts: str = "") -> None:
    """Writes NAME.crt and NAME.key. Without `hosts` it is an authority, and otherwise `ca` signs it."""
    flags = ["-subj", f"/CN={name}", "-keyout", f"{folder}/{name}.key", "-out", f"{folder}/{name}.crt"]
    if hosts:
        flags += ["-CA", f"{folder}/ca.crt", "-CAkey", f"{folder}/ca.key", "-addext", f"subjectAltName={hosts}"]
        flags += ["-addext", "basicConstraints=CA:FALSE", "-addext", "extendedKeyUsage=serverAuth,clientAuth"]
    else:
        flags += ["-addext", "keyUsage=keyCertSign"]
    run("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", *flags)
