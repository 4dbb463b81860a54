"""`auto` against `--method formulation` on the templates of the six core problems.

Each runs once without a time limit, with the default solver and, unless the model is an SDP, with
`backend=ortools`. Times are wall-clock seconds, and include loading, model building and
verification. The training and expert models need the plan of `auto`, so their time includes that
search. On the expert model, the solver only confirms this plan.

The second table has larger instances, with the default solver. The third gives the time in which
still larger ones are refused. The fourth gives the CPU time of CVXPY and Clarabel on gossip SDPs,
and their distance from the value of `auto`.
"""

import itertools
import time
from collections.abc import Iterator, Mapping
from importlib import resources
from typing import Any

import networkx as nx

import planner as pl
from benchmarks.support.timing import Figure
from planner.catalog import get

CORE = (
    "flow_splitting",
    "heterogeneous_training",
    "hierarchical_sharding",
    "expert_placement",
    "gossip_rates",
    "entanglement_scheduling",
)
DEMANDS = 1000 * [{"from": "a", "to": "b", "min_fidelity": 0.8, "rate": "4 Hz"}]
LARGE: dict[str, dict[str, Any]] = {
    "flow_splitting": {
        "cluster.pools[0].nodes": 512,
        "cluster.fabrics.eth.leaves": 64,
        "cluster.fabrics.eth.spines": 32,
    },
    "heterogeneous_training": {
        "model": "llama-3.1-405b",
        "cluster.pools[0].nodes": 128,
        "cluster.pools[1].nodes": 128,
        "job.global_batch": 1024,
    },
    "hierarchical_sharding": {"cluster.nodes": 8192, "job.global_batch": 262144},
    "expert_placement": {"cluster.nodes": 2},
    "gossip_rates": {
        "topology": {"kind": "family", "family": "grid", "size": [9, 9], "bandwidth": "10 Gbit/s"}
    },
    "entanglement_scheduling": {
        "workload.demands": [
            {"from": source, "to": target, "min_fidelity": 0.7, "rate": "0.5 Hz"}
            for source, target in 2 * list(itertools.permutations("abcde", 2))
        ]
    },
}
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
    "expert_placement": {"model.base": "deepseek-v3", "cluster.nodes": 4},
    "gossip_rates": {
        "topology": {"kind": "family", "family": "grid", "size": [21, 21], "bandwidth": "10 Gbit/s"}
    },
    "entanglement_scheduling": {"workload.demands": DEMANDS, "mode": "timetable"},
}
"""The training model is absent: it has one layout, so it does not grow with the cluster."""
BUDGET = {"budget": {"node": 1}}
GRAPHS = {
    "small world": lambda workers: nx.connected_watts_strogatz_graph(workers, 4, 0.1, seed=0),
    "random cubic": lambda workers: nx.random_regular_graph(3, workers, seed=0),
    "grid": lambda workers: nx.grid_2d_graph(8, workers // 8),
}
SDPS = [
    ("small world", 50, "fdla"),
    ("random cubic", 50, "fdla"),
    ("grid", 200, "fdla"),
    ("grid", 200, "fastest_mixing"),
    ("small world", 30, "gradient_rate"),
    ("small world", 64, "gradient_rate"),
    ("small world", 40, "total_resistance"),
]


def timed(problem: str, changes: Mapping[str, Any], method: str, **options: str) -> str:
    """Return the table cells of one run: its outcome and its seconds."""
    template = str(resources.files(get(problem).models) / "template.yaml")
    start = time.perf_counter()
    try:
        result = pl.solve(template, method, overrides=changes, options=options)
    except pl.CapabilityError:
        return f"refused | {time.perf_counter() - start:.2f}"
    seconds = time.perf_counter() - start
    value = "no plan" if result.value is None else f"{result.value:.6g}"
    return f"{value} ({Figure.of(result).proof}) | {seconds:.2f}"


def row(problem: str, changes: Mapping[str, Any], *methods: str) -> str:
    """Return the table row of a changed template."""
    changed = ", ".join(
        f"{len(value)} demands" if path == "workload.demands" else f"`{path}={value}`"
        for path, value in changes.items()
    )
    cells = [problem, changed, *(timed(problem, changes, method) for method in methods)]
    return f"| {' | '.join(cells)} |"


def template_row(problem: str) -> str:
    """Return the table row of a template: `auto`, the default solver, and OR-Tools."""
    cells = [problem, timed(problem, {}, "auto"), timed(problem, {}, "formulation")]
    if problem == "gossip_rates":
        cells += ["", ""]
    else:
        cells.append(timed(problem, {}, "formulation", backend="ortools"))
    return f"| {' | '.join(cells)} |"


def sdp_row(graph: str, workers: int, objective: str) -> str:
    """Return the table row of an SDP, with its CPU time and its relative error."""
    data = {"problem": "gossip_rates", "topology": GRAPHS[graph](workers), "objective": objective}
    instance = pl.load(data if objective == "fdla" else data | BUDGET)
    formulation = pl.formulate(instance)
    begun = time.process_time()
    formulation.model.solve("CLARABEL", max_threads=1)
    seconds = time.process_time() - begun
    value = pl.evaluate(instance, formulation.plan()).value
    error = abs(value / pl.solve(instance).value - 1)
    return f"| {graph}, {workers} | `{objective}` | {seconds:.2f} | {error:.0e} |"


def sdp_table() -> Iterator[str]:
    """Yield the lines of the table of SDPs."""
    yield "\n| graph, workers | objective | CPU s | relative error |"
    yield "|---|---|--:|--:|"
    for case in SDPS:
        yield sdp_row(*case)


def report(*, quick: bool, repeats: int) -> str:
    """Return the tables; `quick` runs only the flow template."""
    problems = ["flow_splitting"] if quick else list(CORE)
    lines = [
        "| template | `auto` (proof) | wall s | `formulation` | wall s | with OR-Tools | wall s |",
        "|---|---|--:|---|--:|---|--:|",
        *map(template_row, problems),
        "",
        "| template | changes | `auto` (proof) | wall s | `formulation` (proof) | wall s |",
        "|---|---|---|--:|---|--:|",
        *(row(name, LARGE[name], "auto", "formulation") for name in problems if not quick),
        "",
        "| template | changes | `formulation` | wall s |",
        "|---|---|---|--:|",
        *(row(name, TOO_LARGE[name], "formulation") for name in problems if name in TOO_LARGE),
        *([] if quick else sdp_table()),
    ]
    return "\n".join(lines)
