"""A solve with the field `constraints` against the same solve without it.

Each case adds rules that the default plan violates to a shipped example. Times are CPU time with
one thread. The methods run in the measuring process, which has loaded the solvers' libraries.
"""

import os
import time
from pathlib import Path
from typing import Any
from unittest import mock

import planner as pl
from benchmarks.support.formatting import table

INSTANCES = Path(__file__).resolve().parents[3] / "instances"
WITH_RULES = (
    "hierarchical_sharding/reward_model",
    "flow_splitting/sovereign_wan",
    "gossip_rates/metered_regions",
    "entanglement_scheduling/contracts",
)
ADDED_RULES: dict[str, dict[str, Any]] = {
    "hierarchical_sharding/llama_70b_h100": {"sum": "memory", "at_most": "48 GiB"},
    "flow_splitting/sndlib_germany50": {
        "sum": "share",
        "where": {"source": "Berlin", "target": {"not": "Leipzig"}, "to": "Leipzig"},
        "at_most": 0,
    },
    "gossip_rates/germany50": {
        "sum": "rate",
        "terms": [{"where": {"worker": "Berlin"}}, {"where": {"worker": "Leipzig"}, "times": -2}],
        "equals": 0,
    },
    "entanglement_scheduling/city_ring": {"sum": "visits", "where": {"node": "r0"}, "at_most": 2},
}


def report(*, quick: bool, repeats: int) -> str:
    """Measure each case once."""
    cases = {name: pl.load(INSTANCES / f"{name}.yaml") for name in WITH_RULES[: 1 if quick else 4]}
    with mock.patch.dict(os.environ, PLANNER_IN_PROCESS="1"):
        for instance in cases.values():  # This loads the libraries.
            pl.solve(instance, workers=1)

        if not quick:
            for name, rule in ADDED_RULES.items():
                rules = {"constraints": [{"name": "rule", **rule}]}
                cases[name] = pl.load(INSTANCES / f"{name}.yaml", overrides=rules)
        rows = [_row(name, instance) for name, instance in cases.items()]

    head = ["example", "objective without", "with", "status", "CPU s without", "with", "ratio"]
    return table(head, rows)


def _row(name: str, instance: pl.Instance) -> list[str]:
    free, free_seconds = _timed(pl.load(instance, overrides={"constraints": []}))
    ruled, seconds = _timed(instance)
    return [
        f"`{name}`",
        *("none" if each.value is None else f"{each.value:.4g}" for each in (free, ruled)),
        ruled.status,
        f"{free_seconds:.2f}",
        f"{seconds:.2f}",
        f"{seconds / free_seconds:.1f}",
    ]


def _timed(instance: pl.Instance) -> tuple[pl.Result, float]:
    start = time.process_time()
    result = pl.solve(instance, workers=1)
    return result, time.process_time() - start
