"""A solve with the field `constraints` against the same solve without it.

Each case adds rules that the default plan violates to a shipped example. Times are CPU time with
one thread. The methods run in the measuring process, which has loaded the solvers' libraries.

The second table compares two cases with a hand-written model, which `pl.evaluator` scores. Its
solver gets the time that we took, and then ten times that. For gossip among 200 workers in four
regions, it is the SDP in CVXPY and SCS, and a higher value is better. For `flaky_node`, it is one
ILP per layer in HiGHS, with greedy replica counts, and a lower value is better.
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
    "flow_splitting/shared_fabric",
    "gossip_rates/metered_regions",
    "entanglement_scheduling/contracts",
    "heterogeneous_training/borrowed_pool",
    "expert_placement/flaky_node",
)
ADDED_RULES: dict[str, dict[str, Any]] = {
    "expert_placement/deepseek_on_dgx": {
        "sum": "copies",
        "where": {"load_rank": "0-15"},
        "for_each": ["layer", "gpu"],
        "at_most": 2,
    },
    "hierarchical_sharding/llama_70b_h100": {"sum": "memory", "at_most": "48 GiB"},
    "flow_splitting/sndlib_germany50": {
        "sum": "share",
        "where": {"source": "Berlin", "target": {"not": "Leipzig"}, "to": "Leipzig"},
        "at_most": 0,
    },
    "flow_splitting/ten_thousand_gpus": {
        "sum": "utilisation",
        "for_each": "link",
        "where": {"from": "leaf[0-9]"},
        "at_most": "80 %",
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
    names = WITH_RULES[:1] if quick else WITH_RULES
    cases = {name: pl.load(INSTANCES / f"{name}.yaml") for name in names}
    with mock.patch.dict(os.environ, PLANNER_IN_PROCESS="1"):
        for instance in cases.values():  # This loads the libraries.
            pl.solve(instance, workers=1)

        if not quick:
            for name, rule in ADDED_RULES.items():
                rules = {"constraints": [{"name": "rule", **rule}]}
                cases[name] = pl.load(INSTANCES / f"{name}.yaml", overrides=rules)
        rows = [_row(name, instance) for name, instance in cases.items()]
        comparison = "" if quick else f"\n\n{_hand_written(cases['expert_placement/flaky_node'])}"

    head = ["example", "objective without", "with", "status", "CPU s without", "with", "ratio"]
    return table(head, rows) + comparison


def _hand_written(experts: pl.Instance) -> str:
    from benchmarks.support.hand_written_rules import expert_map, gossip_rates, regions

    cases = {"gossip": (regions(), gossip_rates), "`flaky_node`": (experts, expert_map)}
    rows = []
    for name, (instance, model) in cases.items():
        ours, seconds = _timed(pl.load(instance))
        row = [name, f"{ours.value:.4g} in {seconds:.1f} s"]
        for factor in (1, 10):
            start = time.process_time()
            plan = model(instance, factor * seconds)
            spent = time.process_time() - start

            scores = None if plan is None else pl.evaluator(instance)(plan)
            value = f"{scores.value:.4g}" if scores and scores.feasible else "no plan"
            row.append(f"{value} in {spent:.1f} s")
        rows.append(row)
    return table(["case", "topoplan", "hand-written", "with ten times the time"], rows)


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
