"""A job on groups of nodes whose cables and rates are unknown: the bytes that leave the groups."""

import functools
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Literal

import numpy as np
from pydantic import Field

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue
from planner.models.base.record import Name, Record
from planner.models.descriptions.hostlist import Hosts
from planner.models.descriptions.levels import group_of
from planner.models.rank_placement.allocation import Allocation
from planner.models.rank_placement.group_bound import lower_bound
from planner.models.topologies.training_traffic import TrainingTraffic


class Groups(Record):
    """Groups of nodes without cables or rates, such as the switches of Slurm's `topology.conf`."""

    kind: Literal["groups"]
    """Selects this kind of topology."""
    groups: Mapping[Name, Hosts] = Field(min_length=1)
    """The nodes of each group, as a list or a range such as `"gpu[01-16]"`."""
    further_groups: tuple[Mapping[Name, Hosts], ...] = Field(default=(), max_length=32)
    """Further levels, each with the nodes of `groups`, such as the leaves below pods. The traffic
    on a level decides between orders that are equal on all levels before it."""
    domains: Mapping[Name, Hosts] = {}
    """The nodes of each NVLink domain. They are compared before all other levels."""

    @functools.cached_property
    def group_of(self) -> dict[str, str]:
        """The group of each node."""
        return group_of(self.groups)

    def issues(self) -> Iterator[Issue]:
        """Yield an error for the first node that a level lists twice, adds or lacks."""
        levels: dict[tuple[str | int, ...], Mapping[str, Hosts]]
        levels = {("topology", "groups"): self.groups, ("topology", "domains"): self.domains}
        levels |= {
            ("topology", "further_groups", at): x for at, x in enumerate(self.further_groups)
        }
        for loc, groups in levels.items():
            seen: dict[str, str] = {}
            for name, host in ((name, host) for name, hosts in groups.items() for host in hosts):
                if host in seen:
                    message, fix = (
                        f"`{host}` is already in the group `{seen[host]}`",
                        "List it once.",
                    )
                    yield Issue(code="name-repeated", loc=(*loc, name), message=message, fix=fix)
                    return
                seen[host] = name
            known = self.group_of.keys()
            if odd := seen.keys() - known if "domains" in loc else seen.keys() ^ known:
                message = f"this level and `groups` differ in the node `{min(odd)}`"
                yield Issue(code="unknown-node", loc=loc, message=message, fix="List it in both.")
                return


@dataclass(frozen=True, eq=False)
class Grouping:
    """The candidates of a job in their groups. All sizes are bytes per port and training step."""

    allocation: Allocation
    traffic: TrainingTraffic
    further: tuple["Grouping", ...] = ()
    """The same job on each level of `further_groups`."""

    @property
    def levels(self) -> tuple["Grouping", ...]:
        """All levels, in the order in which they are compared."""
        return (self, *self.further)

    @functools.cached_property
    def group(self) -> IntArray:
        """The group of each candidate; groups are numbered in the order of their paths."""
        names = dict.fromkeys(self.allocation.leaves[at] for at in self.allocation.by_path)
        number = {name: at for at, name in enumerate(names)}
        return np.array([number[name] for name in self.allocation.leaves])

    @functools.cached_property
    def members(self) -> list[IntArray]:
        """The candidates of each group, in the order of their paths."""
        by_path = self.allocation.by_path
        ranking = by_path[np.argsort(self.group[by_path], kind="stable")]
        return np.split(ranking, np.bincount(self.group).cumsum()[:-1])

    @functools.cached_property
    def bound(self) -> tuple[float, IntArray]:
        """Bytes that leave the groups in any order, and the nodes per group that give the bound."""
        return lower_bound(self.traffic, self.allocation.nodes, np.bincount(self.group).tolist())

    def leaving(self, order: IntArray) -> FloatArray:
        """Return the bytes of each phase that leave their group."""
        group = self.group[order]
        phases = self.allocation.phases
        return np.array([p.size[group[p.source] != group[p.target]].sum() for p in phases])

    def crossings(self, order: IntArray) -> int:
        """Return the number of flows per port that leave their group."""
        group = self.group[order]
        return sum(int((group[p.source] != group[p.target]).sum()) for p in self.allocation.phases)

    def by_level(self, order: IntArray) -> list[float]:
        """Return the bytes that leave the groups of each level."""
        return [float(level.leaving(order).sum()) for level in self.levels]

    def best_of(self, orders: Iterable[IntArray]) -> IntArray:
        """Return the first of the orders with the lexicographically least `by_level`."""
        # Rounding errors on one level must not overrule a saving on the next.
        return min(orders, key=lambda order: [float(f"{x:.12g}") for x in self.by_level(order)])

    def best_fit(self) -> IntArray:
        """Return the order by path of a best-fit choice of nodes.

        For each pool it takes the groups with most candidates, and last the smallest that suffices.
        """
        pool = self.allocation.pool
        is_chosen = np.zeros(len(pool), bool)
        for each, needed in enumerate(np.bincount(pool[: self.allocation.nodes])):
            missing = needed
            offers = sorted((at[pool[at] == each] for at in self.members), key=len, reverse=True)
            while missing:
                if len(offers[0]) < missing:
                    taken = offers.pop(0)
                else:
                    taken = min((at for at in offers if len(at) >= missing), key=len)[:missing]
                is_chosen[taken] = True
                missing -= len(taken)
        ranking = self.allocation.by_path
        return self.allocation.fill(ranking[is_chosen[ranking]])
