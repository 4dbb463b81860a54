"""The terms of a labelling problem as joint tables over their variables."""

import functools
import math
from collections import defaultdict
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding.certificate import CountSplit, Split, WorkingSplit
from planner.models.operator_sharding.tables.costs import Costs, End, Memo, Term, Variable, scaled

Scope = tuple[int, ...]
Factor = tuple[Scope, FloatArray]
"""Variables in rising order, and a table with an axis for each."""

MOST_STORED = 30_000_000
"""Entries of a table that is kept."""
MOST_JOINED = 1_000_000_000
"""Entries of the sum from which one variable is minimised out, a slice at a time."""
_CROWDED = 50_000
"""Two readers get proxies from so many pairs of signatures on; more readers always do."""


@dataclass(frozen=True, slots=True)
class Region:
    """The plans of one case of a proof."""

    above: float = -math.inf
    cap: float = math.inf
    """The largest working set has more bytes than `above`, and at most so many."""
    banned: frozenset[tuple[int, int]] = frozenset()
    """Variables with values that they do not have."""
    quotas: tuple[CountSplit, ...] = ()
    """Counts that are at most their `most`. Like memory they are priced, not enforced."""

    def halves(self, split: Split, costs: Costs) -> tuple["Region", "Region"]:
        """Return two regions that together hold all plans of this one."""
        if isinstance(split, WorkingSplit):
            low = replace(self, cap=min(self.cap, split.cap))
            return low, replace(self, above=max(self.above, split.cap))
        if isinstance(split, CountSplit):
            # More than k of n have these values where at most n - k - 1 have others.
            values = set(range(len(costs.variables[split.variables[0]].domain))) - set(split.values)
            most = len(split.variables) - split.most - 1
            other = CountSplit(variables=split.variables, values=tuple(sorted(values)), most=most)
            few = replace(self, quotas=(*self.quotas, split))
            return few, replace(self, quotas=(*self.quotas, other))
        count = len(costs.variables[split.variable].domain)
        every = {(split.variable, value) for value in range(count)}
        named = every & {(split.variable, value) for value in split.values}
        first = replace(self, banned=self.banned | (every - named))
        return first, replace(self, banned=self.banned | named)

    def floor(self, costs: Costs) -> float:
        """Return bytes that the largest working set has at least; infinite without any plan."""
        levels = costs.levels
        return float(levels[(levels > self.above) & (levels <= self.cap)].min(initial=np.inf))


class Factors:
    """The scopes of the tables of a problem; the tables are made when first asked for.

    Variables with one value are in no scope. Each of several readers of a tensor may have a
    proxy, numbered after the variables, that tells only which placement it wants.
    """

    def __init__(self, costs: Costs) -> None:
        self.costs, self._memo = costs, Memo()
        self.sizes = [len(each.domain) for each in costs.variables]
        by_tensor, self._groups = defaultdict(list), defaultdict[Scope, list[Term]](list)
        for term in costs.terms:
            by_tensor[term.tensor].append(term)
        for terms in by_tensor.values():
            for term in self._with_proxies(terms):
                ends = {end.variable for end in (term.source, *term.readers)}
                self._groups[tuple(sorted(x for x in ends if self.sizes[x] > 1))].append(term)
        own = [(number,) * (len(each.domain) > 1) for number, each in enumerate(costs.variables)]
        self.scopes: list[Scope] = [*own, *self._groups]

    def entries(self, scope: Scope | set[int]) -> int:
        """Return the size of a table over some variables."""
        return math.prod([self.sizes[each] for each in scope])

    def priced(
        self, price: float | None, region: Region, tolls: tuple[float, ...] = ()
    ) -> list[Factor]:
        """Return tables of seconds + `price` x resident bytes, or of bytes alone for `None`.

        A value that a quota of the region counts pays the toll of that quota.
        """

        def mixed(seconds: FloatArray, resident: FloatArray) -> FloatArray:
            if price is None:
                return scaled(seconds, 0.0) + resident
            return seconds + price * resident if price and resident.any() else seconds

        def own(each: Variable, extras: list[tuple[Scope, float]]) -> FloatArray:
            table = np.where(each.working > region.cap, np.inf, mixed(each.seconds, each.resident))
            for values, extra in extras:
                table[list(values)] += extra
            return table.squeeze()

        memo, extras = Memo(), defaultdict[int, list[tuple[Scope, float]]](list)
        for variable, value in sorted(region.banned):
            extras[variable].append(((value,), math.inf))
        for quota, toll in zip(region.quotas, tolls, strict=False):
            for variable in quota.variables if toll else ():
                extras[variable].append((quota.values, toll))
        tables = [
            memo.once((id(each.seconds), id(each.resident), *extras[at]), own, each, extras[at])
            for at, each in enumerate(self.costs.variables)
        ]
        tables += [memo.once(id(pair), mixed, *pair) for pair in self._joint]
        return list(zip(self.scopes, tables, strict=True))

    @functools.cached_property
    def kinds(self) -> list[object]:
        """For each table a key that equal tables share."""
        keys: list[object] = [(id(x.seconds), id(x.resident)) for x in self.costs.variables]
        for scope, terms in self._groups.items():
            axis = {variable: place for place, variable in enumerate(scope)}
            keys.append(
                tuple(
                    (
                        id(term.table),
                        *((axis.get(v), id(x)) for v, x in (term.source, *term.readers)),
                    )
                    for term in terms
                )
            )
        return keys

    @functools.cached_property
    def _joint(self) -> list[list[FloatArray]]:
        memo, keys = Memo(), self.kinds[len(self.costs.variables) :]
        groups = zip(keys, self._groups.items(), strict=True)
        return [memo.once(key, self._tables, *group) for key, group in groups]

    def _tables(self, scope: Scope, terms: list[Term]) -> list[FloatArray]:
        """Return the seconds and the bytes of the terms of one scope."""
        sums: list[FloatArray] = [np.zeros([self.sizes[each] for each in scope]), np.zeros(())]
        for term in terms:
            places = (
                place.reshape([-1 if each == variable else 1 for each in scope])
                for variable, place in (term.source, *term.readers)
            )
            sums[term.is_memory] = sums[term.is_memory] + term.spread(*places)
        return sums

    def _with_proxies(self, terms: list[Term]) -> list[Term]:
        crowd = {end.variable for term in terms if len(term.readers) > 1 for end in term.readers}
        if len(crowd) < 2 or (len(crowd) == 2 and self.entries(crowd) < _CROWDED):
            return terms
        places = defaultdict(list)
        for term in terms:
            for variable, place in (term.source, *term.readers):
                places[variable].append(place)
        links, stands = [], dict[tuple[int, int], End]()
        for variable in sorted(crowd):
            old = places[variable]
            new, which, own, same = self._memo.once(tuple(map(id, old)), _classes, old)
            if len(own) < self.sizes[variable]:
                proxy = len(self.sizes)
                self.sizes.append(len(own))
                stands |= {(variable, id(a)): End(proxy, b) for a, b in zip(old, new, strict=True)}
                ends = End(proxy, own), (End(variable, which),)
                links.append(Term("proxy", terms[0].tensor, *ends, same))

        def moved(end: End) -> End:
            return stands.get((end.variable, id(end.place)), end)

        return links + [
            term._replace(source=moved(term.source), readers=tuple(map(moved, term.readers)))
            for term in terms
        ]


def _classes(places: list[IntArray]) -> tuple[list[IntArray], IntArray, IntArray, FloatArray]:
    """Return the places by class of values, each value's class, the classes, and their link."""
    _, first, which = np.unique(places, axis=1, return_index=True, return_inverse=True)
    order, own = np.argsort(first), np.arange(len(first))
    link = np.where(own[:, None] == own, 0.0, np.inf)
    return [each[first[order]] for each in places], np.argsort(order)[which.ravel()], own, link
