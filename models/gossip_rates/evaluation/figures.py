"""What rates are worth: eigenvalue, resistances, and the figures that follow from them."""

import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.models.gossip_rates.laplacian.fill_in import is_wide
from planner.models.gossip_rates.laplacian.matrices import components
from planner.models.gossip_rates.laplacian.resistances import inverse_trace, resistances
from planner.models.gossip_rates.laplacian.symmetries import within_reach
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import View

DENSE, LARGE = 2_400, 20_000
"""Above so many nodes the resistances of all edges are not worth their time for a metric: in any
network, and in one of few edges."""
FEW = 3
"""Edges per node."""


@dataclass(frozen=True, slots=True)
class Figures:
    """What rates come to; `None` where it is not computed."""

    mixing: float
    """lambda_2 of the Laplacian."""
    resistance: float | None
    """Largest effective resistance among the edges that count."""
    cost: float
    """Total cost per unit of time."""

    @property
    def messages(self) -> float | None:
        """c^T lambda sqrt(R_max / lambda_2), which does not depend on the scale of the rates."""
        if self.resistance is None or self.mixing <= 0:
            return None
        return self.cost * math.sqrt(self.resistance / self.mixing)

    @property
    def gradient_rate(self) -> float | None:
        """sqrt(lambda_2 / R_max)."""
        if self.resistance is None or self.mixing <= 0:
            return None
        return math.sqrt(self.mixing / self.resistance)


def figures(view: View, rate: FloatArray, kept: np.ndarray, *, all_edges: bool) -> Figures:
    """Return the figures of rates on the edges `kept` (a mask); resistances if asked for.

    They are left out where their factors would take too long or too much room.
    """
    ends, used = view.ends[kept], rate[kept]
    mixing, _ = fiedler(view.nodes, ends, used)
    resistance = None
    cheap = view.nodes <= (LARGE if len(ends) <= FEW * view.nodes else DENSE)
    cheap = cheap and not is_wide(view.nodes, ends)
    if mixing > 0 and (within_reach(view.nodes, ends, used) if all_edges else cheap):
        resistance = float(resistances(view.nodes, ends, used).max())
    return Figures(mixing, resistance, float(view.cost @ rate))


def total_resistance(view: View, rate: FloatArray) -> float | None:
    """Return n tr L^+, the sum of the resistances of all pairs.

    `None` for pieces, and where its factors would take too long or too much room.
    """
    used = view.ends[rate > 0]
    if components(view.nodes, used).max() > 0:
        return None
    if not within_reach(view.nodes, used, rate[rate > 0]):
        return None
    return view.nodes * inverse_trace(view.nodes, view.ends, rate)


def matching_rates(view: View, plan: MatchingPlan) -> FloatArray:
    """Return the rate of each edge, in exchanges per round over the length of a round, (m,)."""
    share = np.repeat(plan.share, np.diff(plan.start))
    found: FloatArray = np.bincount(plan.edge, share, view.edges) / view.duration.max()
    return found
