"""An instance as arrays: L layers, E experts, G working GPUs with c slots in each layer."""

import functools
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.input.arrays import (
    InvalidFieldError,
    amounts_of,
    array_of,
    ids_of,
)
from planner.models.expert_placement.input.fields import Fields, Model, Split
from planner.models.expert_placement.input.pins import allowed_gpus
from planner.models.expert_placement.input.routing import Routing, misshapen, moe_rows, read_routing
from planner.models.expert_placement.replica_rules import ByRank, Nearest, ReplicaRule

BoolArray = NDArray[np.bool_]

MAX_ENTRIES = 100_000_000
"""Limit on layers x slots x GPUs, or on layers x slots x slots for objectives on expert pairs."""


@dataclass(frozen=True, eq=False, kw_only=True)
class View:
    """The arrays and derived sizes that the evaluator, the bounds and the methods share."""

    fields: Fields
    model: Model
    """The model, with sizes completed from the catalog and the workload."""
    profile: Routing
    """The routing that is planned on."""
    evaluation: Routing | None
    """The held-out routing, if any."""
    layers: int
    experts: int
    slots: int
    """Slots of one GPU in one layer, c."""
    fills_slots: bool
    """Whether every slot must be filled; otherwise every expert is placed exactly once."""
    working: IntArray
    """[G] index of each working GPU among all `topology.gpus`."""
    node: IntArray
    """[G] node of each GPU, counted among the nodes that have a working GPU."""
    speed: FloatArray
    distance: FloatArray
    """[G, G] cost of sending a token from one GPU to another."""
    groups: int
    """Groups that are kept on nodes; 0 without that rule."""
    current: IntArray | None
    """[L, G, any number of slots]: the current placement."""
    allowed: BoolArray | None
    """[L, G, E]: whether `pin` lets a GPU hold an expert; `None` without pins."""
    notes: tuple[str, ...]
    trial: "View | None" = None
    """For `step_load`, whose profile has all steps: the view that holds the last ones out."""

    @property
    def gpus(self) -> int:
        """The number of working GPUs, G."""
        return len(self.working)

    @property
    def nodes(self) -> int:
        """Nodes with a working GPU."""
        return int(self.node[-1]) + 1

    @property
    def width(self) -> int:
        """Slots of a layer, G x c."""
        return self.gpus * self.slots

    def rule_of(self, split: Split) -> ReplicaRule | None:
        """Return the replica rule that a value of `split` names, if it names one."""
        if split == "nearest":
            return Nearest(ranks=self.gpus, node=self.node)
        if split == "by_rank":
            degree = self.fields.topology.tensor_parallel
            return ByRank(ranks=self.gpus, node=self.node, tensor_parallel=degree)
        return None

    @property
    def node_groups(self) -> int:
        """Groups that could be kept on nodes; 0 unless several equal nodes divide them."""
        groups, sizes = self.model.groups or 1, np.bincount(self.node)
        is_uneven = groups % self.nodes or self.experts % groups or np.ptp(sizes)
        return 0 if is_uneven or self.nodes == 1 else groups

    @property
    def has_replicas(self) -> bool:
        """Whether some expert is in several slots."""
        return self.fills_slots and self.width > self.experts

    @functools.cached_property
    def rule(self) -> ReplicaRule | None:
        """The replica rule that plans are evaluated under; `None` without one or any replicas."""
        return self.rule_of(self.fields.split) if self.has_replicas else None

    @property
    def planning_rule(self) -> ReplicaRule | None:
        """`rule`, or `None` if it gives equal shares in every placement within the limits."""
        on_one_node = self.nodes == 1 or self.groups > 0
        if self.fields.split == "nearest" and on_one_node and self.fields.limits.distinct_gpus:
            return None
        return self.rule

    @property
    def splits_evenly(self) -> bool:
        """Whether replicas take equal shares in every placement within the limits."""
        return self.fields.split != "uneven" and self.planning_rule is None

    @functools.cached_property
    def price(self) -> float:
        """The penalty per move, a replica that a GPU has to fetch."""
        migration = self.fields.migration
        if migration and migration.relative_price and self.fields.balances and not migration.price:
            mean_load = self.profile.weights.sum() / self.layers / self.speed.sum()
            # Two significant digits keep the integer coefficients of the CP model small.
            return float(f"{migration.relative_price * mean_load:.2g}")
        return migration.price if migration else 0.0

    @property
    def counts_moves(self) -> bool:
        """Whether moves have a price or a limit."""
        return self.price > 0 or self.fields.limits_moves

    @property
    def sums_steps(self) -> bool:
        """Whether the objective has a peak for each of several steps, so it is not `load`."""
        return self.fields.objective == "step_load" and self.profile.step_count > 1

    @property
    def can_steady(self) -> bool:
        """Whether the option `steady` applies, which also lowers the per-step peaks."""
        is_plain = self.fields.objective == "load" and self.fields.split != "uneven"
        return is_plain and not self.counts_moves and len(self.profile.records) > 2

    @property
    def is_uniform(self) -> bool:
        """Whether all GPUs are equally far from one another."""
        return len(np.unique(self.distance[~np.eye(self.gpus, dtype=bool)])) <= 1

    @property
    def expert_bytes(self) -> float | None:
        """Size of an expert: gate, up and down projection."""
        hidden, inner = self.model.hidden, self.model.intermediate
        return 3 * hidden * inner * self.model.bytes_per_weight if hidden and inner else None

    @property
    def capacity(self) -> tuple[int, str]:
        """The maximum number of experts on a GPU over all layers, and the field that sets it."""
        limits = self.fields.limits
        capacities = [(self.layers * self.slots, "limits.slots_per_gpu")]
        if limits.experts_per_gpu is not None:
            capacities.append((limits.experts_per_gpu, "limits.experts_per_gpu"))
        if limits.memory is not None and self.expert_bytes:
            capacities.append((int(limits.memory // self.expert_bytes), "limits.memory"))
        return min(capacities)

    @property
    def slots_field(self) -> str:
        """The field that sets the slots of a GPU in this instance."""
        limits = self.fields.limits
        if limits.slots_per_gpu:
            return "limits.slots_per_gpu"
        if limits.redundant_experts is not None:
            return "limits.redundant_experts"
        return "limits.extra_slots"

    @functools.cached_property
    def decoder_layers(self) -> IntArray:
        """[L] place of each MoE layer among all decoder layers."""
        dense = self.model.dense_layers or ()
        return np.setdiff1d(np.arange(self.layers + len(dense)), dense)[: self.layers]

    @functools.cached_property
    def load_cap(self) -> FloatArray:
        """[L] token limit of a GPU of speed 1, with a rounding margin; infinite without a cap."""
        ratio = self.fields.limits.peak_to_average
        if ratio is None:
            return np.full(self.layers, np.inf)
        return np.asarray(ratio * (1 + 1e-12) * self.profile.loads.sum(axis=1) / self.speed.sum())

    @functools.cached_property
    def held(self) -> BoolArray:
        """[L, G, E]: whether a GPU holds an expert in the current placement."""
        assert self.current is not None
        return holdings(self.current, self.experts)

    @functools.cached_property
    def attention(self) -> IntArray:
        """[L + 1] GPU that dispatches each layer, and collects the one before."""
        given = self.fields.topology.attention_gpus
        if given is not None:
            return np.searchsorted(self.working, given)
        return np.minimum(np.arange(self.layers + 1) * self.gpus // self.layers, self.gpus - 1)

    @property
    def detour(self) -> FloatArray:
        """[L, G] cost from the dispatching GPU to each one, and on to the collecting GPU."""
        return self.distance[self.attention[:-1]] + self.distance.T[self.attention[1:]]

    @property
    def fan_out_levels(self) -> list[tuple[float, IntArray]]:
        """For GPUs, and nodes if they count: the cost of reaching one, and each GPU's [G]."""
        topology, gpus = self.fields.topology, np.arange(self.gpus)
        if self.fields.runtime_model != "hierarchical":
            return [(1.0, gpus)]
        return [(topology.intra_node_cost, gpus), (topology.inter_node_cost, self.node)]

    @functools.cached_property
    def gpu_classes(self) -> list[IntArray]:
        """Classes of interchangeable GPUs: permuting them in all layers changes no cost.

        Under a replica rule their order can still matter; callers have to check that.
        """
        classes: list[list[int]] = []
        for gpu in range(self.gpus):
            match = next(
                (gpus for gpus in classes[::-1] if self._are_interchangeable(gpus[0], gpu)), None
            )
            if match is None:
                classes.append([gpu])
            else:
                match.append(gpu)
        return [np.array(gpus) for gpus in classes]

    def _are_interchangeable(self, one: int, other: int) -> bool:
        fields, is_near = self.fields, bool(self.node[one] == self.node[other])
        if self.speed[one] != self.speed[other] or fields.objective == "distance":
            return False
        if self.allowed is not None and (self.allowed[:, one] != self.allowed[:, other]).any():
            return False
        if fields.balances:
            return is_near or not (self.groups or isinstance(self.planning_rule, Nearest))
        if fields.objective == "fan_out":
            return is_near or fields.runtime_model != "hierarchical"
        order = np.arange(self.gpus)
        order[[one, other]] = other, one
        return all((d[one] == d[other, order]).all() for d in (self.distance, self.distance.T))


def holdings(placed: IntArray, experts: int) -> BoolArray:
    """Return [..., G, E], whether a GPU holds an expert, of a placement [..., G, c]."""
    held = np.zeros((*placed.shape[:-1], experts + 1), dtype=bool)
    np.put_along_axis(held, placed, True, axis=-1)
    return held[..., :-1]


def compile_view(fields: Fields) -> View:
    """Return the view of fields that have passed `find_issues`; raises `InvalidFieldError`."""
    topology, model = fields.topology, fields.model.completed()
    profile, periods, notes = read_routing(fields, model)
    layers, experts = profile.records.shape[1], profile.experts
    model = model.model_copy(update={"layers": layers, "experts": experts})
    working = np.setdiff1d(np.arange(topology.gpus), topology.failed_gpus)
    node = np.unique(working // (topology.gpus // topology.nodes), return_inverse=True)[1]
    groups = (model.groups or 0) if fields.limits.groups_on_nodes else 0
    sizes = np.bincount(node)
    if groups and (groups % len(sizes) or np.ptp(sizes)):
        groups = 0
    needed = experts + (fields.limits.redundant_experts or 0)
    extra_slots = fields.limits.extra_slots if fields.limits.redundant_experts is None else 0
    view = View(
        fields=fields,
        model=model,
        profile=profile,
        evaluation=None,
        layers=layers,
        experts=experts,
        slots=fields.limits.slots_per_gpu or -(-needed // topology.gpus) + extra_slots,
        fills_slots=fields.balances or needed > experts,
        working=working,
        node=node,
        speed=np.array(topology.speeds or [1.0] * topology.gpus)[working],
        distance=_distance_matrix(fields, working, node),
        groups=groups,
        current=_current_placement(fields, model, experts, working),
        allowed=allowed_gpus(fields, layers, experts, working),
        notes=tuple(notes),
    )
    if periods is None:
        return view
    split = replace(view, profile=periods.earlier, evaluation=periods.held_out)
    return replace(view, trial=split) if fields.objective == "step_load" else split


def _distance_matrix(fields: Fields, working: IntArray, node: IntArray) -> FloatArray:
    topology, path = fields.topology, "topology.distance"
    if topology.distance is None:
        costs = np.where(node[:, None] == node, topology.intra_node_cost, topology.inter_node_cost)
        np.fill_diagonal(costs, 0.0)
        return costs
    costs = amounts_of(array_of(topology.distance, path), path)
    if costs.shape != (topology.gpus,) * 2:
        raise misshapen(path, costs, f"[{topology.gpus}, {topology.gpus}], a row for each GPU")
    if costs.diagonal().any():
        message = f"GPU {costs.diagonal().argmax()} has a non-zero distance to itself"
        raise InvalidFieldError(
            "routing-value", path, message, "Give costs, with 0 on the diagonal."
        )
    return costs[np.ix_(working, working)]


def _current_placement(
    fields: Fields, model: Model, experts: int, working: IntArray
) -> IntArray | None:
    if fields.migration is None:
        return None
    path, gpus = "migration.placement", fields.topology.gpus
    array = np.atleast_2d(array_of(fields.migration.placement, path))
    if array.ndim != 2 or array.shape[1] % gpus:
        wanted = (
            f"[layers, slots] with the same number of slots for each of {gpus} GPUs, -1 on new ones"
        )
        raise misshapen(path, array, wanted)
    rows = moe_rows(ids_of(array, path, experts)[None], model, path, are_idle=False)[0]
    return np.ascontiguousarray(rows.reshape(len(rows), gpus, -1)[:, working], dtype=np.int64)
