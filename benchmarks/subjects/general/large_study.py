"""CPU time of a study of 1,000 cases with 20 demands each, as a ratio to the previous release.

Ten laboratories share two repeaters, and the study varies the rate of one demand. Its cases are
standing reservations, which are solved quickly, so that the study's own work weighs most.

Each checkout runs the commands `study run`, `study show` and `study export` in its own `.venv`. The
times include the start of Python, with cached bytecode, and the workers.
Each is the least of the repeats, in which the checkouts take turns.

## Running it

`CHECKOUT` names a checkout of the previous release; by default this one is compared with itself.
`--quick` runs 20 cases.
"""

import itertools
import json
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from benchmarks.support.driver import ROOT
from benchmarks.support.formatting import number, table

DEMANDS = 20
COMMANDS = {"run": ["-j", "1"], "show": [], "export": ["-o", "cases.csv"]}


def report(*, quick: bool, repeats: int) -> str:
    """Return one row for each command, and their sum."""
    other = Path(os.environ.get("CHECKOUT", ROOT)).resolve()
    study = _study(cases=20 if quick else 1_000)
    for checkout in (ROOT, other):
        _cpu_seconds(checkout, _study(cases=2))  # Writes the bytecode.

    ours = []
    theirs = []
    for _ in range(max(repeats, 1)):
        ours.append(_cpu_seconds(ROOT, study))
        theirs.append(_cpu_seconds(other, study))

    rows = []
    for name in (*COMMANDS, "all three"):
        here = min(times[name] for times in ours)
        there = min(times[name] for times in theirs)
        rows.append([name, number(here), number(there), number(here / there)])

    version = _planner(other, "--version", folder=other).strip().removeprefix("planner ")
    finding = f"The three commands take {rows[-1][-1]} times the CPU time of release {version}."
    return f"{finding}\n\n{table(['command', 'CPU s', f'{version}, CPU s', 'ratio'], rows)}"


def _study(cases: int) -> dict[str, Any]:
    laboratories = [f"lab{index}" for index in range(10)]
    ends = [("west", "east")]
    ends += zip(laboratories, itertools.cycle(["west", "east"]))
    links = [{"a": a, "b": b, "fidelity": 0.97, "rate": "500 Hz"} for a, b in ends]
    pairs = itertools.islice(itertools.combinations(laboratories, 2), DEMANDS)
    demands = [{"from": a, "to": b, "min_fidelity": 0.8, "rate": "2 Hz"} for a, b in pairs]

    instance = {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "mode": "reservations",
        "topology": {"communication_qubits": 40, "links": links},
        "hardware": {"communication_time": "100 s", "storage_time": "100 s"},
        "workload": {"demands": demands},
    }
    rates = {"from": "1.01 Hz", "to": f"{1 + cases / 100} Hz", "step": "0.01 Hz"}
    return {"study": 1, "instance": instance, "axes": {"workload.demands[0].rate": rates}}


def _cpu_seconds(checkout: Path, study: dict[str, Any]) -> dict[str, float]:
    """Return the CPU time of each command on a new store, and their sum."""
    seconds = {}
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "study.json").write_text(json.dumps(study))
        for command, options in COMMANDS.items():
            before = _children_seconds()
            _planner(checkout, "study", command, "study.json", *options, folder=Path(folder))
            seconds[command] = _children_seconds() - before
    return seconds | {"all three": sum(seconds.values())}


def _children_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def _planner(checkout: Path, *arguments: str, folder: Path) -> str:
    command = [str(checkout / ".venv/bin/planner"), *arguments]
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}
    return subprocess.check_output(
        command, cwd=folder, env=environment, stderr=subprocess.DEVNULL, text=True
    )
