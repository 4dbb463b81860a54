"""A weighted directed graph for Bluefog's topology API, with the weights of every worker.

The weights are those of `mixing-matrix`. With `graph = networkx.node_link_graph(data["topology"])`,
call `bf.init(lambda size: graph, is_weighted=True)`; without `is_weighted`, Bluefog ignores them.
The edges are under `links` for networkx before 3.6, and under `edges` for later releases. To pass
weights to `neighbor_allreduce`, give `self_weight=data["self_weight"][rank]` and
`src_weights={int(peer): w for peer, w in data["neighbour_weights"][str(rank)].items()}`.
"""

# The file for two workers:
#
#     {"self_weight": [0.5, 0.5],
#      "neighbour_weights": {"0": {"1": 0.5}, "1": {"0": 0.5}},
#      "topology": {"directed": true, ...,
#                   "edges": [{"source": 0, "target": 1, "weight": 0.5}, ...]}}

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.gossip_rates.instance import GossipRates
    from planner.results.result import Result

FORMAT = Format(
    name="bluefog",
    summary=(
        "The mixing matrix for Bluefog, as a weighted networkx graph and per-worker weights "
        "in JSON."
    ),
    problems=("gossip_rates",),
    suffixes=(".json",),
    write="planner.formats.gossip_rates.bluefog:write",
    check="planner.formats.gossip_rates.gossip.planned:planned",
    options={
        "step": (
            "step size h, as a fraction of the largest that keeps W >= 0; at most 1 (default: 0.5)"
        )
    },
    target=Target(
        program="Bluefog",
        loaded_in=("Bluefog 0.3.0",),
        test="test_gossip_loops.py::test_bluefog_applies_the_matrix",
        note="Six CPU ranks apply the exported matrix, including negative weights.",
    ),
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write W = I - h L; workers are numbered as ranks."""
    from planner.formats.gossip_rates.gossip.planned import planned, write_json
    from planner.formats.gossip_rates.gossip.weights import averaging_matrix, step_size

    solution = planned(result, instance)
    workers = solution.view.nodes
    matrix = averaging_matrix(solution, step_size(solution, options)).tocoo()

    # W[target, source] is the weight that the worker `target` gives to the model of `source`.
    targets, sources = (indices.tolist() for indices in matrix.coords)
    self_weight = [0.0] * workers
    neighbour_weights: dict[str, dict[str, float]] = {str(rank): {} for rank in range(workers)}
    edges = []
    for target, source, weight in zip(targets, sources, matrix.data.tolist(), strict=True):
        edges.append({"source": source, "target": target, "weight": weight})
        if source == target:
            self_weight[target] = weight
        else:
            neighbour_weights[str(target)][str(source)] = weight

    topology = {
        "directed": True,
        "multigraph": False,
        "graph": {},
        "nodes": [{"id": rank, "name": name} for rank, name in enumerate(solution.names)],
        "edges": edges,
        "links": edges,
    }
    values = {
        "self_weight": self_weight,
        "neighbour_weights": neighbour_weights,
        "topology": topology,
    }
    return write_json(path, values)
