"""Expert placement: peak GPU load, or token hops, summed over the layers, on synthetic routing.

Values are measured on the tokens planned for, with replicas sharing tokens evenly. They show how
well one total is packed, and a lead here does not carry over to other traffic: for that, see
`expert_replay`. Between nodes a token costs 9 times as much as within one. The cases on text use
OLMoE's published transitions between layers 0, 7 and 15, if `PLANNER_DATA` has them.

vLLM's EPLB is the default policy of the installed `vllm`. `eplb` is our reimplementation; like the
original it may put two replicas on one GPU, which these instances forbid. The repair step after
METIS is ours.

## Running it

[Data sets](../data_sets.md#experts) lists the sources of the outside data.

vLLM's EPLB is included if the subject runs in the environment of
[`expert_replay`](expert_replay.md#running-it), and METIS if `pymetis` is installed there.

The file `expert_placement/real_routing_counts.npz` in `PLANNER_DATA` is optional. It holds
`olmoe_{c4,github}_top1_{L0_L7,L7_L15}` (64 x 64 transitions), the token counts in
`scripts/routing_output` of github.com/allenai/OLMoE.
"""

import contextlib
import functools
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
from scipy import sparse

import planner as pl
from benchmarks.support.balancers import EPLB, Layout, engine_module, eplb, initial_placement
from benchmarks.support.driver import DATA
from benchmarks.support.timing import Case, Figure
from instances.generators.expert_routing import synthetic_trace
from planner.models.expert_placement.costs.objectives import total_cost
from planner.models.expert_placement.plan import into_slots
from planner.solvers.contract import Run
from planner.solvers.expert_placement.search.load import balance
from planner.solvers.expert_placement.search.traffic.assignments import balanced_assignment
from planner.solvers.expert_placement.search.traffic.chain import LayerChain

LIMIT = 20.0
"""Seconds for ExFlow's programme, and for ours on recorded routing."""
SHORT = 5.0
"""Seconds for it and for ours in a quick run."""
MODELS = {
    "Mixtral": (32, 8, 4, {"skew": 0.15, "affinity": 0.95, "rank": 16}),
    "OLMoE": (16, 64, 8, {"skew": 0.8}),
    "Qwen3": (94, 128, 16, {"affinity": 1.7}),
    "DeepSeek": (58, 256, 32, {}),
}
"""Layers, experts, GPUs, and the arguments of the generator."""
NODES = {"Qwen3": 2, "DeepSeek": 4}
"""Nodes of the cases with two levels."""
TWO_LEVELS = 60.0
"""Seconds for these cases."""
BEST_KNOWN = {
    "c4": {4: 195163, 8: 250755, 16: 294185, 32: 328175},
    "github": {4: 106281, 8: 169785, 16: 237287, 32: 291407},
}
"""The least affinity costs that our earlier searches found on OLMoE's counts, by text and GPUs."""


def cases(*, quick: bool) -> Iterator[Case]:
    with contextlib.suppress(ModuleNotFoundError):
        engine_module(EPLB)
    for name, (layers, experts, gpus, shape) in MODELS.items():
        if quick and name not in {"Mixtral", "DeepSeek"}:
            continue
        trace = synthetic_trace(np.random.default_rng(0), (20_000, layers, 1), experts, **shape)
        size = f"{layers} x {experts}, {gpus} GPUs"
        head = {
            "problem": "expert_placement",
            "schema_version": 1,
            "name": name,
            "model": {"experts": experts, "groups": 8},
            "topology": {"gpus": gpus},
        }
        with tempfile.TemporaryDirectory() as folder:
            np.save(Path(folder) / "trace.npy", trace)
            fields = {"workload": {"trace": "trace.npy"}, "objective": "affinity"}
            chain: Any = pl.load(
                head | fields | {"runtime_model": "context_coherent"}, folder=Path(folder)
            )
            if name in NODES and not quick:
                topology = {"gpus": gpus, "nodes": NODES[name], "inter_node_cost": 9}
                fields |= {"topology": topology, "runtime_model": "context_coherent"}
                nested = pl.load(head | fields, folder=Path(folder))
                ours = {"topoplan": functools.partial(_solve, nested, "auto", TWO_LEVELS)}
                label = f"{name} affinity, {NODES[name]} nodes"
                yield Case(label, size, ours | _methods(nested, "contiguous"))
        for nodes in (1, 4) if name == "DeepSeek" else (1,):
            instance = pl.load(
                head
                | {
                    "topology": {"gpus": gpus, "nodes": nodes},
                    "workload": {"loads": chain.view.profile.loads.tolist()},
                    "limits": {"redundant_experts": gpus, "groups_on_nodes": nodes > 1},
                }
            )
            contenders = {
                "topoplan": functools.partial(_solve, instance, "auto"),
                "topoplan, quick": functools.partial(_solve, instance, "quick"),
                "topoplan, quick unchecked": functools.partial(_quick, instance),
                "vLLM's EPLB": functools.partial(_vllm, instance),
                **_methods(instance, "eplb", "contiguous", "random"),
            }
            yield Case(f"{name} load{', groups' * (nodes > 1)}", size, contenders)
        contenders = {
            "topoplan": functools.partial(_solve, chain, "auto", SHORT if quick else None),
            "ExFlow (reimplemented)": functools.partial(
                _solve, chain, "exflow", SHORT if quick else LIMIT
            ),
            "METIS + repair": functools.partial(_metis, chain),
        }
        yield Case(f"{name} affinity", size, contenders | _methods(chain, "contiguous", "random"))
    if not quick:
        yield from _recorded()


def _recorded() -> Iterator[Case]:
    """Yield the cases on OLMoE's published transitions, if `PLANNER_DATA` has them."""
    path = DATA / "expert_placement" / "real_routing_counts.npz"
    if not path.is_file():
        return
    arrays = np.load(path)
    for text, costs in BEST_KNOWN.items():
        counts = [arrays[f"olmoe_{text}_top1_{pair}"].tolist() for pair in ("L0_L7", "L7_L15")]
        for gpus, cost in costs.items():
            instance = pl.load(
                {
                    "problem": "expert_placement",
                    "schema_version": 1,
                    "name": text,
                    "topology": {"gpus": gpus},
                    "workload": {"transitions": counts},
                    "objective": "affinity",
                    "runtime_model": "context_coherent",
                }
            )
            contenders = {
                "topoplan": functools.partial(_solve, instance, "auto", LIMIT),
                "best known": functools.partial(Figure, cost, is_timed=False),
            }
            yield Case(f"OLMoE affinity, {text} text", f"3 x 64, {gpus} GPUs", contenders)


def _methods(instance: Any, *names: str) -> dict[str, Any]:
    return {name: functools.partial(_solve, instance, name) for name in names}


def _solve(instance: Any, method: str, limit: float | None = None) -> Figure:
    try:
        return _figure(pl.solve(instance, method, time_limit=limit))
    except pl.CapabilityError:
        return Figure(None, None, "too large")


def _figure(result: pl.Result) -> Figure:
    note = f"peak / mean {result.metrics['peak_to_average']:.4f}"
    if unseen := result.metrics.get("evaluation_hops_per_token"):
        note = f"hops {result.metrics['hops_per_token']:.2f}, held out {unseen:.2f}"
    return Figure.of(result, note)


def _quick(instance: Any) -> Figure:
    """Plan and bound, without the re-check, metrics and seal that `planner.solve` adds."""
    return Figure(balance.quick(instance, Run()).objective)


def _vllm(instance: Any) -> Figure:
    view = instance.view
    loads = view.profile.loads[None]
    layout = Layout(view.gpus, view.nodes, view.confined_groups or 1)
    rows = eplb(loads, initial_placement(loads, layout), layout)
    return Figure(total_cost(view, rows.reshape(view.layers, view.gpus, -1)))


def _metis(instance: Any) -> Figure:
    """Partition the layered graph, then restore each layer's counts by one assignment."""
    import pymetis

    view, counts = instance.view, instance.view.profile.transitions
    layer, source, target = np.nonzero(counts)
    ends = (layer * view.experts + source, (layer + 1) * view.experts + target)
    graph = sparse.csr_array((counts[counts > 0], ends), shape=(view.profile.loads.size,) * 2)
    graph = (graph + graph.T).astype(np.int64)
    adjacency = pymetis.CSRAdjacency(graph.indptr, graph.indices)
    _, parts = pymetis.part_graph(view.gpus, adjacency, eweights=graph.data)
    home, chain = np.reshape(parts, (view.layers, -1)), LayerChain.uniform(counts, view.gpus)
    for each in range(view.layers):
        home[each] = balanced_assignment(
            chain.expert_costs(home, each, np.arange(view.experts), np.arange(view.gpus))
        )
    rows = into_slots(view, home).reshape(view.layers, -1).tolist()
    return _figure(pl.evaluate(instance, {"kind": "placement", "experts": rows}))
