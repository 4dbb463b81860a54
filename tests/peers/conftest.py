"""Exported files run by the programs they are written for.

A test is skipped where its program is missing. `tests/peers/run` installs the programs.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import planner as pl

WORKERS = Path(__file__).parent / "workers"


@pytest.fixture
def sharding(tmp_path):
    """Return a function that exports the plan of a method, and returns the path.

    Levels are (fanout, rate), innermost first; `widths` the bytes of a parameter and a gradient.
    """

    def export(format, method, levels, *, widths=(4, 4), options=None, **blocks):
        rows = [
            {"name": f"level{place}", "fanout": fanout, "unit_bandwidth": rate}
            for place, (fanout, rate) in enumerate(levels)
        ]
        model = {"parameters": 1e9, "unit_parameters": 0}
        instance = {
            "problem": "hierarchical_sharding",
            "schema_version": 1,
            "name": method,
            "topology": {"kind": "hierarchy", "levels": rows},
            "model": model | {"parameter_bytes": widths[0], "gradient_bytes": widths[1]},
            "training": {"microbatches": 2},
        }
        path = tmp_path / f"{method}_{widths[0]}_{widths[1]}"
        pl.export(pl.solve(instance | blocks, method), format, path, options=options)
        return path

    return export


@pytest.fixture(scope="session")
def run_worker():
    """Return a function that runs a worker on files, on the CPU and the loopback device."""

    def run(worker, *paths):
        done = subprocess.run(
            [sys.executable, str(WORKERS / worker), *map(str, paths)],
            env=os.environ | {"DS_ACCELERATOR": "cpu", "GLOO_SOCKET_IFNAME": "lo"},
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


@pytest.fixture
def record_figures(record_property):
    """Return a function that hands measured values to the benchmark `carried_out`."""
    return lambda **figures: record_property("figures", json.dumps(figures))
