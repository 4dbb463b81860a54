"""Binding constraints of a plan: whether NICs, intra-server links or fabric links limit it."""

import itertools
import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.evaluation import Evaluation, Reason
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.costs.nic_time import host_limit, host_times, nic_time
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation.warnings import scale_up_field
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.plan import FlowPlan
from planner.models.flow_splitting.proofs.certificate import (
    BoundsCertificate,
    UnreachableCertificate,
)
from planner.models.flow_splitting.reporting.bottleneck import (
    TOLERANCE,
    Cause,
    find_cause,
    format_time,
)
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.leaf_spine import LeafSpine


class _LinkBoundStep(NamedTuple):
    """A step whose links need `time`, which is longer than its NICs need."""

    cause: Cause
    step: Step
    time: float
    is_uneven: bool
    """Whether hashing keeps that time above the bound, which the cause explains."""


def explain(
    instance: FlowSplitting,
    plan: FlowPlan,
    certificate: BoundsCertificate | UnreachableCertificate | None,
) -> list[Reason]:
    """Return the bottlenecks of a plan.

    If the total NIC time is at least the total link time (theta), the busiest host is reported, and
    in a tie the busiest link too. Each step whose links are slower than its NICs is explained by
    `bottleneck.find_cause`.
    """
    evaluation = evaluate(instance, plan)
    theta, nic = evaluation.metrics.get("theta"), evaluation.metrics.get("nic_time")
    if not isinstance(theta, float):
        return []
    reasons = []
    if isinstance(nic, float) and 0 < nic >= theta * (1 - COMBINATORIAL):
        reasons.append(_nic_reason(instance, evaluation.objective.value or nic, theta, nic))
        # On a graph, methods fill links up to the NICs' time, so a tie shows nothing.
        if nic <= theta * (1 + COMBINATORIAL) and instance.view.hosts is None:
            reasons += _link_reason(evaluation)
    return [*reasons, *_causes(instance, evaluation, certificate)]


def _causes(
    instance: FlowSplitting,
    evaluation: Evaluation,
    certificate: BoundsCertificate | UnreachableCertificate | None,
) -> Iterator[Reason]:
    """Yield the bottlenecks of link-bound steps, grouping steps that have the same one."""
    view = instance.view
    # A graph without hosts has one step, whose time is the objective.
    step_times = evaluation.metrics.get("step_times", [evaluation.objective.value])
    times = np.array(step_times, dtype=np.float64).tolist()
    proofs = certificate.steps if isinstance(certificate, BoundsCertificate) else ()
    causes: dict[tuple[str, str], list[_LinkBoundStep]] = {}
    for step, time, proof in itertools.zip_longest(view.steps, times, proofs):
        if time <= (nic_time(view, step) or 0.0) * (1 + COMBINATORIAL):
            continue
        # Hashing stays above the bound, but is limited by the same links.
        explained = proof.value if view.may_hash and proof else time
        cause = find_cause(instance, step, proof, explained)
        if cause is not None:
            group = causes.setdefault((cause.constraint, cause.where), [])
            group.append(_LinkBoundStep(cause, step, time, time > explained * (1 + TOLERANCE)))
    for (constraint, where), steps in causes.items():
        cause, step, _, is_uneven = max(steps, key=lambda each: each.step.repeat * each.time)
        sentences = [cause.message]
        if step.repeat > 1 or len(view.steps) > 1:
            when = "In every step" if len(view.steps) == 1 else "In one step"
            sentences = [f"{when}, {cause.message[0].lower()}{cause.message[1:]}"]
        if is_uneven:
            sentences.append("The plan loses time because it loads these links unevenly.")
        sentences += _compare_with_nics(view, [(each.step, each.time) for each in steps])
        yield Reason(
            code="busiest", constraint=constraint, where=where, message=" ".join(sentences)
        )


def _compare_with_nics(view: View, steps: Sequence[tuple[Step, float]]) -> Iterator[str]:
    """Yield how much of the time these steps take, and how much of it faster links could save."""
    count = sum(step.repeat for step, _ in steps)
    total = sum(step.repeat for step in view.steps)
    links = math.fsum(step.repeat * time for step, time in steps)
    nics = math.fsum(step.repeat * (nic_time(view, step) or 0.0) for step, _ in steps)
    if count < total:
        time = format_time(view, links)
        yield f"These links limit {count:,} of all {total:,} steps, which take {time} together."
    if nics:
        hosts = host_limit(view, [step for step, _ in steps])
        saving = format_time(view, links - nics)
        yield f"Faster links could save up to {saving}; then {hosts} would be the limit."


def _nic_reason(instance: FlowSplitting, time: float, theta: float, nic: float) -> Reason:
    """Describe a bottleneck at the hosts: intra-server links, one slow NIC, or all NICs."""
    view = instance.view
    needed = format_time(view, nic)
    within_servers = sum(step.repeat * step.scale_up_time for step in view.steps)
    if within_servers >= nic * (1 - COMBINATORIAL):
        saving = _saving(view, time, theta)
        message = f"The links within servers need {needed} for the transfer.{saving}"
        field = scale_up_field(instance.topology)
        return Reason(code="busiest", constraint=field, where="servers", message=message)

    hosts = _busiest_hosts(instance)
    saving = _saving(view, time, max(theta, within_servers))
    message = f"The NICs need {needed} for the transfer.{saving}"
    topology, rates = instance.topology, view.nic_rates
    if view.hosts is not None:
        message = f"The NICs need {needed} for the transfer, under any routing."
        if rates is not None and np.isfinite(rates).any():
            median = np.median(rates[np.isfinite(rates)])
            share = rates[topology.host_names().find(hosts[0])] / median
            slow = f" `{hosts[0]}` runs at {100 * share:.3g}% of the median NIC's rate."
            message += slow if share < 1 else ""
    if isinstance(topology, LeafSpine) and hosts and set(hosts) <= topology.host_rates.keys():
        own, usual = topology.host_rates[hosts[0]], topology.nic_rate or math.inf
        others = f" In all, {len(hosts):,} NICs of `topology.host_rates` need this long."
        message += f" `{hosts[0]}` runs at {100 * own / usual:.3g}% of `topology.nic_rate`."
        return Reason(
            code="busiest",
            constraint="topology.host_rates",
            where=hosts[0],
            message=message + (others if hosts[1:] else ""),
        )
    where = hosts[0] if len(hosts) == 1 else "NICs"
    field = "nic_rate" if isinstance(topology, LeafSpine) else "links"
    return Reason(code="busiest", constraint=f"topology.{field}", where=where, message=message)


def _saving(view: View, time: float, next_limit: float) -> str:
    """Return a sentence on what it saves to remove a bottleneck, if there is another limit."""
    if not next_limit:
        return ""
    if time <= next_limit * (1 + COMBINATORIAL):
        return " With these routes, faster ones alone would save nothing; new routes might."
    most = format_time(view, time - next_limit)
    return f" With these routes, faster ones would save at most {most}."


def _link_reason(evaluation: Evaluation) -> list[Reason]:
    link = evaluation.metrics.get("busiest_link")
    if link is None:
        return []
    return [
        Reason(
            code="busiest",
            constraint="metrics.busiest_link",
            where=str(link),
            message="With these routes, this link needs as long as the NICs.",
        )
    ]


def _busiest_hosts(instance: FlowSplitting) -> list[str]:
    """Return the slowest hosts of the step with the largest total NIC time."""
    view, topology = instance.view, instance.topology
    step = max(view.steps, key=lambda each: each.repeat * (nic_time(view, each) or 0.0))
    rates = view.nic_rates
    if rates is None:
        return []
    times = host_times(step.traffic, rates)
    names = topology.host_names()
    times = times.reshape(-1, len(names)).max(axis=0)  # A striped NIC waits for its slowest port.
    return [names[int(host)] for host in np.flatnonzero(times >= times.max() * (1 - COMBINATORIAL))]
