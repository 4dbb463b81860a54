"""A single-mode project as arrays: durations, demands, capacities and the lag graph.

Precedences and time lags both become arcs (i, j, w) of the *lag graph*, which require
S_j - S_i >= w of the starts S:

- A successor j of activity i is the arc (i, j, d_i), where d_i is the duration of i.
- A minimum lag x from i to j is the arc (i, j, x).
- A maximum lag x from i to j is the backward arc (j, i, -x).

Times are integer numbers of periods. A view leaves out alternative modes, budgets (non-renewable
resources) and the breaks of resources.
"""

from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray

SOURCE, TARGET, WEIGHT = 0, 1, 2
"""The columns of a table of arcs."""


class Arc(NamedTuple):
    """An arc of the lag graph, and the input field that it comes from."""

    source: int
    target: int
    weight: int
    field: str


@dataclass(frozen=True, slots=True)
class View:
    """Arrays of n activities, m resources and the arcs of the lag graph."""

    names: tuple[str, ...]
    resource_names: tuple[str, ...]
    duration: IntArray
    """(n,), in periods."""
    demand: IntArray
    """(n, m), in units."""
    capacity: IntArray
    """(m,), in units."""
    arcs: IntArray
    """(arcs, 3): source, target and weight in periods."""
    fields: tuple[str, ...]
    """Per arc, the input field that it comes from, such as `time_lags[2].max`."""
    has_origin: bool = False
    """Whether the last activity is a milestone that stands for time 0 and precedes all others.
    Time windows are then lags to and from it."""

    @property
    def activities(self) -> int:
        """Number of activities n."""
        return len(self.names)

    @property
    def resources(self) -> int:
        """Number of resources m."""
        return len(self.resource_names)

    @property
    def energy(self) -> IntArray:
        """(n, m): duration times demand, in unit-periods."""
        return self.duration[:, None] * self.demand

    @property
    def time_gcd(self) -> int:
        """The coarsest time step, in periods: the GCD of all durations and lags, at least 1."""
        return max(1, int(np.gcd.reduce([*self.duration, *self.arcs[:, WEIGHT]])))

    def divided_by_gcd(self) -> "View":
        """Return the same project with all times divided by `time_gcd`.

        This keeps the optimum, because in some optimal plan every start is a sum of durations and
        lags.
        """
        arcs = self.arcs.copy()
        arcs[:, WEIGHT] //= self.time_gcd
        return replace(self, duration=self.duration // self.time_gcd, arcs=arcs)

    def restricted_to(self, members: IntArray) -> "View":
        """Return the project of some activities (k,) alone, with the arcs between them."""
        new_index = np.full(self.activities, -1)  # It stays -1 for those that are left out.
        new_index[members] = np.arange(len(members))

        source, target, weight = self.arcs.T
        renumbered_arcs = np.column_stack([new_index[source], new_index[target], weight])
        inner_arcs = np.flatnonzero((new_index[source] >= 0) & (new_index[target] >= 0))

        # The origin is recognised by being the last activity, so it must stay the last.
        keeps_origin = self.has_origin and bool(new_index[-1] == len(members) - 1)
        return replace(
            self,
            names=tuple(self.names[activity] for activity in members),
            duration=self.duration[members],
            demand=self.demand[members],
            arcs=renumbered_arcs[inner_arcs],
            fields=tuple(self.fields[arc] for arc in inner_arcs),
            has_origin=keeps_origin,
        )

    def with_origin(self, start: IntArray) -> IntArray:
        """Return the starts of a plan, followed by time 0 for the origin if there is one."""
        return np.append(start, 0) if self.has_origin else start

    def without_origin(self, start: IntArray) -> IntArray:
        """Return the starts for a plan: relative to the origin and without it, if there is one."""
        return start[:-1] - start[-1] if self.has_origin else start

    def strictest_arcs(self) -> dict[tuple[int, int], Arc]:
        """Map each (source, target) to its first arc of the largest weight."""
        strictest: dict[tuple[int, int], Arc] = {}
        for (source, target, weight), field in zip(self.arcs.tolist(), self.fields, strict=True):
            known = strictest.get((source, target))
            if known is None or weight > known.weight:
                strictest[source, target] = Arc(source, target, weight, field)
        return strictest

    def usage(self, start: IntArray) -> tuple[IntArray, IntArray]:
        """Return the times (k,) of all starts and ends, and the units in use from each on (k, m).

        An activity uses its resources in the half-open interval [start, end), so another one may
        start at the time at which it ends.
        """
        end = start + self.duration
        times, time_index = np.unique(np.concatenate([start, end]), return_inverse=True)
        start_index = time_index[: self.activities]
        end_index = time_index[self.activities :]

        change = np.zeros((len(times), self.resources), np.int64)
        np.add.at(change, start_index, self.demand)
        np.subtract.at(change, end_index, self.demand)
        return times, np.cumsum(change, axis=0)
