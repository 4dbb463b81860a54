"""`auto` against `--method formulation` on the templates of the six core problems.

Each runs once, with a time limit of 25 s. Times are wall-clock seconds, and include loading, model
building and verification. A template that has no model is changed as the table says. The training
model is built around the plan of `auto`, so its time includes that search, and it has no bound.
The second table gives the time in which a larger instance is refused.
"""

import time
from collections.abc import Mapping
from importlib import resources
from typing import Any

import planner as pl
from benchmarks.support.driver import Figure
from planner.catalog import get

LIMIT = 25.0
ACCEPTED: dict[str, dict[str, Any]] = {
    "flow_splitting": {},
    "heterogeneous_training": {},
    "hierarchical_sharding": {},
    "expert_placement": {"model.layers": 4},
    "gossip_rates": {},
    "entanglement_scheduling": {},
}
"""The least changes with which `formulate` accepts each template."""
DEMANDS = 1000 * [{"from": "a", "to": "b", "min_fidelity": 0.8, "rate": "4 Hz"}]
TOO_LARGE: dict[str, dict[str, Any]] = {
    "flow_splitting": {
        "workload.routes": "per_flow",
        "workload.collective.operation": "all_to_all",
        "cluster.pools[0].nodes": 64,
    },
    "hierarchical_sharding": {
        "cluster.nodes": 1440,
        "job.global_batch": 138240,
        "policy.frameworks": ["any"],
        "policy.mixed": True,
    },
    "expert_placement": {"model.layers": 5},
    "gossip_rates": {
        "topology": {"kind": "family", "family": "grid", "size": [8, 8], "bandwidth": "10 Gbit/s"}
    },
    "entanglement_scheduling": {"workload.demands": DEMANDS},
}
"""The training model is absent: it has one layout, so it does not grow with the cluster."""


def timed(problem: str, changes: Mapping[str, Any], method: str) -> str:
    """Return the table cells of one run: its outcome and its seconds."""
    template = str(resources.files(get(problem).models) / "template.yaml")
    start = time.perf_counter()
    try:
        result = pl.solve(template, method, overrides=changes, time_limit=LIMIT)
    except pl.CapabilityError:
        return f"refused | {time.perf_counter() - start:.2f}"
    seconds = time.perf_counter() - start
    value = "no plan" if result.value is None else f"{result.value:.6g}"
    return f"{value} ({Figure.of(result).proof}) | {seconds:.2f}"


def row(problem: str, changes: Mapping[str, Any], *methods: str) -> str:
    """Return the table row of a changed template."""
    changed = ", ".join(
        f"{len(value)} demands" if value is DEMANDS else f"`{path}={value}`"
        for path, value in changes.items()
    )
    cells = [problem, changed or "none", *(timed(problem, changes, method) for method in methods)]
    return f"| {' | '.join(cells)} |"


def report(*, quick: bool, repeats: int) -> str:
    """Return both tables; `quick` runs only the flow template."""
    problems = ["flow_splitting"] if quick else list(ACCEPTED)
    lines = [
        "| template | changes | `auto` (proof) | wall s | `formulation` (proof) | wall s |",
        "|---|---|---|--:|---|--:|",
        *(row(name, ACCEPTED[name], "auto", "formulation") for name in problems),
        "",
        "| template | changes | `formulation` | wall s |",
        "|---|---|---|--:|",
        *(row(name, TOO_LARGE[name], "formulation") for name in problems if name in TOO_LARGE),
    ]
    return "\n".join(lines)
