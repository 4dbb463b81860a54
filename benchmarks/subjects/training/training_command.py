"""The time of whole `planner train` commands, start-up included.

Each run is a new process with cached bytecode. The commands take turns, and times are medians.
The earlier version is commit 554af48, taken from the git history. "Step" is the predicted time of
the recommended plan under each version's own cost model and memory limits. "Plan" is the time until
the plan is printed; its ratio is to the whole time of the other command.
"""

import json
import os
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.support.driver import ROOT, table

EARLIER = "554af48"
SMALL = "llama-3-8b --gpus H100:8 --batch 128 --sequence 8192"
MIXED = "llama-3-70b --gpus H100:64,A100-80G:32 --batch 1024 --sequence 8192"
SMALL_TENFOLD = "llama-3-8b --gpus H100:80 --batch 1280 --sequence 8192"
MIXED_TENFOLD = "llama-3-70b --gpus H100:640,A100-80G:320 --batch 10240 --sequence 8192"
LARGE = "deepseek-v3 --gpus H100:2048 --batch 15360 --sequence 4096"
REMEDIES = "llama-3.3-70b --gpus H100:8 --batch 32 --sequence 4096"
SIZING = (
    "llama-3-8b --gpus H100:8..256 --batch 512 --sequence 8192 --tokens 2T --price H100=2.5 "
    '--deadline "30 d"'
)
INFEASIBLE = 3
"""The exit code of an answer with remedies."""


class Command(NamedTuple):
    """The arguments of `planner train`, and the version that runs them."""

    arguments: str
    is_earlier: bool = False


class Timing(NamedTuple):
    """The seconds of a command, and those of a step of its plan as text."""

    plan: float
    wall: float
    cpu: float
    step: str


COMMANDS = {
    "8 GPUs, earlier": Command(SMALL, is_earlier=True),
    "8 GPUs": Command(SMALL),
    "96 GPUs, earlier": Command(MIXED, is_earlier=True),
    "96 GPUs": Command(MIXED),
    "2,048 GPUs, earlier": Command(LARGE, is_earlier=True),
    "2,048 GPUs": Command(LARGE),
    "80 GPUs": Command(SMALL_TENFOLD),
    "960 GPUs": Command(MIXED_TENFOLD),
    "remedies": Command(REMEDIES),
    "sizing": Command(SIZING),
}
RATIOS = (
    ("8 GPUs", "8 GPUs, earlier", "at most 1"),
    ("96 GPUs", "96 GPUs, earlier", "at most 1"),
    ("2,048 GPUs", "2,048 GPUs, earlier", "plan: at most 0.6"),
    ("80 GPUs", "8 GPUs", ""),
    ("960 GPUs", "96 GPUs", ""),
    ("remedies", "8 GPUs", "at most 3"),
)
"""Numerator, denominator and target."""


def _run(command: Command, earlier: Path) -> Timing:
    environment = os.environ | {"PYTHONPATH": str(earlier if command.is_earlier else ROOT)}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    words = [sys.executable, "-m", "planner", "train", *shlex.split(command.arguments)]
    with tempfile.TemporaryDirectory() as folder:
        before, start = os.times(), time.perf_counter()
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(words, cwd=folder, env=environment, **pipes) as done:
            done.stdout.readline()
            plan = time.perf_counter() - start
            _, errors = done.communicate()
        wall, after = time.perf_counter() - start, os.times()
        if done.returncode != (INFEASIBLE if command.arguments == REMEDIES else 0):
            raise RuntimeError(f"{shlex.join(words)}: {errors.decode()}")
        saved = next(Path(folder).glob("*.result.json"), None)
        objective = saved and json.loads(saved.read_bytes()).get("objective")
    user = after.children_user - before.children_user
    system = after.children_system - before.children_system
    step = objective and objective["value"]
    return Timing(plan, wall, user + system, f"{step:.3f}" if step else "")


def report(*, quick: bool, repeats: int) -> str:
    """Return the ratios, and the time of each command."""
    runs: dict[str, list[Timing]] = {name: [] for name in COMMANDS}
    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", EARLIER], cwd=ROOT)
        subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
        for is_earlier in (True, False):  # Writes the bytecode.
            _run(Command(SMALL, is_earlier), Path(folder))
        for turn in range(1 if quick else max(repeats, 1)):
            for name, command in COMMANDS.items():
                # The two longest commands run once.
                if turn == 0 or command.arguments not in (MIXED_TENFOLD, SIZING):
                    runs[name].append(_run(command, Path(folder)))
    plan = {name: statistics.median(x.plan for x in each) for name, each in runs.items()}
    wall = {name: statistics.median(x.wall for x in each) for name, each in runs.items()}
    cpu = {name: statistics.median(x.cpu for x in each) for name, each in runs.items()}
    ratios = [
        (
            f"{a} / {b}",
            f"{plan[a] / wall[b]:.2f}",
            f"{wall[a] / wall[b]:.2f}",
            f"{cpu[a] / cpu[b]:.2f}",
            target,
        )
        for a, b, target in RATIOS
    ]
    times = [
        (name, f"`{x.arguments}`", runs[name][0].step, f"{wall[name]:.2f}", f"{cpu[name]:.2f}")
        for name, x in COMMANDS.items()
    ]
    columns = "case", "arguments", "step s", "wall s", "CPU s"
    head = "ratio", "plan", "wall", "CPU", "target"
    return f"{table(head, ratios)}\n\n{table(columns, times)}"
