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
from planner.models.descriptions.hostlist import Hosts, natural
from planner.models.rank_placement.allocation import Allocation
from planner.models.rank_placement.group_bound import lower_bound
from planner.models.topologies.training_traffic import TrainingTraffic


class Groups(Record):
    """Groups of nodes without cables or rates, such as one level of Slurm's `topology.conf`."""

    kind: Literal["groups"]
    """Selects this kind of topology."""
    groups: Mapping[Name, Hosts] = Field(min_length=1)
    """The nodes of each group, as a list or a range such as `"gpu[01-16]"`."""

    @functools.cached_property
    def group_of(self) -> dict[str, str]:
        """The group of each node."""
        return {host: name for name, hosts in self.groups.items() for host in hosts}

    def issues(self) -> Iterator[Issue]:
        """Yield an error for the first node that is listed twice."""
        seen: dict[str, str] = {}
        for name, hosts in self.groups.items():
            for host in hosts:
                if host in seen:
                    message = f"`{host}` is already in the group `{seen[host]}`"
                    loc = ("topology", "groups", name)
                    yield Issue(code="name-repeated", loc=loc, message=message, fix="List it once.")
                    return
                seen[host] = name


@dataclass(frozen=True, eq=False)
class Grouping:
    """The candidates of a job in their groups. All sizes are bytes per port and training step."""

    allocation: Allocation
    traffic: TrainingTraffic

    @functools.cached_property
    def group(self) -> IntArray:
        """The group of each candidate; groups are numbered in the order of their names."""
        names = sorted(dict.fromkeys(self.allocation.leaves), key=natural)
        number = {name: at for at, name in enumerate(names)}
        return np.array([number[name] for name in self.allocation.leaves])

    @functools.cached_property
    def members(self) -> list[IntArray]:
        """The candidates of each group, in the order of their names."""
        names = self.allocation.names
        ranking = sorted(range(len(names)), key=lambda at: (self.group[at], natural(names[at])))
        return np.split(np.array(ranking), np.bincount(self.group).cumsum()[:-1])

    @functools.cached_property
    def bound(self) -> tuple[float, IntArray]:
        """Bytes that leave the groups in any order, and the nodes per group that give the bound."""
        return lower_bound(self.traffic, self.allocation.nodes, np.bincount(self.group).tolist())

    def leaving(self, order: IntArray) -> FloatArray:
        """Return the bytes of each phase that leave their group."""
        group = self.group[order]
        phases = self.allocation.phases
        return np.array([p.size[group[p.source] != group[p.target]].sum() for p in phases])

    def best_of(self, orders: Iterable[IntArray]) -> IntArray:
        """Return the first of the orders in which the fewest bytes leave the groups."""
        return min(orders, key=lambda order: self.leaving(order).sum())

    def best_fit(self) -> IntArray:
        """Return the order by group of a best-fit choice of nodes.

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
        ranking = np.concatenate(self.members)
        return self.allocation.fill(ranking[is_chosen[ranking]])
