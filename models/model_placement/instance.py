"""The input of model placement, its validation, and its conversion to arrays."""

import functools
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Annotated, Literal, NamedTuple

import numpy as np
from pydantic import Field
from pydantic_core import PydanticCustomError

from planner.models.base.errors import Issue, repeated
from planner.models.base.instance import Instance
from planner.models.base.numbers import SHARE
from planner.models.base.quantities import FREQUENCY, AnySize, Duration, Quantity, Rate, Size
from planner.models.base.readable import counted
from planner.models.base.record import Count, Index, Name, Record, Text
from planner.models.base.rows import RowError, or_file
from planner.models.base.sidecar import Sidecar
from planner.models.model_placement.pins import pin_matrix, unknown_names
from planner.models.model_placement.request_rates import read_requests
from planner.models.model_placement.view import ROUNDING_FACTOR, View

MAX_NODES = 1_024
MAX_OPTIONS = 200_000
"""Limit on copies x kinds of node, to which the size of the LP relaxation is proportional."""


class Model(Record):
    """A model or an adapter."""

    name: Name
    """Name used in requests."""
    size: Size | None = None
    """GPU memory that it needs; optional if nodes have only `slots`."""
    cache: AnySize = 0.0
    """GPU memory beside `size` while it is loaded, for its server's KV cache and activations. A
    `cluster` without `reserved` or a lowered `job.memory_share` makes it 1 GB, except for
    adapters and in version 1."""
    rate: Annotated[float, Field(ge=0), Quantity(FREQUENCY)] | None = None
    """Requests per second; by default counted in the `trace`."""
    run_time: Duration = 0.0
    """Node time per request: 1 / throughput, not the latency within a batch."""
    load_time: Duration | None = None
    """Measured load time; by default `size` divided by the node's `load_bandwidth`."""
    replicas: Index = 0
    """Minimum number of nodes on which it is resident; one or more also pins it."""
    pinned: bool = False
    """Whether it is resident wherever it is served, and never evicted."""
    path: Text | None = None
    """Path from which servers load the adapter; by default its name."""

    @property
    def loaded_size(self) -> float:
        """Bytes of GPU memory that it takes while it is loaded."""
        return (self.size or 0) + self.cache


class Node(Record):
    """A GPU, or a group of GPUs that hold models together. Omitted limits do not apply."""

    name: Name
    """Node name; with `count` above 1, an index from 0 is appended."""
    count: Count = 1
    """Number of such nodes."""
    memory: Size | None = None
    """GPU memory."""
    reserved: AnySize = 0.0
    """Part of `memory` for KV cache, base model and router."""
    spare: AnySize = 0.0
    """Additional part of `memory` kept free for on-demand models."""
    slots: Count | None = None
    """Maximum number of models loaded at once."""
    spare_slots: Index = 0
    """How many of the `slots` are kept free for on-demand models."""
    host_memory: AnySize | None = None
    """Host memory, which must hold all on-demand models of the node."""
    load_bandwidth: Rate | None = None
    """Bandwidth from host to GPU memory, for the whole node."""


class Limits(Record):
    """Constraints on the plan."""

    busy: Annotated[float, Field(ge=0.001, le=1), SHARE] = 0.8
    """Maximum fraction of time that a node spends running requests."""


class ModelPlacement(Instance):
    """Choose which `models` stay resident on which `nodes` to minimise cold-start latency."""

    problem: Literal["model_placement"]
    """Name of the problem in the catalog."""
    schema_version: Literal[1, 2]
    models: tuple[Model, ...] = Field(min_length=1, max_length=20_000)
    """The models or adapters to serve."""
    nodes: tuple[Node, ...] = Field(min_length=1, max_length=1_024)
    """The GPUs that serve them."""
    limits: Limits = Limits()
    """Constraints on the plan."""
    trace: Annotated[Sidecar | None, or_file(None)] = None
    """Requests: the columns `model` and `time` or `timestamp`. Times are dates with the year first,
    or numbers in the unit of the header (`time_ms`), else in `unit`, else in seconds."""
    batch: Count = 8
    """Requests per batch, for the metric `models_per_batch`."""
    pin: Annotated[Mapping[Name, Name | tuple[Name, ...]], Field(max_length=20_000)] = {}
    """Keeps a model resident on a node, or on each node of a list; it may have further resident
    copies. Model names may contain `*`."""

    def node_names(self) -> list[str]:
        """Return the name of every single node."""
        names = []
        for node in self.nodes:
            if node.count > 1:
                names += [f"{node.name}{index}" for index in range(node.count)]
            else:
                names.append(node.name)
        return names

    @functools.cached_property
    def view(self) -> "View":
        """Everything as arrays."""
        return compile_view(self)

    def _unused(self) -> Iterator[tuple[str, str]]:
        if all(model.load_time is not None for model in self.models):
            yield "nodes[*].load_bandwidth", "every model has its own `load_time`"
        if not any(node.memory for node in self.nodes):
            yield "models[*].cache", "no node has a `memory`"

    def summary(self) -> str:
        """Return one line: models, nodes and load."""
        view = self.view
        nodes = len(view.nodes)
        load = f"{view.rate.sum():.3g} requests per second, {view.work.sum() / nodes:.0%} busy"
        return f"{counted(len(view.models), 'model')} on {counted(nodes, 'node')}; {load}"

    def cross_check(self) -> Iterator[Issue]:
        """Yield the errors of models, nodes and trace."""
        issues = [*_model_issues(self), *_node_issues(self)]
        if not issues:
            issues = _pin_issues(self)
        if issues:
            yield from issues
            return

        # Building the view reads the trace, whose rows or `unit` may be invalid.
        try:
            view = self.view
        except RowError as error:
            yield error.issue
            return
        except PydanticCustomError as error:
            yield _issue(error.type, error.message(), "Write `s` or `ms`.", "trace", "unit")
            return

        if not view.rate.any():
            fix = "Give at least one model a positive rate."
            yield _issue("out-of-range", "every rate is zero", fix, "models")


def _issue(code: str, message: str, fix: str, *loc: str | int) -> Issue:
    return Issue(code=code, loc=loc, message=message, fix=fix)


def _model_issues(instance: ModelPlacement) -> Iterator[Issue]:
    """Yield the optional fields that a model needs in this instance, and repeated names."""
    limits_bytes = any(node.memory or node.host_memory is not None for node in instance.nodes)
    has_bandwidths = all(node.load_bandwidth for node in instance.nodes)

    for index, model in enumerate(instance.models):
        # Each missing field, with the alternative to giving it.
        missing = {}
        if model.size is None and limits_bytes:
            missing["size"] = "limit the nodes by `slots` alone"
        if model.rate is None and instance.trace is None:
            missing["rate"] = "a `trace`"
        if model.load_time is None and not (model.size and has_bandwidths):
            missing["load_time"] = "`size` and every `load_bandwidth`"

        for field, alternative in missing.items():
            message = f"`{model.name}` has no `{field}`"
            yield _issue("missing-key", message, f"Give it, or {alternative}.", "models", index)

    yield from repeated(("models",), (model.name for model in instance.models))


def _node_issues(instance: ModelPlacement) -> Iterator[Issue]:
    """Yield missing or inconsistent limits, an instance that is too large, and repeated names."""
    for index, node in enumerate(instance.nodes):
        memory = node.memory or 0
        slots = node.slots or 0
        if not (memory or slots):
            message = f"`{node.name}` has neither `memory` nor `slots`"
            yield _issue("missing-key", message, "Give one or both.", "nodes", index)
        elif node.reserved + node.spare > memory or node.spare_slots > slots:
            message = f"`{node.name}` reserves more than its `memory` or `slots`"
            fix = "Lower `reserved`, `spare` or `spare_slots`."
            yield _issue("out-of-range", message, fix, "nodes", index)

    nodes = sum(node.count for node in instance.nodes)
    kinds = _count_kinds(instance)
    copies = sum(model.replicas or 1 for model in instance.models)
    if nodes > MAX_NODES or copies * kinds > MAX_OPTIONS:
        message = f"{copies:,} copies on {nodes:,} nodes of {counted(kinds, 'kind')} are too many"
        fix = (
            f"Split the instance: the limits are {MAX_NODES:,} nodes and {MAX_OPTIONS:,} copies "
            "x node kinds."
        )
        yield _issue("out-of-range", message, fix, "nodes")
        return

    # An entry may stand for several nodes, so the position of a repeated name is not reported.
    for issue in repeated(("nodes",), instance.node_names()):
        yield replace(issue, loc=("nodes",))


def _pin_issues(instance: ModelPlacement) -> list[Issue]:
    """Return the unknown names in `pin`, or else whether it requires too many copies."""
    if not instance.pin:
        return []

    model_names = [model.name for model in instance.models]
    node_names = instance.node_names()
    if issues := list(unknown_names(instance.pin, model_names, node_names)):
        return issues

    pinned_copies = pin_matrix(instance.pin, model_names, node_names).sum(axis=1)
    copies = np.maximum(pinned_copies, [model.replicas or 1 for model in instance.models]).sum()
    if copies * _count_kinds(instance) > MAX_OPTIONS:
        fix = f"Pin fewer: the limit is {MAX_OPTIONS:,} copies x node kinds."
        return [_issue("out-of-range", f"{copies:,} copies are too many", fix, "pin")]
    return []


class _NodeKind(NamedTuple):
    """What distinguishes nodes from each other; an absent limit is infinite."""

    memory: float
    """GPU memory without the reserved part."""
    slots: float
    spare_memory: float
    spare_slots: float
    host_memory: float
    load_bandwidth: float


def _kind_of(node: Node) -> _NodeKind:
    return _NodeKind(
        memory=(node.memory or np.inf) - node.reserved,
        slots=node.slots or np.inf,
        spare_memory=node.spare,
        spare_slots=node.spare_slots,
        host_memory=np.inf if node.host_memory is None else node.host_memory,
        load_bandwidth=node.load_bandwidth or np.inf,
    )


def _count_kinds(instance: ModelPlacement) -> int:
    return len({_kind_of(node) for node in instance.nodes})


def compile_view(instance: ModelPlacement) -> View:
    """Return the arrays of a valid instance."""
    # An omitted rate or load time becomes NaN.
    models = instance.models
    model_names = [model.name for model in models]
    size, rate, measured_load_time, run_time = np.array(
        [(model.size or 0, model.rate, model.load_time, model.run_time) for model in models], float
    ).T
    loaded_size = np.array([model.loaded_size for model in models], float)
    trace = None
    if instance.trace is not None:
        trace, rate = read_requests(instance.trace, model_names, rate)

    # The nodes, and their distinct kinds in sorted order.
    node_names = instance.node_names()
    nodes = [_kind_of(node) for node in instance.nodes for _ in range(node.count)]
    kinds = sorted(set(nodes))
    index_of_kind = {kind: index for index, kind in enumerate(kinds)}
    capacity = [
        (n.memory - n.spare_memory, n.slots - n.spare_slots, n.host_memory, instance.limits.busy)
        for n in nodes
    ]

    # `pins` is [models, nodes]. The load times and the waiting below are [models, kinds].
    pins = pin_matrix(instance.pin, model_names, node_names)
    replicas = np.array([max(model.replicas, 1 if model.pinned else 0) for model in models])
    replicas = np.maximum(replicas, pins.sum(axis=1))

    transfer_time = size[:, None] / np.array([kind.load_bandwidth for kind in kinds])
    is_unmeasured = np.isnan(measured_load_time)
    load_time = np.where(is_unmeasured[:, None], transfer_time, measured_load_time[:, None])

    # A model can be loaded where it fits. One that fits nowhere is streamed, which any node can do.
    memory = np.array([kind.memory for kind in kinds])
    is_loadable = loaded_size[:, None] <= memory * ROUNDING_FACTOR
    is_loadable[~is_loadable.any(axis=1)] = True
    is_loadable[replicas > 0] = False  # Such a model is resident wherever it is served.
    waiting = rate[:, None] * load_time / (rate.sum() or 1.0)

    return View(
        models=model_names,
        nodes=node_names,
        size=size,
        loaded_size=loaded_size,
        rate=rate,
        work=rate * run_time,
        replicas=replicas,
        kind=np.array([index_of_kind[node] for node in nodes]),
        capacity=np.array(capacity, float),
        available=np.array([(node.memory, node.slots) for node in nodes], float),
        load_time=load_time,
        on_demand_waiting=np.where(is_loadable, waiting, np.inf),
        trace=trace,
        pins=pins,
    )
