"""Matchings and their activation probabilities, for MATCHA's runtime.

Activating each matching independently with its `activation`, once per `round_duration`, gives the
planned rates: on average `exchanges_per_round`, and `largest_load` in the units of `budget.node`.
With `neighbor_weight` (MATCHA's alpha), a round multiplies the expected squared error by at most
`contraction`. The weight minimises that factor, or above 600 workers an upper bound on it.
`share` sums to 1, for runtimes that draw one matching per round.
"""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.gossip_rates.instance import GossipRates
    from planner.results.result import Result

FORMAT = Format(
    name="matcha",
    summary="MATCHA's matchings as lists of rank pairs, with probabilities and mixing weight.",
    problems=("gossip_rates",),
    suffixes=(".json",),
    write="planner.formats.gossip_rates.matcha:write",
    target=Target(
        program="MATCHA",
        loaded_in=("MATCHA db7e7da",),
        test="test_gossip_loops.py::test_matchas_communicator_contracts_as_stated",
        note="Its communicator has the stated loads and contraction on eight CPU ranks.",
    ),
)


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write matchings whose expected activations are the plan."""
    import numpy as np

    from planner.formats.gossip_rates.gossip.activation import mixing_weight
    from planner.formats.gossip_rates.gossip.levels import matchings
    from planner.formats.gossip_rates.gossip.planned import planned, write_json
    from planner.models.gossip_rates.laplacian.matrices import node_sums

    found = planned(result, instance, rates=True)
    view = found.view
    members, rates = zip(*matchings(found), strict=True)
    round_duration = min(float(view.duration[found.used].max()), 1 / max(rates))
    activation = np.array(rates) * round_duration
    edges = np.concatenate(members)
    probability = np.repeat(activation, [len(matching) for matching in members])
    mean = np.bincount(edges, probability, view.edges)[found.used].astype(float)
    variance = mean - np.bincount(edges, probability**2, view.edges)[found.used]
    alpha, contraction = mixing_weight(view.nodes, found.ends, mean, variance)
    busy = mean * view.duration[found.used] / round_duration
    values = {
        "nodes": found.names,
        "matchings": [view.ends[matching].tolist() for matching in members],
        "share": (activation / activation.sum()).tolist(),
        "activation": activation.tolist(),
        "round_duration": round_duration,
        "neighbor_weight": alpha,
        "contraction": contraction,
        "exchanges_per_round": float(mean.sum()),
        "largest_load": float(node_sums(view.nodes, found.ends, busy).max()),
    }
    return write_json(path, values)
