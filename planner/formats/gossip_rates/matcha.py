"""Matchings and their activation probabilities, for MATCHA's runtime.

Activating each matching independently with its `activation`, once per `round_duration`, gives the
planned rates: on average `exchanges_per_round`, and `largest_load` in the units of `budget.node`.
With `neighbor_weight` (MATCHA's alpha), a round multiplies the expected squared error by at most
`contraction`. The weight minimises that factor, or above 600 workers an upper bound on it.
`share` sums to 1, for runtimes that draw one matching per round.
"""

# The file looks like this; a matching is a list of pairs of ranks:
#
#     {"nodes": ["w0", "w1", "w2", "w3"], "matchings": [[[0, 1], [2, 3]], [[1, 2]]],
#      "share": [0.5, 0.5], "activation": [0.4, 0.4], "round_duration": 1.0, ...}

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

    solution = planned(result, instance, needs_rates=True)
    view, used = solution.view, solution.used
    edges_by_matching, rates = zip(*matchings(solution), strict=True)

    # A round lasts as long as the slowest exchange, unless a probability would then exceed 1.
    round_duration = min(float(view.duration[used].max()), 1 / max(rates))
    activation = np.array(rates) * round_duration

    # An edge exchanges once for each active matching that contains it. With the probabilities p of
    # these matchings, its exchanges per round have the mean sum(p) and the variance sum(p - p^2).
    edges = np.concatenate(edges_by_matching)
    probability = np.repeat(activation, [len(matching) for matching in edges_by_matching])
    mean = np.bincount(edges, probability, view.edges)[used].astype(float)
    variance = mean - np.bincount(edges, probability**2, view.edges)[used]
    alpha, contraction = mixing_weight(view.nodes, solution.ends, mean, variance)

    edge_busy_share = mean * view.duration[used] / round_duration
    values = {
        "nodes": solution.names,
        "matchings": [view.ends[matching].tolist() for matching in edges_by_matching],
        "share": (activation / activation.sum()).tolist(),
        "activation": activation.tolist(),
        "round_duration": round_duration,
        "neighbor_weight": alpha,
        "contraction": contraction,
        "exchanges_per_round": float(mean.sum()),
        "largest_load": float(node_sums(view.nodes, solution.ends, edge_busy_share).max()),
    }
    return write_json(path, values)
