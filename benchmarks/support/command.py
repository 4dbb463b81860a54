"""Runs `planner solve` in a new process, and samples its memory."""

import contextlib
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import psutil

import planner as pl


def solve_by_command(data: dict[str, Any], method: str) -> tuple[pl.Result, int]:
    """Return the result, and the peak resident bytes of the command and its workers."""
    with tempfile.TemporaryDirectory() as folder:
        source, target = Path(folder, "instance.json"), Path(folder, "result.json")
        source.write_text(json.dumps(data))
        command = [
            sys.executable,
            "-m",
            "planner",
            "solve",
            source,
            "--method",
            method,
            "-o",
            target,
        ]
        peak = 0
        with psutil.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            while process.poll() is None:
                with contextlib.suppress(psutil.NoSuchProcess):
                    family = (process, *process.children(recursive=True))
                    peak = max(peak, sum(each.memory_info().rss for each in family))
                time.sleep(0.05)
        return pl.Result.load(target), peak
