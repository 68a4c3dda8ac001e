#!/usr/bin/env python3
"""Draws mutations from the crates core, storage and member, and shows which test catches each.

Every test and seed first runs without a mutation, and notes the mutated functions that it calls. A mutation then meets
only those tests, the quickest first. A test that takes five times as long as before counts as failed.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import accumulate
from pathlib import Path

from source import COPY, Mutation, cargo, draw, errors

PROGRAMS = COPY / "target/debug"
SEEDS = {"holdfast-sim": 30, "holdfast-madsim": 6}
# These test programs read the source, or run the seeds again.
LEFT_OUT = {"tidy", "bugs", "seeds", "madsim"}
# Of the other crates' tests, a mutation meets the quickest ones within this time.
OTHER_SECONDS_MAX = 60
# A mutation may allocate without end.
MEMORY_BYTES_MAX = 8 << 30


@dataclass
class Test:
    name: str
    command: list[str]
    # The folder of its crate. A seed has that of the workspace.
    folder: Path
    seconds: float = 120
    reached: set[int] = field(default_factory=set)

    def passes(self, **variables: str) -> bool:
        programs = {f"CARGO_BIN_EXE_{path.name}": str(path) for path in PROGRAMS.glob("holdfast*")}
        process = subprocess.Popen(
            ["prlimit", f"--data={MEMORY_BYTES_MAX}", *self.command],
            cwd=self.folder,
            env=os.environ | programs | variables | {"CARGO_MANIFEST_DIR": str(self.folder)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(5 * self.seconds + 15)
        # A test that has failed may leave members behind.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        return process.wait() == 0

    def measure(self) -> None:
        with tempfile.TemporaryDirectory() as notes:
            began = time.monotonic()
            if self.passes(MUTATIONS_REACHED=notes):
                self.seconds, self.reached = time.monotonic() - began, set(map(int, os.listdir(notes)))
            else:
                print(f"left out, because it fails without a mutation: {self.name}", file=sys.stderr)

    def catches(self, mutation: Mutation) -> bool:
        """A test can fail by chance on a busy machine, so it must fail twice."""
        return not any(self.passes(MUTATION=str(mutation.number)) for _ in range(2))


def build_tests() -> Iterator[Test]:
    messages = cargo("test", "--workspace", "--no-run")
    for error in errors(messages):
        sys.exit(error["rendered"])
    for built in messages:
        if built.get("executable") and built["profile"]["test"] and built["target"]["name"] not in LEFT_OUT:
            program, folder = built["executable"], Path(built["manifest_path"]).parent
            for line in subprocess.check_output([program, "--list", "--format=terse"], text=True).splitlines():
                name = line.removesuffix(": test")
                yield Test(f"{built['target']['name']} {name}", [program, "--exact", name], folder)
    for world, count in SEEDS.items():
        for seed in range(count):
            yield Test(f"{world} seed {seed}", [str(PROGRAMS / world), "run", f"--seeds={seed}..{seed + 1}"], COPY)


def verdict_on(mutation: Mutation, tests: list[Test]) -> str:
    reaching = sorted((test for test in tests if mutation.number in test.reached), key=lambda test: test.seconds)
    near = (COPY, COPY / mutation.file.split("/src/")[0])
    own = [test for test in reaching if test.folder in near]
    others = [test for test in reaching if test.folder not in near]
    affordable = sum(total <= OTHER_SECONDS_MAX for total in accumulate(test.seconds for test in others))
    catcher = next((test for test in own + others[:affordable] if test.catches(mutation)), None)
    if catcher:
        verdict, detail = "caught" if catcher in own else "caught by another crate", catcher.name
    else:
        verdict, detail = "survived", f"{len(own) + affordable} of {len(reaching)} tests that call it have run"
    print(f"{verdict}\t{mutation.number}\t{mutation.name}\t{detail}\n", end="", flush=True)
    return verdict


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--count", type=int, choices=range(2001), metavar="0..2000", required=True)
    parser.add_argument("also", nargs="*", help="further mutations, named as by cargo mutants --list")
    arguments = parser.parse_args()
    os.environ["HOLDFAST_LONG_TESTS"] = "1"
    mutations = draw(arguments.seed, arguments.count, arguments.also)
    tests = list(build_tests())
    # Many tests wait for processes and clocks.
    with ThreadPoolExecutor(1 + (os.cpu_count() or 1)) as pool:
        list(pool.map(Test.measure, tests))
        verdicts = Counter(pool.map(lambda mutation: verdict_on(mutation, tests), mutations))
    print(", ".join(f"{verdict}: {count}" for verdict, count in sorted(verdicts.items())) or "skipped: no mutation")


if __name__ == "__main__":
    main()
