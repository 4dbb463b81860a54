"""How often a timetable only ties with earliest deadline first, on random metropolitan networks.

Each network has six laboratories on a line or a ring of three to five repeaters; in a mesh, each
laboratory has a second repeater. Links are 4 to 14 km long, with the hardware of the template.
Seven demands ask for 2 to 12 ebit/s each, at a fidelity of 0.7 to 0.8. No seed is left out.

The baseline is the one in the headline: the best feasible timetable of our reimplementation of
earliest deadline first, over several protocols, admission orders and periods, common ones included.
It has one or two protocols for each demand. Solves use the default effort, and values are in
ebit/s.
"""

import random
from collections import Counter, defaultdict

import planner as pl
from benchmarks.support.driver import table
from benchmarks.support.metro import SHAPES, metro_network

NETWORKS_PER_SHAPE = 6
VERDICTS = ("win", "tie", "loss", "not compared")


def report(*, quick: bool, repeats: int) -> str:
    """Return the wins, ties and losses of each shape, and the values of each network."""
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    rows = []
    for seed in range(1 if quick else NETWORKS_PER_SHAPE * len(SHAPES)):
        shape = SHAPES[seed // NETWORKS_PER_SHAPE]
        result = pl.solve(metro_network(random.Random(seed), shape, demands=7))
        baseline = result.performance and result.performance.baseline
        if baseline is None:
            verdict = "not compared"
        elif baseline.is_tie:
            verdict = "tie"
        else:
            verdict = "win" if baseline.planned > baseline.value else "loss"
        counts[shape][verdict] += 1
        admitted = str(result.metrics["admitted"])
        theirs = "" if baseline is None else f"{baseline.value:g}"
        rows.append([str(seed), shape, admitted, f"{result.value:g}", theirs, verdict])
    counts["all"] = sum(counts.values(), Counter())
    totals = ([shape, *(str(own[each]) for each in VERDICTS)] for shape, own in counts.items())
    columns = ["seed", "shape", "demands admitted", "topoplan", "baseline", "outcome"]
    return f"{table(['shape', *VERDICTS], totals)}\n\n{table(columns, rows)}"
