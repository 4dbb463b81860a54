"""Warnings about bandwidth: overloaded links and NICs, ignored rates, a faster all-reduce."""

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION, LINK_RATE
from planner.models.base.readable import readable
from planner.models.gossip_rates.evaluation.slow_links import SLOWDOWNS, connecting_time, edge_names
from planner.models.gossip_rates.input.fields import SYNCHRONOUS, EdgeList
from planner.models.gossip_rates.input.overlay import link_rates
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.view import (
    edge_columns,
    exchange_size,
    exchange_times,
    merge_parallel,
)

WARNINGS = {
    "gossip-over-capacity": (
        "The planned exchanges send more bytes than a link or a NIC can carry.",
        "`node: 4` for a hub with one NIC",
        "Tighten the `budget`, or divide all rates by the factor in the message.",
    ),
    "gossip-bandwidth-ignored": (
        "Synchronous weights minimise the number of rounds, however slow the links are.",
        "`algorithm: dsgd` with unequal bandwidths",
        "Remove slow links, or plan asynchronous rates.",
    ),
    "gossip-slow-round": (
        "Every round waits for a slow link that the network can do without.",
        "`budget.matching` with a backup link of a tenth of the bandwidth",
        "Give the link `max_rate: 0`.",
    ),
    "gossip-all-reduce-faster": (
        "All workers can reach each other, and an all-reduce averages faster than the plan.",
        "a complete graph with `message_size: 50 MB`",
        "Use an all-reduce, unless workers cannot wait for each other.",
    ),
}

FULL_UTILISATION = 1 + 1e-6
"""Utilisation up to which a link or NIC counts as exactly full."""
SATURATED_LOAD = 0.99
"""Load from which a worker counts as always busy."""


def faster_all_reduce(metrics: Mapping[str, Any]) -> str:
    """Return a sentence on the all-reduce that beats the plan's time to average, if one does."""
    kinds = [kind for kind in ("ring", "tree") if f"{kind}_all_reduce" in metrics]
    gossip_seconds = metrics.get("consensus_time", metrics.get("seconds_to_1e-6"))
    if not kinds or gossip_seconds is None:
        return ""
    seconds, kind = min((metrics[f"{kind}_all_reduce"], kind) for kind in kinds)
    # A budget may leave all workers idle most of the time, as the default of one per second does.
    load = min(1.0, metrics.get("busiest_worker_load", 1.0))
    gossip_seconds *= load
    times = f"{readable(seconds, DURATION)} against {readable(gossip_seconds, DURATION)}"
    if load < SATURATED_LOAD:
        times += " with the rates scaled to capacity"
    return (
        f"A {kind} all-reduce averages faster: {times}."
        if seconds * FULL_UTILISATION < gossip_seconds
        else ""
    )


def bandwidth_warnings(
    instance: GossipRates, rate: FloatArray, metrics: Mapping[str, Any]
) -> Iterator[PlanWarning]:
    """Yield the warnings of a plan; `rate` is exchanges per second or weights, shape (m,)."""
    if faster := faster_all_reduce(metrics):
        message = f"{faster} Use it, unless workers cannot wait for each other."
        yield PlanWarning(code="gossip-all-reduce-faster", field="topology", message=message)
    is_synchronous = instance.objective in SYNCHRONOUS
    if is_synchronous and np.ptp(edge_columns(instance)[1]["bandwidth"]):
        message = (
            f"`{instance.objective}` minimises rounds and ignores the bandwidths, but every round "
            "waits for the slowest link. Remove any slow links, or plan asynchronous rates with "
            "`algorithm: a2cid2`."
        )
        yield PlanWarning(code="gossip-bandwidth-ignored", field="topology", message=message)
    if instance.view.is_matching and instance.overlay == "given":
        yield from _slow_rounds(instance)
    yield from overload_warnings(instance, rate)


def _slow_rounds(instance: GossipRates) -> Iterator[PlanWarning]:
    view, seconds = instance.view, exchange_times(instance)
    needed = max(connecting_time(view, seconds), seconds[view.min_rate > 0].max(initial=0))
    is_slow = view.usable & (seconds > min(SLOWDOWNS) * needed)
    if is_slow.any():
        (name,) = edge_names(instance, (seconds * is_slow).argmax(axis=0, keepdims=True))
        rest = readable(float(seconds[view.usable & ~is_slow].max()), DURATION)
        message = (
            f"Every round lasts {readable(float(view.duration[0]), DURATION)} because of {name}. "
            f"Links of up to {rest} connect the network: try `max_rate: 0` on the slower ones."
        )
        yield PlanWarning(code="gossip-slow-round", field="budget.matching", message=message)


def overload_warnings(instance: GossipRates, rate: FloatArray) -> Iterator[PlanWarning]:
    """Yield a warning if rates (m,) exceed the bandwidth of a link or a NIC."""
    is_enforced = instance.budget.bandwidth and instance.overlay == "given"
    if instance.message_size is None or instance.objective in SYNCHRONOUS or is_enforced:
        return
    traffic = rate * exchange_size(instance)
    utilisation, load, name = max(
        [_busiest_link(instance, traffic), *_nic_loads(instance, traffic)]
    )
    if utilisation <= FULL_UTILISATION:
        return
    field, fix = suggested_fix(instance)
    digits = 3 if utilisation > 1.01 else 7
    message = (
        f"{name} would carry {readable(load, LINK_RATE)}, {utilisation:.{digits}g} times its "
        f"capacity; slowed down to fit, the plan takes that many times as long. {fix}"
    )
    yield PlanWarning(code="gossip-over-capacity", field=field, message=message)


def _busiest_link(instance: GossipRates, traffic: FloatArray) -> tuple[float, float, str]:
    """Return utilisation, load (B/s) and name of a physical link; `traffic` is B/s by edge."""
    ends, columns = edge_columns(instance)
    kept = merge_parallel(ends, columns, by_rate=instance.objective == "edge_selection")
    ends = np.sort(ends[kept], axis=1)
    columns = {name: column[kept] for name, column in columns.items()}
    if instance.overlay == "complete":
        traffic = link_rates(instance.view.nodes, ends, columns, instance.view.ends, traffic)
    utilisation = traffic / columns["bandwidth"]
    link = int(utilisation.argmax())
    names = instance.topology.names()
    name = " - ".join(names[node] for node in ends[link].tolist())
    return float(utilisation[link]), float(traffic[link]), f"The link {name}"


def _nic_loads(instance: GossipRates, traffic: FloatArray) -> Iterator[tuple[float, float, str]]:
    """Yield utilisation, load (B/s) and name of every NIC that has a rate."""
    topology = instance.topology
    names = topology.names()
    loads = np.bincount(instance.view.ends.ravel(), traffic.repeat(2), len(names))
    for worker in topology.workers if isinstance(topology, EdgeList) else ():
        if worker.nic_rate is not None:
            load = float(loads[names.find(worker.node)])
            yield load / worker.nic_rate, load, f"The NIC of {worker.node}"


def suggested_fix(instance: GossipRates) -> tuple[str, str]:
    """Return the field that slows a plan down, and what to do with it."""
    if instance.objective == "edge_selection":
        is_listed = isinstance(instance.topology, EdgeList) and instance.topology.edges
        if is_listed:
            return "topology.edges[*].max_rate", "Lower `topology.edges[*].max_rate`."
        return "topology.edge_table", "Lower `max_rate` in `topology.edge_table`."
    also = ""
    if instance.objective == "fewest_messages":
        if instance.budget.total is not None or instance.overlay != "given":
            return "budget.total", "Lower `budget.total`; the number of messages stays the same."
        # Under a limit, an algorithm changes to this objective by itself.
        if instance.algorithm is None or instance._is_written("objective"):
            also = " and `objective: gradient_rate`"
    if instance.overlay == "given":
        return "budget.bandwidth", f"Set `budget.bandwidth: true`{also}."
    if instance.budget.node is None and not instance.budget.matching:
        return "budget.node", "Set `budget.node: 1`."
    return "budget.node", "Lower `budget.node` and any `concurrency` of a worker."
