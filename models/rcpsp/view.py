"""An instance as arrays: durations, demands, capacities and the arcs of the lag graph."""

from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import IntArray


@dataclass(frozen=True, slots=True)
class View:
    """Arrays of n activities, m resources and the arcs of the lag graph.

    An arc (i, j, w) says S_j - S_i >= w of the starts S. A successor is an arc of weight d_i, a
    minimum lag one of its own weight, a maximum lag x from i to j the arc (j, i, -x).
    """

    names: tuple[str, ...]
    resource_names: tuple[str, ...]
    duration: IntArray
    """(n,), in periods."""
    demand: IntArray
    """(n, m), in units."""
    capacity: IntArray
    """(m,), in units."""
    arcs: IntArray
    """(arcs, 3): from, to, weight in periods."""
    fields: tuple[str, ...]
    """Field of the instance that each arc comes from."""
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
    def period(self) -> int:
        """Longest period of which all durations and lags are multiples, at least 1."""
        return max(1, int(np.gcd.reduce([*self.duration, *self.arcs[:, 2]])))

    def coarse(self) -> "View":
        """Return the project counted in `period`.

        Some best plan starts everything at a sum of durations and lags, so that none is lost.
        """
        arcs = self.arcs.copy()
        arcs[:, 2] //= self.period
        return replace(self, duration=self.duration // self.period, arcs=arcs)

    def among(self, members: IntArray) -> "View":
        """Return the project of some activities (k,) alone, with the arcs between them."""
        place = np.full(self.activities, -1)
        place[members] = np.arange(len(members))
        kept = np.flatnonzero((place[self.arcs[:, :2]] >= 0).all(axis=1))
        return replace(
            self,
            names=tuple(self.names[each] for each in members),
            duration=self.duration[members],
            demand=self.demand[members],
            arcs=np.column_stack([place[self.arcs[kept, :2]], self.arcs[kept, 2]]),
            fields=tuple(self.fields[each] for each in kept),
            has_origin=self.has_origin and bool(place[-1] == len(members) - 1),
        )

    def with_origin(self, start: IntArray) -> IntArray:
        """Return the starts (n,) in this view from those of a plan."""
        return np.append(start, 0) if self.has_origin else start

    def without_origin(self, start: IntArray) -> IntArray:
        """Return the starts of a plan from those (n,) in this view."""
        return start[:-1] - start[-1] if self.has_origin else start

    def heaviest(self) -> dict[tuple[int, int], tuple[int, str]]:
        """Return the greatest weight from one activity to another, and its field."""
        found: dict[tuple[int, int], tuple[int, str]] = {}
        for (source, target, weight), field in zip(self.arcs.tolist(), self.fields, strict=True):
            known = found.get((source, target))
            if known is None or weight > known[0]:
                found[source, target] = (weight, field)
        return found

    def usage(self, start: IntArray) -> tuple[IntArray, IntArray]:
        """Return when usage changes (k,) and the units held from then on (k, m).

        Activities hold their demand in the half-open interval from start to end, so that one may
        begin in the period in which another ends.
        """
        ends = start + self.duration
        times, place = np.unique(np.concatenate([start, ends]), return_inverse=True)
        change = np.zeros((len(times), self.resources), np.int64)
        np.add.at(change, place[: self.activities], self.demand)
        np.subtract.at(change, place[self.activities :], self.demand)
        return times, np.cumsum(change, axis=0)
