"""Bottleneck analysis of a plan: memory, compute, the slowest collective and the busiest level.

`explain` evaluates the plan and words its metrics for `planner explain`. To find where more
bandwidth helps most, it evaluates the same plan again with each kind of link at twice its rate.

The links of a level join *units*: first devices, then for example nodes. `REASONS` gives the
meaning and an example of each reported code.
"""

from collections.abc import Container, Iterator, Mapping
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Evaluation, Metric, Reason
from planner.models.base.quantities import DURATION, MEMORY, SIZE
from planner.models.base.readable import readable
from planner.models.descriptions.fabric import Switch
from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import ShardingPlan
from planner.models.hierarchical_sharding.proofs.certificate import (
    EnumerationCertificate,
    ShardingCertificate,
)
from planner.models.hierarchical_sharding.proofs.infeasible import FIELDS
from planner.models.hierarchical_sharding.reporting.levels import link_words, unit_names
from planner.models.hierarchical_sharding.view import COLLECTIVES, TIE_RTOL, View
from planner.models.topologies.hierarchy import Hierarchy

BUSY_SHARE = 0.75
"""Share of a step spent computing, below which it is not compute-bound and a study states its
scope."""

REASONS = {
    "memory-binds": (
        "The memory limit rules out a faster plan, or is nearly reached (`planner explain`).",
        "79.9 of 80 GB in use",
    ),
    "compute-binds": (
        "The step is compute-bound (`planner explain`).",
        "a step with `overlap: prefetch`",
    ),
    "collective-binds": (
        "The slowest collective and the busiest level (`planner explain`).",
        "all-gathers between nodes",
    ),
}

_COLLECTIVES = {
    "forward": "the forward all-gather",
    "backward": "the backward all-gather",
    "gradients": "the gradient reduction",
    "sync": "the reduction between replicas",
    "update": "the all-gather after the update",
}

BINDING_HEADROOM = 0.02
"""The memory limit counts as binding if less than this fraction of it is free."""
NOTABLE_SAVING = 0.02
"""It also binds if a plan beyond it saves this fraction of the time."""


class _Upgrade(NamedTuple):
    """Twice the rate on some links: their place in words, their level, and its changed fields."""

    links: str
    level: int
    fields: dict[str, Any]
    is_joint: bool = False
    """Whether it covers both the level's own links and its uplinks."""


def explain(
    instance: HierarchicalSharding, plan: ShardingPlan, certificate: ShardingCertificate | None
) -> list[Reason]:
    """Return the bottlenecks of a plan, memory first; none if it is malformed."""
    evaluation = evaluate(instance, plan)
    if evaluation.objective.value is None:
        return []
    return [
        *_memory_bottleneck(instance.view, evaluation, certificate),
        *_time_bottlenecks(instance, plan, evaluation),
    ]


def mean_received(view: View, metrics: Mapping[str, Metric]) -> FloatArray:
    """Return the bytes per step that enter a device at each level.

    This is normally the metric `device_bytes`. The exception is a flat ring, which passes through
    all ranks of a group. There the metric charges all that enters a node to a single rank, whereas
    NCCL's channels spread it over the node's devices. The traffic of each level's unit is then
    divided by the number of its devices.
    """
    if view.machine.algorithm != "flat_ring":
        return np.array(metrics["device_bytes"], dtype=np.float64)
    return np.array(metrics["unit_egress_bytes"], dtype=np.float64) / view.machine.unit_devices


def _memory_bottleneck(
    view: View, evaluation: Evaluation, certificate: ShardingCertificate | None
) -> Iterator[Reason]:
    """Yield the largest part of the memory if the limit binds, and what a higher limit gains."""
    if view.memory is None:
        return
    used = float(evaluation.metrics["memory"])  # type: ignore[arg-type]
    gain = _with_twice_the_memory(view.memory, certificate)
    if not gain and used < view.memory * (1 - BINDING_HEADROOM):
        return

    # `FIELDS` maps each part of the memory, such as `gradients`, to the input field behind it.
    kinds = {name: float(evaluation.metrics[f"memory_{name}"]) for name in FIELDS}  # type: ignore[arg-type]
    largest = max(kinds, key=lambda name: kinds[name])
    yield Reason(
        code="memory-binds",
        constraint="limits.memory",
        where=FIELDS[largest],
        message=(
            f"The plan takes {readable(used, MEMORY)} of {readable(view.memory, MEMORY)}. The "
            f"largest part is {largest.replace('_', ' ')} ({readable(kinds[largest], MEMORY)})."
            f"{gain}"
        ),
    )


def _with_twice_the_memory(memory: float, certificate: ShardingCertificate | None) -> str:
    """Return a sentence on the optimum at twice the limit, read from the verified Pareto front."""
    if not isinstance(certificate, EnumerationCertificate):
        return ""
    fitting = certificate.front_time[certificate.front_memory <= 2 * memory]
    saving = certificate.value - fitting.min(initial=certificate.value)
    if saving <= NOTABLE_SAVING * certificate.value:
        return ""
    return f" Twice the usable memory saves the best plan {readable(saving, DURATION)}."


def _time_bottlenecks(
    instance: HierarchicalSharding, plan: ShardingPlan, evaluation: Evaluation
) -> Iterator[Reason]:
    """Yield whether the step is compute-bound, and which collective and level are the slowest."""
    view = instance.view
    metrics = evaluation.metrics
    seconds = {name: float(metrics[f"{name}_time"]) for name in COLLECTIVES}  # type: ignore[arg-type]
    longest = max(seconds, key=lambda name: seconds[name])
    total = sum(seconds.values())
    compute = float(metrics["compute_time"])  # type: ignore[arg-type]

    is_busy = compute >= BUSY_SHARE * (evaluation.objective.value or 0.0)
    if view.minimises_step_time and compute >= total and is_busy:
        yield Reason(
            code="compute-binds",
            constraint="training",
            where="compute",
            message=f"The step is compute-bound: compute takes {readable(compute, DURATION)}.",
        )

    if total == 0:
        return

    sentences = [
        f"Collectives take {readable(total, DURATION)} per step, and the longest is "
        f"{_COLLECTIVES[longest]} ({readable(seconds[longest], DURATION)})."
    ]

    upgrade, saving = _best_upgrade(instance, plan, evaluation.objective.value or 0.0)
    if upgrade and "switches" in upgrade.fields:
        # The uplinks set the pace, so the load on the devices' own links would mislead.
        level = upgrade.level
        field = "topology" if upgrade.is_joint else f"topology.levels[{level}].switches"
    else:
        received = mean_received(view, metrics)
        level = int((received / view.machine.device_rate).argmax())
        field = "topology"
        sentences.append(
            f"The busiest links are {link_words(view.machine, level)}, where each "
            f"{unit_names(view.machine)[0]} receives {readable(float(received[level]), SIZE)}."
        )

    if upgrade:
        sentences.append(
            f"Twice the achieved rate {upgrade.links} saves at least {readable(saving, DURATION)}."
        )
    yield Reason(
        code="collective-binds",
        constraint=field,
        where=view.machine.names[level],
        message=" ".join(sentences),
    )


def _best_upgrade(
    instance: HierarchicalSharding, plan: ShardingPlan, time: float
) -> tuple[_Upgrade | None, float]:
    """Return the first upgrade that saves the plan most time, if any does, and the seconds."""
    topology = instance.topology
    if topology.kind != "hierarchy":
        return None, 0.0

    best, best_saving = None, 0.0
    for upgrade in _upgrades(topology, instance.view):
        if upgrade.is_joint and best and best.level == upgrade.level:
            continue  # One of its parts is already the best upgrade.

        levels = list(topology.levels)
        levels[upgrade.level] = levels[upgrade.level].model_copy(update=upgrade.fields)
        upgraded = topology.model_copy(update={"levels": tuple(levels)})
        faster = instance.model_copy(update={"topology": upgraded})

        saving = time - (evaluate(faster, plan).objective.value or time)
        if saving > best_saving + TIE_RTOL * time:
            best, best_saving = upgrade, saving
    return best, best_saving


def _upgrades(topology: Hierarchy, view: View) -> Iterator[_Upgrade]:
    """Yield an upgrade of each level's own links, and of the uplinks of its switches."""
    for position, level in enumerate(topology.levels):
        rates = {"unit_bandwidth": 2 * level.unit_bandwidth}
        if level.device_bandwidth is not None:
            rates["device_bandwidth"] = 2 * level.device_bandwidth
        own_links = link_words(view.machine, position)
        yield _Upgrade(own_links, position, rates)

        # Where several kinds of links are equally slow, only an upgrade of all saves anything.
        present = {switch.tier for switch in level.switches}
        for tiers in (["leaf"], ["pod"], ["leaf", "pod"]):
            if present.issuperset(tiers):
                links = f"on the {' and '.join(tiers)} uplinks"
                yield _Upgrade(links, position, {"switches": _doubled(level.switches, tiers)})
        if present:
            links = f"{own_links} (NICs and uplinks together)"
            fields = {**rates, "switches": _doubled(level.switches, present)}
            yield _Upgrade(links, position, fields, is_joint=True)


def _doubled(switches: tuple[Switch, ...], tiers: Container[str]) -> tuple[Switch, ...]:
    """Return the switches, with twice the uplink rate in the given tiers."""
    return tuple(
        switch.model_copy(update={"uplinks": 2 * switch.uplinks})
        if switch.tier in tiers
        else switch
        for switch in switches
    )


def limitation(_objective: str | None, metrics: Mapping[str, Any]) -> str:
    """State the scope if no sharding fits, or if the GPUs wait for much of a step."""
    compute_time = metrics.get("compute_time")
    is_waiting = compute_time and compute_time < BUSY_SHARE * metrics["step_time"]
    has_no_plan = not metrics
    if is_waiting or has_no_plan:
        return (
            "Tensor or pipeline parallelism (`planner train`) was not tried. Nor were other "
            "settings of the job, such as `job.loss`; before you add hardware, let `planner "
            "explain` evaluate them for a case."
        )
    return ""
