"""The switches of a fabric, and how much of the NICs' rate their uplinks carry."""

import functools
from collections.abc import Iterator
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, ValidationError, model_validator

from planner.models.base.quantities import LinkRate
from planner.models.base.record import Count, Index, Name, Record
from planner.models.descriptions.cabled import (
    Cabled,
    Planes,
    Rails,
    SpineGroup,
    cabled_graph,
    cabled_leaf_spine,
)

PLAIN_FABRIC = {"rails", "latency", "hosts_per_leaf"}
"""Further fields of a fabric that are accepted without importing `flow_splitting`."""

_IRREGULAR = ("failed_core_links", "planes.failed_ports", "host_rates")
"""Fields that make single links differ from the rest."""


class Fabric(Record):
    """A topology of `flow_splitting`.

    With `hosts`, the pools name its servers. Without, the nodes of the pools fill its leaves.
    """

    model_config = ConfigDict(extra="allow")

    kind: Literal["leaf_spine", "fat_tree", "graph"]
    """Topology type; the other fields are those of the same `kind` in `flow_splitting`."""
    leaves: Count | tuple[Name, ...] | None = None
    """Number or names of the leaves of a `leaf_spine`."""
    spines: Index | tuple[Name, ...] | None = None
    """Number or names of its spines; 0 for a rail-only fabric."""
    link_rate: LinkRate | None = None
    """Rate of one link between switches, per direction."""
    parallel_links: Count = 1
    """Links between each leaf and each spine."""

    @model_validator(mode="before")
    @classmethod
    def _with_kind(cls, data: Any) -> Any:
        """Infer a missing `kind` from the keys."""
        for key, kind in (("pods", "fat_tree"), ("leaves", "leaf_spine"), ("links", "graph")):
            if isinstance(data, dict) and key in data:
                return {"kind": kind, **data}
        return data

    @property
    def missing(self) -> list[str]:
        """The fields that a fabric of this kind needs and does not have."""
        if self.kind == "graph":
            return []
        needed = ["leaves"]
        if self.spines != 0 and not getattr(self, "spine_groups", None):
            needed += ["spines", "link_rate"]
        if self.kind == "fat_tree":
            needed += ["pods", "cores_per_spine", "core_rate"]
        return [name for name in needed if not getattr(self, name, None)]

    @property
    def lists_hosts(self) -> bool:
        """Whether the fabric says itself where the servers are cabled."""
        return bool(getattr(self, "hosts", None))

    @property
    def irregular(self) -> list[str]:
        """The fields that are given and that `switches`, or `cabled`, leaves out."""
        planes = getattr(self, "planes", None)
        given = {} if self.lists_hosts else dict(self.model_extra or {})
        if isinstance(planes, dict):
            given["planes.failed_ports"] = planes.get("failed_ports")
        return [name for name in _IRREGULAR if given.get(name)]

    @functools.cached_property
    def switches(self) -> "Switches | None":
        """The tiers of the fabric; `None` for a graph, or where a field is invalid."""
        if self.kind == "graph" or self.missing:
            return None
        try:
            uplinks = cabled_leaf_spine(self._grouped() | {"hosts": {}}).uplinks
            return Switches.model_validate(
                self._grouped() | {"leaves": self.leaves, "own_uplinks": uplinks}
            )
        except ValidationError:
            return None

    @functools.cached_property
    def cabled(self) -> Cabled | None:
        """The wiring of a fabric that `lists_hosts`; else `None`, as where a field is invalid."""
        if not self.lists_hosts or self.missing:
            return None
        try:
            if self.kind == "graph":
                return cabled_graph(self.model_extra or {}, self.link_rate)
            return cabled_leaf_spine(self._grouped())
        except ValidationError:
            return None

    def _grouped(self) -> dict[str, Any]:
        """Return the further fields, with the spines as `spine_groups`."""
        extra = self.model_extra or {}
        spines = {
            "count": _count(self.spines or 0),
            "link_rate": f"{self.link_rate!r} B/s",
            "parallel_links": self.parallel_links,
        }
        return extra | {
            "spines": self.spines or None,
            "spine_groups": extra.get("spine_groups") or ([spines] if self.spines else []),
        }


def _count(nodes: int | tuple[str, ...]) -> int:
    return nodes if isinstance(nodes, int) else len(nodes)


class Switch(Record):
    """Consecutive GPUs below one leaf or pod. With rails, the leaves of a node count as one.

    The entries of a tier follow the rank order. Further GPUs repeat them, on switches of their own.
    """

    tier: Literal["leaf", "pod"] = "leaf"
    """Level of the tree."""
    name: Name
    """Entries of a tier with the same name share their uplinks, also between pools."""
    gpus: Count
    """Number of GPUs."""
    uplinks: LinkRate
    """Line rate of all its uplinks together, per direction."""
    rails: Count = 1
    """Rails between which an all-to-all must use the uplinks; 1 if NVLink relays it (PXN)."""


class Switches(BaseModel, defer_build=True):
    """The fields of a leaf-spine fabric or fat tree that decide how much it blocks.

    With rails, the leaves that the NICs of one node are cabled to count as one.
    """

    leaves: int | tuple[str, ...]
    own_uplinks: dict[str, float]
    """Bytes per second of the leaves with failed or overridden links."""
    spine_groups: tuple[SpineGroup, ...]
    hosts_per_leaf: Count | None = None
    planes: Planes | None = None
    rails: Rails | None = None
    pods: Count = 1
    cores_per_spine: Count | None = None
    core_rate: LinkRate | None = None

    def tiers(
        self, job: list[int], nodes: int, nics: int
    ) -> Iterator[tuple[str, int, list[float]]]:
        """Yield each tier that a job crosses, its nodes per switch, and each node's uplink B/s.

        `job` has the positions of its nodes among all `nodes`, which fill the leaves in order.
        """
        rails = nics if self.rails else 1
        ports = nics // rails  # Of one node on one leaf.
        groups = max(1, _count(self.leaves) // rails)
        if self.hosts_per_leaf is None:
            nodes_per_leaf = -(-nodes // groups)
        else:
            nodes_per_leaf = min(nodes, max(1, self.hosts_per_leaf // ports))
        changes_rail = self.rails is not None and not self.rails.forward
        if _spanned(job, nodes_per_leaf) <= 1 and not changes_rail:
            return

        planes = self.planes.count if self.planes else 1
        uplinks = planes * sum(
            group.count * group.parallel_links * group.link_rate for group in self.spine_groups
        )
        names = dict(enumerate(self.leaves)) if isinstance(self.leaves, tuple) else {}

        @functools.cache
        def slowest_rail(group: int) -> float:
            leaves = range(group * rails, (group + 1) * rails)
            return min(self.own_uplinks.get(names.get(at, f"leaf{at}"), uplinks) for at in leaves)

        yield "leaf", nodes_per_leaf, [rails * slowest_rail(at // nodes_per_leaf) for at in job]
        nodes_per_pod = min(nodes, nodes_per_leaf * max(1, groups // self.pods))
        if self.cores_per_spine and self.core_rate and _spanned(job, nodes_per_pod) > 1:
            copies = 1 if self.planes and self.planes.joined else planes
            spines = copies * sum(group.count for group in self.spine_groups)
            yield "pod", nodes_per_pod, [spines * self.cores_per_spine * self.core_rate] * len(job)


def _spanned(positions: list[int], size: int) -> int:
    """Return in how many blocks of `size` consecutive nodes some positions lie."""
    return len({position // size for position in positions})
