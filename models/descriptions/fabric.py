"""The switch topology of a cluster's fabric, and the bandwidth of its uplinks.

A fabric is a leaf-spine network, a fat tree or a general graph. `Fabric` is the input record. It
accepts all fields of a topology of the routing problem `flow_splitting`, but declares only a few;
pydantic keeps the others in `model_extra`. Only the fields that decide oversubscription are read.

If a fabric lists its hosts, `Fabric.cabled` gives their wiring. Otherwise the nodes fill the leaves
in order, and `Switches.tiers` gives the uplinks that a job crosses.

In a rail-optimised fabric, each NIC of a node is on a different leaf, its rail. Planes are parallel
copies of the switches.
"""

import functools
from collections.abc import Iterator
from typing import Any, Literal, NamedTuple

from pydantic import BaseModel, ConfigDict, ValidationError, model_validator
from pydantic_core import PydanticCustomError

from planner.models.base.quantities import LinkRate
from planner.models.base.record import Count, Index, Name, Record
from planner.models.descriptions.cabled.graph import cabled_graph
from planner.models.descriptions.cabled.leaf_spine import (
    Planes,
    Rails,
    SpineGroup,
    cabled_leaf_spine,
)
from planner.models.descriptions.cabled.oversubscription import Cabled

PLAIN_FABRIC = {"rails", "latency", "hosts_per_leaf"}
"""Undeclared fields of a `Fabric` that the loader accepts without checking the fabric as a topology
of `flow_splitting`, which saves importing that problem."""

_IRREGULAR = ("failed_core_links", "planes.failed_ports", "host_rates")
"""Fields that make single links differ from the rest."""

_KIND_BY_KEY = {"pods": "fat_tree", "leaves": "leaf_spine", "links": "graph"}
"""The keys that imply a fabric's `kind`, in order of precedence."""


class Fabric(Record):
    """A topology of `flow_splitting`.

    With `hosts`, the pools name its servers. Without, the nodes of the pools fill its leaves.
    """

    model_config = ConfigDict(
        extra="allow",
        json_schema_extra={"anyOf": [{"required": [key]} for key in ("kind", *_KIND_BY_KEY)]},
    )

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
        if not isinstance(data, dict):
            return data
        for key, kind in _KIND_BY_KEY.items():
            if key in data:
                return {"kind": kind, **data}
        return data

    @property
    def missing(self) -> list[str]:
        """The fields that a fabric of this kind needs and does not have."""
        if self.kind == "graph":
            return []
        needed = ["leaves"]
        # A rail-only fabric (0 spines) has no uplinks, and `spine_groups` state their own rates.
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
        """The given fields about single links that the user is warned are not modelled.

        These are `planes.failed_ports`, and in a fabric without listed hosts all of `_IRREGULAR`.
        """
        planes = getattr(self, "planes", None)
        given = {} if self.lists_hosts else dict(self.model_extra or {})
        if isinstance(planes, dict):
            given["planes.failed_ports"] = planes.get("failed_ports")
        names = [name for name in _IRREGULAR if given.get(name)]

        # Failed switches slow the uplinks of the leaves, but not those of the pods.
        if self.kind == "fat_tree" and given.get("failed_switches"):
            names.append("failed_switches")
        return names

    @functools.cached_property
    def switches(self) -> "Switches | None":
        """The tiers of the fabric; `None` for a graph, or where a field is invalid."""
        if self.kind == "graph" or self.missing:
            return None
        try:
            fields = self._with_spine_groups()
            # The reader of cabled fabrics returns the uplink rate of each leaf that has hosts,
            # failed links or overridden links. Passing no hosts leaves just the irregular leaves.
            uplinks = cabled_leaf_spine(fields | {"hosts": {}}).uplinks
            return Switches.model_validate(fields | {"irregular_uplinks": uplinks})
        except (ValidationError, PydanticCustomError):  # The latter is for a malformed range.
            return None

    @functools.cached_property
    def cabled(self) -> Cabled | None:
        """The wiring of the servers; `None` unless the fabric `lists_hosts` and is valid."""
        if not self.lists_hosts or self.missing:
            return None
        try:
            if self.kind == "graph":
                return cabled_graph(self.model_extra or {}, self.link_rate)
            return cabled_leaf_spine(self._with_spine_groups())
        except (ValidationError, PydanticCustomError):  # The latter is for a malformed range.
            return None

    def _with_spine_groups(self) -> dict[str, Any]:
        """Return the undeclared fields and `spines`, with the links given as `spine_groups`.

        A spine group is a set of spines with equal links. A fabric without groups gets one.
        """
        extra = self.model_extra or {}
        spine_groups = extra.get("spine_groups") or []
        if not spine_groups and self.spines:
            group = {
                "count": _count(self.spines),
                "link_rate": f"{self.link_rate!r} B/s",
                "parallel_links": self.parallel_links,
            }
            spine_groups = [group]
        return extra | {
            "leaves": self.leaves,
            "spines": self.spines or None,
            "spine_groups": spine_groups,
        }


def _count(nodes: int | tuple[str, ...]) -> int:
    """Return the number of switches that are given as a count or as names."""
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


class CrossedTier(NamedTuple):
    """A level of switches whose uplinks a job uses."""

    name: str
    """`leaf` or `pod`."""
    nodes_per_switch: int
    uplinks: list[float]
    """For each node of the job, the bytes per second of all uplinks of its switch."""


class Switches(BaseModel, defer_build=True):
    """The fields of a leaf-spine fabric or fat tree that decide how oversubscribed it is.

    With rails, the leaves that the NICs of one node are cabled to count as one.
    """

    leaves: int | tuple[str, ...]
    irregular_uplinks: dict[str, float]
    """Uplink bytes per second of each leaf that has failed or overridden links."""
    spine_groups: tuple[SpineGroup, ...]
    hosts_per_leaf: Count | None = None
    planes: Planes | None = None
    rails: Rails | None = None
    """`None` unless it is rail-optimised. `rails.forward` says that NVLink relays between rails."""
    pods: Count = 1
    """Groups of leaves and spines that core switches connect; 1 unless it is a fat tree."""
    cores_per_spine: Count | None = None
    core_parallel_links: Count = 1
    core_rate: LinkRate | None = None

    def tiers(self, job: list[int], nodes: int, nics: int) -> Iterator[CrossedTier]:
        """Yield each tier whose uplinks a job uses: first the leaves, then the pods.

        All `nodes` of the fabric, with `nics` NICs each, fill the leaves in order. `job` has the
        positions of the job's nodes among them.
        """
        # A leaf group is the leaves of one node: one per rail. For example, 16 leaves with 8 rails
        # form 2 groups. `hosts_per_leaf` counts NIC ports, not nodes.
        rails = nics if self.rails else 1
        ports_per_leaf = nics // rails  # Of one node.
        leaf_groups = max(1, _count(self.leaves) // rails)
        if self.hosts_per_leaf is None:
            nodes_per_leaf = -(-nodes // leaf_groups)  # Rounded up.
        else:
            nodes_per_leaf = min(nodes, max(1, self.hosts_per_leaf // ports_per_leaf))

        # A job within one leaf group needs uplinks only if NVLink does not relay between rails.
        changes_rail = self.rails is not None and not self.rails.forward
        if _spanned(job, nodes_per_leaf) <= 1 and not changes_rail:
            return

        planes = self.planes.count if self.planes else 1
        regular_uplinks = planes * sum(
            group.count * group.parallel_links * group.link_rate for group in self.spine_groups
        )
        # Leaves that are only counted have the names `leaf0`, `leaf1` and so on.
        leaf_names = dict(enumerate(self.leaves)) if isinstance(self.leaves, tuple) else {}

        @functools.cache
        def group_uplinks(group: int) -> float:
            """Return the uplink rate of a leaf group, in which the slowest rail sets the pace."""
            leaves = range(group * rails, (group + 1) * rails)
            names = [leaf_names.get(leaf, f"leaf{leaf}") for leaf in leaves]
            return rails * min(self.irregular_uplinks.get(name, regular_uplinks) for name in names)

        leaf_uplinks = [group_uplinks(position // nodes_per_leaf) for position in job]
        yield CrossedTier("leaf", nodes_per_leaf, leaf_uplinks)

        nodes_per_pod = min(nodes, nodes_per_leaf * max(1, leaf_groups // self.pods))
        if self.cores_per_spine and self.core_rate and _spanned(job, nodes_per_pod) > 1:
            # Joined planes share their spines.
            spine_copies = 1 if self.planes and self.planes.joined else planes
            spines = spine_copies * sum(group.count for group in self.spine_groups)
            pod_uplinks = spines * self.cores_per_spine * self.core_parallel_links * self.core_rate
            yield CrossedTier("pod", nodes_per_pod, [pod_uplinks] * len(job))


def _spanned(positions: list[int], size: int) -> int:
    """Return in how many blocks of `size` consecutive nodes some positions lie."""
    return len({position // size for position in positions})
