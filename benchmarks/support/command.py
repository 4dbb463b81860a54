"""Runs `planner` in a new process, times its output, and samples its memory and CPU time."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Any, NamedTuple

import psutil

import planner as pl
from benchmarks.support.driver import ROOT

SAMPLE_SECONDS = 0.05


class Line(NamedTuple):
    """A line of output, and the seconds from the start of the command until it arrived."""

    seconds: float
    text: str


class Process(NamedTuple):
    """A command that has ended. CPU time and resident memory include its workers."""

    exit_code: int
    stdout: list[Line]
    stderr: list[Line]
    wall_seconds: float
    cpu_seconds: float
    peak_bytes: int

    def error(self) -> RuntimeError:
        """Return an exception with what the command wrote to stderr."""
        return RuntimeError("".join(line.text for line in self.stderr))


class Finished(NamedTuple):
    """The result that a command has saved, and the measurements of its `Process`."""

    result: pl.Result
    stdout: list[Line]
    stderr: list[Line]
    wall_seconds: float
    cpu_seconds: float
    peak_bytes: int


def solve_by_command(data: dict[str, Any], method: str) -> tuple[pl.Result, int]:
    """Return the result, and the peak resident bytes of the command and its workers."""
    finished = run_command(["solve", "--method", method], data)
    return finished.result, finished.peak_bytes


def run_command(
    arguments: Sequence[str], data: dict[str, Any] | None = None, checkout: Path = ROOT
) -> Finished:
    """Run a subcommand that saves a result, on the instance `data` if it takes a file."""
    with tempfile.TemporaryDirectory() as folder:
        target = Path(folder, "result.json")
        arguments = [*arguments, "-o", target.name]
        if data is not None:
            Path(folder, "instance.json").write_text(json.dumps(data))
            arguments.append("instance.json")

        ran = run_in(Path(folder), arguments, checkout)
        if not target.exists():
            raise ran.error()
        result = pl.Result.load(target)
    return Finished(
        result, ran.stdout, ran.stderr, ran.wall_seconds, ran.cpu_seconds, ran.peak_bytes
    )


def run_in(folder: Path, arguments: Sequence[str], checkout: Path = ROOT) -> Process:
    """Run any subcommand in a folder."""
    environment = os.environ | {"PYTHONPATH": str(checkout)}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    command = [sys.executable, "-m", "planner", *arguments]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}

    start = time.perf_counter()
    with (
        ThreadPoolExecutor(2) as readers,
        psutil.Popen(command, cwd=folder, env=environment, text=True, **pipes) as process,
    ):
        reads = [readers.submit(_timed, x, start) for x in (process.stdout, process.stderr)]
        cpu_seconds, peak_bytes = _sample(process)
        wall_seconds = time.perf_counter() - start
        stdout, stderr = (each.result() for each in reads)
    return Process(process.returncode, stdout, stderr, wall_seconds, cpu_seconds, peak_bytes)


def _timed(stream: IO[str], start: float) -> list[Line]:
    return [Line(time.perf_counter() - start, text) for text in stream]


def _sample(process: psutil.Popen) -> tuple[float, int]:
    """Wait for a process; return the CPU seconds and peak bytes of it and its descendants."""
    seconds_by_pid = {}
    peak_bytes = 0
    while process.poll() is None:
        with contextlib.suppress(psutil.NoSuchProcess):
            family = (process, *process.children(recursive=True))
            peak_bytes = max(peak_bytes, sum(each.memory_info().rss for each in family))
            for each in family:
                times = each.cpu_times()
                seconds_by_pid[each.pid] = times.user + times.system
        time.sleep(SAMPLE_SECONDS)
    return sum(seconds_by_pid.values()), peak_bytes
