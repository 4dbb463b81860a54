"""Quantum timetables against earliest deadline first, on random metropolitan networks.

Each network has six laboratories on a line or a ring of three to five repeaters; in a mesh, each
laboratory has a second repeater.
Links are 4 to 14 km long, with [assumed hardware](../support/metro.py).
Seven demands ask for 2 to 12 ebit/s each, at a fidelity of 0.7 to 0.8. No seed is left out.

The baseline is the one in our answers: the best feasible timetable of our reimplementation of
earliest deadline first, over several protocols, admission orders and periods, common ones included.
It has one or two protocols for each demand. Solves use the default effort.
"""

import random

import planner as pl
from benchmarks.support.driver import tally
from benchmarks.support.formatting import table
from benchmarks.support.metro import SHAPES, metro_network

NETWORKS_PER_SHAPE = 6


def report(*, quick: bool, repeats: int) -> str:
    """Return the wins, ties and losses, and the values of each network."""
    outcomes = []
    rows = []
    for seed in range(1 if quick else NETWORKS_PER_SHAPE * len(SHAPES)):
        shape = SHAPES[seed // NETWORKS_PER_SHAPE]
        result = pl.solve(metro_network(random.Random(seed), shape, demands=7))
        baseline = result.performance and result.performance.baseline
        if baseline is None:
            verdict = ""
        elif baseline.is_tie:
            verdict = "tie"
        else:
            verdict = "better" if baseline.planned > baseline.value else "worse"
        outcomes.append(verdict)
        admitted = str(result.metrics["admitted"])
        theirs = "" if baseline is None else f"{baseline.value:g}"
        rows.append([str(seed), shape, admitted, f"{result.value:g}", theirs, verdict])

    finding = (
        f"Against our implementation of earliest deadline first, the timetables for {len(rows)} "
        f"networks have {tally(outcomes)}."
    )
    columns = "seed", "shape", "demands admitted", "topoplan, ebit/s", "baseline, ebit/s", "outcome"
    return f"{finding}\n\n{table(columns, rows)}"
