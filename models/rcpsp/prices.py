"""A surrogate bound on the makespan: all constraints, weighted and summed into one inequality.

Let activity i start at S_i and take d_i periods in its chosen mode. A plan that ends by T obeys the
following constraints, each of which gets a non-negative multiplier, or *price*:

    price  constraint
    f_a    S_j >= S_i + lag_a, plus d_i if arc a = (i, j) counts from the end of i
    e_i    T >= S_i + d_i
    p_k    supply_k(T) >= sum_i load_ik, the work on a resource or the spending of a budget

In the weighted sum, S_i has the coefficient e_i - (f into i) + (f out of i). If that is not
negative, S_i can be replaced by its release time. The starts then disappear, and what remains is

    sum of the `cost` of the chosen modes <= `limit`(T).

A horizon T is impossible if even the cheapest modes exceed its limit. All arithmetic uses Python
integers (arrays of dtype `object`), so it is exact and cannot overflow.
"""

import bisect

import numpy as np

from planner.models.rcpsp.certificate import PricesProof
from planner.models.rcpsp.project import Project


def are_well_formed(project: Project, prices: PricesProof) -> bool:
    """Return whether there is one non-negative price for every arc, activity and resource."""
    arrays = (prices.arcs, prices.ends, prices.resources)
    sizes = [len(project.arcs), project.activities, len(project.capacity)]
    return [len(array) for array in arrays] == sizes and all((array >= 0).all() for array in arrays)


def no_prices(project: Project) -> PricesProof:
    """Return prices of zero, which exclude nothing."""
    return PricesProof(
        arcs=np.zeros(len(project.arcs), np.int64),
        ends=np.zeros_like(project.first_mode),
        resources=np.zeros_like(project.capacity),
    )


class Priced:
    """The module's inequality for given prices."""

    def __init__(self, project: Project, prices: PricesProof) -> None:
        self._project = project
        self._resource_prices = prices.resources.astype(object)
        arc_prices = prices.arcs.astype(object)
        source, target, lag, from_end = project.arcs.T

        # Raise e_i where necessary, so that no start has a negative coefficient.
        net_inflow = np.zeros(project.activities, object)
        np.add.at(net_inflow, target, arc_prices)
        np.subtract.at(net_inflow, source, arc_prices)
        end_prices = np.maximum(prices.ends.astype(object), net_inflow)
        start_coefficient = end_prices - net_inflow

        self._horizon_price = int(end_prices.sum())
        priced_lags = int((arc_prices * lag).sum())
        priced_releases = int((start_coefficient * project.dates.earliest_start).sum())
        self._constant = priced_lags + priced_releases

        # The duration d_i occurs in the constraint on i's end, and in each arc from that end.
        duration_prices = end_prices.copy()
        np.add.at(duration_prices, source, np.where(from_end, arc_prices, 0))

        self.cost = duration_prices[project.activity_of] * project.duration
        """(M,): the priced duration and loads of each mode of each activity."""
        self.cost += (project.load * self._resource_prices).sum(axis=1)

        usable_cost = np.where(project.usable, self.cost, self.cost.max())
        self.least = int(project.min_by_activity(usable_cost).sum())
        """The total cost if every activity takes its cheapest usable mode."""

    def limit(self, horizon: int) -> int:
        """Return the most that the modes of a plan can cost if it ends by `horizon`."""
        supply = np.array(self._project.supply(horizon), object)
        priced_supply = int((self._resource_prices * supply).sum())
        return self._horizon_price * horizon - self._constant + priced_supply

    def value(self) -> int:
        """Return the lower bound: the first horizon whose limit covers the cheapest modes.

        If none up to `project.horizon` does, the result exceeds it, and there is no plan at all.
        """
        return bisect.bisect_left(range(self._project.horizon + 1), self.least, key=self.limit)
