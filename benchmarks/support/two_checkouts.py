"""CPU time of `solve` and of a study of 1,000 flow cases, as ratios to another checkout.

Usage: python -m benchmarks.support.two_checkouts OTHER [REPEATS].
Each checkout runs in its own `.venv`.
"""

import subprocess
import sys
from pathlib import Path

_START = """
import os, time, planner as pl
from planner.solvers.warm import dismiss_all

def cpu():
    dismiss_all()  # The time of a worker is known once it has ended.
    return sum(os.times()[2:4]) + time.process_time()
"""
_SOLVE = """
names = ["flow_splitting", "hierarchical_sharding", "gossip_rates"]
texts = [each.template() for each in pl.problems() if each.name in names]
for text in texts:
    pl.solve(text)
begun = cpu()
for text in texts * 10:
    pl.solve(text)
"""
_STUDY = """
begun = cpu()
str(pl.study({instance}, axes={axes}).run(1))
"""
WORK = {
    "pl.solve, three templates": _SOLVE,
    "1,000 cases of two flows, printed": _STUDY.format(
        instance="'instances/flow_splitting/two_flows_three_spines.yaml'",
        axes={"workload.flows[0].size": {"from": 1, "to": 1000}},
    ),
    "1,000 cases of the flow template, printed": _STUDY.format(
        instance="next(x.template() for x in pl.problems() if x.name == 'flow_splitting')",
        axes={"workload.collective.size": {"from": "1001 MB", "to": "2000 MB", "step": "1 MB"}},
    ),
}


def cpu_seconds(checkout: Path, work: str) -> float:
    """Return the CPU time of some work in a new process, its workers included."""
    command = [checkout / ".venv/bin/python", "-c", f"{_START}{work}print(cpu() - begun)"]
    return float(subprocess.run(command, cwd=checkout, check=True, capture_output=True).stdout)


def main(other: str, repeats: str = "3") -> None:
    """Print the least time of each kind of work in both checkouts, which take turns."""
    checkouts = Path(__file__).parents[2], Path(other).absolute()
    for name, work in WORK.items():
        runs = [[cpu_seconds(each, work) for each in checkouts] for _ in range(int(repeats))]
        here, there = map(min, zip(*runs, strict=True))
        print(f"{name}: {here:.2f} against {there:.2f} CPU s, ratio {here / there:.2f}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
