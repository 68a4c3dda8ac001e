"""Draws mutations of cargo-mutants, and builds all of them into one copy of the source.

cargo-mutants would build the simulator once for each mutation. Here a mutated function gets a second body, which the
variable MUTATION selects at run time. The price: constants and functions that return `impl Trait` may not compile in
that form. They are left out, like the mutations that never compile.
"""

import json
import random
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
FOLDER = ROOT / "target/mutations"
COPY = FOLDER / "source"
PACKAGES = [f"--package=holdfast-{name}" for name in ("core", "storage", "member")]
TEST_AIDS = re.compile(r"/disk/(conformance|skipped|memory)\.rs")

SWITCH = """
#[doc(hidden)]
#[inline]
pub fn is_mutated(number: usize) -> bool {
    static ANSWERS: [std::sync::OnceLock<bool>; 4096] = [const { std::sync::OnceLock::new() }; 4096];
    *ANSWERS[number].get_or_init(|| {
        if let Ok(folder) = std::env::var("MUTATIONS_REACHED") {
            drop(std::fs::write(format!("{folder}/{number}"), ""));
        }
        std::env::var("MUTATION") == Ok(number.to_string())
    })
}
"""


@dataclass(frozen=True)
class Mutation:
    number: int
    name: str
    file: str
    # The lines of the function's braces, counted from 0, and the mutated text between these lines.
    opening: int
    closing: int
    body: str


def draw(seed: int, count: int, named: list[str]) -> list[Mutation]:
    """Returns the named mutations and `count` random ones, and leaves them in the copy."""
    listed = json.loads(subprocess.check_output(["cargo", "mutants", "--list", "--json", *PACKAGES], cwd=ROOT))
    listed = [one for one in listed if one["function"] and not TEST_AIDS.search(one["file"])]
    listed.sort(key=lambda one: one["name"])
    if unknown := set(named) - {one["name"] for one in listed}:
        sys.exit(f"cargo mutants --list does not show these mutations: {sorted(unknown)}")
    random.Random(seed).shuffle(listed)
    listed.sort(key=lambda one: one["name"] not in named)
    mutations = [read(number, one) for number, one in enumerate(listed[: len(named) + count * 3 // 2])]
    while broken := set(not_compiling(write_copy(mutations))):
        print(f"{len(broken)} mutations do not compile", file=sys.stderr)
        mutations = [one for one in mutations if one not in broken]
    drawn = [one for one in mutations if one.name not in named]
    if len(drawn) < count:
        sys.exit(f"only {len(drawn)} mutations compile: take another seed")
    mutations = [one for one in mutations if one not in drawn[count:]]
    write_copy(mutations)
    return mutations


def read(number: int, listed: dict[str, Any]) -> Mutation:
    """Relies on rustfmt: the brace of a body ends its line."""
    lines = (ROOT / listed["file"]).read_text().split("\n")
    first, closing = (listed["function"]["span"][side]["line"] - 1 for side in ("start", "end"))
    opening = next(at for at in range(first, closing) if lines[at].endswith("{") and "//" not in lines[at])
    start, end = listed["span"]["start"], listed["span"]["end"]
    before = [*lines[opening + 1 : start["line"] - 1], lines[start["line"] - 1][: start["column"] - 1]]
    after = [lines[end["line"] - 1][end["column"] - 1 :], *lines[end["line"] : closing]]
    body = "\n".join(before) + listed["replacement"] + "\n".join(after)
    return Mutation(number, listed["name"], listed["file"], opening, closing, body)


def write_copy(mutations: list[Mutation]) -> dict[tuple[str, int], list[Mutation]]:
    """Returns the mutations that an error in each line of the copy can come from."""
    suspects: dict[tuple[str, int], list[Mutation]] = {}
    names = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard"], cwd=ROOT, text=True)
    for copied in [file for top in COPY.glob("*") if top.name != "target" for file in top.rglob("*.rs")]:
        if not (ROOT / copied.relative_to(COPY)).exists():
            copied.unlink()
    for name in names.splitlines():
        if not (ROOT / name).is_file():
            continue
        content = (ROOT / name).read_bytes()
        if own := [one for one in mutations if one.file == name]:
            lines = list(with_second_bodies(content.decode(), own))
            suspects |= {(name, at): causes for at, (_, causes) in enumerate(lines, 1)}
            content = "\n".join(line for line, _ in lines).encode()
        if name == "core/src/lib.rs":
            content += SWITCH.encode()
        # cargo builds a file again when its time has changed.
        if not (COPY / name).exists() or (COPY / name).read_bytes() != content:
            (COPY / name).parent.mkdir(parents=True, exist_ok=True)
            (COPY / name).write_bytes(content)
            shutil.copymode(ROOT / name, COPY / name)
    return suspects


def with_second_bodies(text: str, mutations: list[Mutation]) -> Iterator[tuple[str, list[Mutation]]]:
    for at, line in enumerate(text.split("\n")):
        yield line, [one for one in mutations if one.opening <= at <= one.closing]
        for one in mutations:
            if one.opening == at:
                core = "crate" if one.file.startswith("core/") else "holdfast_core"
                added = f"if {core}::is_mutated({one.number}) {{ return {{\n{one.body}\n}}; }}"
                yield from ((new, [one]) for new in added.split("\n"))


def not_compiling(suspects: dict[tuple[str, int], list[Mutation]]) -> Iterator[Mutation]:
    for error in errors(cargo("check", *PACKAGES)):
        spans = sorted(error["spans"], key=lambda span: not span["is_primary"])
        places = [(span["file_name"], span["line_start"]) for span in map(call_site, spans)]
        causes = next(filter(None, map(suspects.get, places)), None)
        if not causes:
            sys.exit(f"no mutation explains this error:\n{error['rendered']}")
        yield from causes


def call_site(span: dict[str, Any]) -> dict[str, Any]:
    return call_site(span["expansion"]["span"]) if span["expansion"] else span


def cargo(*args: str) -> list[dict[str, Any]]:
    command = ["cargo", *args, "--message-format=json", f"--target-dir={COPY / 'target'}"]
    ended = subprocess.run(command, cwd=COPY, capture_output=True, text=True)
    messages = [json.loads(line) for line in ended.stdout.splitlines()]
    if ended.returncode and not errors(messages):
        sys.exit(ended.stderr)
    return messages


def errors(messages: list[dict[str, Any]]) -> list[dict[str, Any]]:
    said = [one["message"] for one in messages if one["reason"] == "compiler-message"]
    return [one for one in said if one["level"] == "error" and one["spans"]]
