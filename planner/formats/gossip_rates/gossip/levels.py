"""Decomposes the rates of edges into a sum of matchings, each with one rate.

The edges of one colour in an edge colouring form a matching. If their rates differ, it is split
into levels: edges a, b, c with the rates 1, 3, 3 give {a, b, c} at rate 1 and {b, c} at rate 2.
"""

import numpy as np

from planner.formats.gossip_rates.gossip.planned import PlannedRates
from planner.models.gossip_rates.plan import MatchingPlan
from planner.solvers.gossip_rates.common.matchings.edge_colouring import colour_edges

RATE_TOLERANCE = 1e-7
"""Difference of rates, relative to the largest, below which they share a level."""


def matchings(solution: PlannedRates) -> list[tuple[list[int], float]]:
    """Return matchings, as indices of the network's edges, with rates that add up to the plan's."""
    plan = solution.plan
    if not isinstance(plan, MatchingPlan):
        return _levels_of_colours(solution)

    # The plan already has matchings, each with a share of the rounds. A round lasts as long as the
    # slowest exchange of the network.
    round_duration = solution.view.duration.max()
    edges_by_matching = np.split(plan.edge, plan.start[1:-1])
    return [
        (edges.tolist(), float(share / round_duration))
        for edges, share in zip(edges_by_matching, plan.share, strict=True)
        if share > 0 and len(edges)
    ]


def _levels_of_colours(solution: PlannedRates) -> list[tuple[list[int], float]]:
    colour_of_edge = colour_edges(solution.view.nodes, solution.ends)  # Of the edges in use.
    tolerance = RATE_TOLERANCE * float(solution.rate.max())

    levels = []
    for colour in range(int(colour_of_edge.max()) + 1):
        has_colour = colour_of_edge == colour
        edges, rates = solution.used[has_colour], solution.rate[has_colour]
        previous_level = 0.0
        for level in np.unique(rates).tolist():
            if level - previous_level < tolerance:
                continue
            levels.append((edges[rates >= level].tolist(), level - previous_level))
            previous_level = level
    return levels
