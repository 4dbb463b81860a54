"""A weighted directed graph for Bluefog's topology API, with the weights of every worker.

The weights are those of `mixing-matrix`. Pass `networkx.node_link_graph(values["topology"])` to
`bluefog.set_topology`. The edges are listed twice, under `links` for networkx before 3.6 and
under `edges` for later releases. `self_weight` and `neighbour_weights` are each worker's
arguments of `neighbor_allreduce`.
"""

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
    options={
        "step": (
            "step size h, as a fraction of the largest that keeps W >= 0; at most 1 (default: 0.5)"
        )
    },
    target=Target(
        program="Bluefog",
        test="test_networkx.py::test_bluefog_graph_needs_no_options",
        note="networkx reads the graph.",
    ),
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write W = I - h L; workers are numbered as ranks, in the order of the instance."""
    from planner.formats.gossip_rates.gossip.planned import planned, write_json
    from planner.formats.gossip_rates.gossip.weights import averaging, step_of

    found = planned(result, instance)
    matrix = averaging(found, step_of(found, options)).tocoo()
    rows, columns, weights = (
        part.tolist() for part in (matrix.coords[0], matrix.coords[1], matrix.data)
    )
    own = [0.0] * found.view.nodes
    others: dict[str, dict[str, float]] = {str(rank): {} for rank in range(found.view.nodes)}
    edges = []
    for target, source, weight in zip(rows, columns, weights, strict=True):
        edges.append({"source": source, "target": target, "weight": weight})
        if source == target:
            own[target] = weight
        else:
            others[str(target)][str(source)] = weight
    nodes = [{"id": rank, "name": name} for rank, name in enumerate(found.names)]
    head = {"directed": True, "multigraph": False, "graph": {}}
    topology = {**head, "nodes": nodes, "edges": edges, "links": edges}
    values = {"self_weight": own, "neighbour_weights": others, "topology": topology}
    return write_json(path, values)
