"""Redundant resource constraints, from dual feasible functions and from cliques.

A function f is *dual feasible* if demands r_i that fit into a capacity C together still fit after
the mapping: sum r_i <= C implies sum f(r_i) <= f(C). Every schedule therefore respects the mapped
resource, on which energy arguments may find less slack (Carlier, Clautiaux, Moukrim 2007;
Clautiaux, Alves, Valerio de Carvalho 2010). For example, a demand of 6 out of 10 may count as the
whole capacity if all other demands are at least 5.

A *clique* is a set of activities of which no two can overlap. It acts as a resource of one unit.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.cliques import greedy_cliques
from planner.models.rcpsp.view import View

# Each constraint makes propagation slower.
_MAX_PARAMETERS = 64
"""Values tried for the parameter of each function."""
_MAPPINGS_PER_RESOURCE = 2
_MAX_CLIQUES = 4


@dataclass(frozen=True, slots=True)
class Cumulative:
    """A constraint: at any time, the demands of the running activities sum to at most capacity."""

    demand: IntArray
    """(n,), by activity."""
    capacity: int


def cumulative_constraints(view: View) -> tuple[Cumulative, ...]:
    """Return the project's resources, their tightest mappings, and its best cliques."""
    constraints = []
    for resource, capacity in enumerate(view.capacity.tolist()):
        # An activity without duration uses no resources.
        demand = np.where(view.duration > 0, view.demand[:, resource], 0)
        if demand.any():
            original = Cumulative(demand, capacity)
            constraints += [original, *_tightest_mappings(original, view.duration)]

    for members in greedy_cliques(view)[:_MAX_CLIQUES]:
        unit_demand = np.zeros(view.activities, np.int64)
        unit_demand[members] = 1
        constraints.append(Cumulative(unit_demand, 1))
    return tuple(constraints)


def cut_both_ends(demand: IntArray, capacity: int, threshold: int) -> Cumulative:
    """Apply the function f_0 of Fekete and Schepers, with a `threshold` from 1 to C / 2.

    A demand below the threshold becomes 0. A demand above C - threshold fits only beside such small
    ones, and becomes C. All others stay.
    """
    without_small = np.where(demand < threshold, 0, demand)
    return Cumulative(np.where(demand > capacity - threshold, capacity, without_small), capacity)


def in_units_of(demand: IntArray, capacity: int, unit: int) -> Cumulative:
    """Apply the function of Carlier, Clautiaux and Moukrim, with a `unit` from 1 to C / 2.

    A demand below C / 2 is rounded down to whole units. A demand above C / 2 gets all the units
    that do not fit beside it. All values are doubled, so that a demand of C / 2 gets exactly half.
    """
    units = capacity // unit
    if_small = 2 * (demand // unit)
    if_large = 2 * (units - (capacity - demand) // unit)

    mapped = np.where(2 * demand > capacity, if_large, if_small)
    mapped[2 * demand == capacity] = units
    return Cumulative(mapped, 2 * units)


def _tightest_mappings(original: Cumulative, duration: IntArray) -> list[Cumulative]:
    """Return the mappings of a resource with the most total work per unit of capacity."""
    # A mapping adds nothing unless some activity takes a larger share of the capacity in it.
    original_share = original.demand / original.capacity
    useful = [
        mapped
        for mapped in _distinct_mappings(original)
        if (mapped.demand / mapped.capacity > original_share).any()
    ]

    useful.sort(key=lambda mapped: -float(mapped.demand @ duration) / mapped.capacity)
    return useful[:_MAPPINGS_PER_RESOURCE]


def _distinct_mappings(original: Cumulative) -> Iterator[Cumulative]:
    """Yield the results of both functions for several parameters, without duplicates."""
    demand, capacity = original.demand, original.capacity

    # The parameters tried lie at the demands and their complements, around which f_0 changes.
    parameters = np.unique(np.concatenate([demand, demand + 1, capacity - demand]))
    parameters = parameters[(parameters >= 1) & (2 * parameters <= capacity)]

    seen = set()
    for parameter in parameters[:_MAX_PARAMETERS].tolist():
        for function in (cut_both_ends, in_units_of):
            mapped = function(demand, capacity, parameter)
            key = (mapped.capacity, mapped.demand.tobytes())
            if key not in seen:
                seen.add(key)
                yield mapped
