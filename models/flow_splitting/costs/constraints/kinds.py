"""Tells the three kinds of rule on a fabric apart, and refuses the forms that none of them has."""

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Evaluation
from planner.models.base.plan_quantity import PlanQuantity
from planner.models.base.quantities import PERCENT, SIZE
from planner.models.constraints.fields import Constraint
from planner.models.constraints.rule import Rule
from planner.models.flow_splitting.costs.constraints import passages
from planner.models.flow_splitting.costs.constraints.links import (
    link_cells,
    link_traffic,
    link_utilisation,
)
from planner.models.flow_splitting.costs.constraints.passages import Passages
from planner.models.flow_splitting.costs.constraints.ruled_view import (
    Avoidance,
    with_bars,
    with_rates,
)
from planner.models.flow_splitting.costs.constraints.subject import RuledInstance
from planner.models.flow_splitting.network.traffic import LISTABLE
from planner.models.flow_splitting.plan import ExplicitPlan, FlowPlan, uses_ecmp
from planner.models.flow_splitting.plans.hashing import all_hashed
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.leaf_spine import LeafSpine

MAX_PASSAGES = 10_000_000
"""The most classes of flows times switches of one constraint."""
LEAST_UTILISATION = 1e-6

Refusal = tuple[str, str]
"""A reason, and the nearest thing that works."""


def is_headroom(constraint: Constraint) -> bool:
    """Return whether a constraint on a fabric paces links."""
    return constraint.sum == "utilisation"


def is_on_switches(constraint: Constraint) -> bool:
    """Return whether a constraint on a fabric sums the traffic through switches."""
    return not is_headroom(constraint) and not _columns(constraint).isdisjoint(passages.COLUMNS)


def is_cap(rule: Rule) -> bool:
    """Return whether a rule on a fabric allows single links some traffic, but not any."""
    return not is_headroom(rule.constraint) and rule.upper > 0


def _columns(constraint: Constraint) -> frozenset[str]:
    return frozenset((*constraint.where, *constraint.for_each))


def on_fabric(
    quantity: PlanQuantity, instance: RuledInstance, constraint: Constraint
) -> PlanQuantity:
    """Return the form of `utilisation` or `traffic` that a constraint takes on a fabric."""
    if not isinstance(instance.topology, LeafSpine):
        return quantity
    refusal = _refuses_form(instance, constraint)
    quantity = replace(
        quantity,
        refuses=lambda *_: refusal,
        refuses_rule=partial(_refuses_limit, instance),
        is_in_view=lambda rule: not is_cap(rule),
    )
    if refusal:
        return quantity

    if is_on_switches(constraint):
        cells = _passages(instance, constraint).cells
    else:
        cells = link_cells(instance.switches, PERCENT if is_headroom(constraint) else SIZE)

    def values(_: object, plan: FlowPlan, evaluation: Evaluation) -> FloatArray | None:
        has_time = evaluation.objective.value is not None or evaluation.surrogate is not None
        if not has_time or not isinstance(plan, FabricPlan):
            return None
        try:
            return _values(instance, constraint, plan)
        except CapabilityError:  # Its subflows cannot be listed.
            return None

    return replace(quantity, cells=lambda _: cells, values=values)


def _values(instance: RuledInstance, constraint: Constraint, plan: FabricPlan) -> FloatArray:
    """Return the entries of a constraint's quantity, for a plan that delivers its flows."""
    view, switches = instance.view, instance.switches
    if is_headroom(constraint):
        return link_utilisation(switches, view, plan)

    # One sample of ECMP may miss a link by luck, so the mean of an even hash stands for it.
    if isinstance(plan, ExplicitPlan) and plan.hashed and not uses_ecmp(plan):
        if switches.routes.fabric.port is not None:
            raise CapabilityError("the hash of a bond has no known means")
        view = replace(view, may_hash=True)
        plan = all_hashed(view, queue_pairs=1)

    if is_on_switches(constraint):
        return _passages(instance, constraint).traffic(plan)
    return link_traffic(view, plan)[switches.working]


def _passages(instance: RuledInstance, constraint: Constraint) -> Passages:
    columns = _columns(constraint)
    if columns not in instance.passages:
        assert isinstance(instance.topology, LeafSpine)
        jobs = [job.name for job in instance.workload.jobs]
        instance.passages[columns] = Passages(
            instance.topology, instance.free_view, instance.switches, jobs, columns
        )
    return instance.passages[columns]


def _refuses_form(instance: RuledInstance, constraint: Constraint) -> Refusal | None:
    """Refuse a constraint whatever its labels and its limit are."""
    assert isinstance(instance.topology, LeafSpine)
    if not instance.topology.spine_names():
        return "this fabric has no links between switches", "Remove `constraints`."
    if constraint.terms:
        return "a fabric takes no weighted sums", "Write one constraint for each term."
    if not is_on_switches(constraint):
        return None

    if not _columns(constraint).isdisjoint(("from", "to", "link")):
        fix = "Limit all flows by `from`, `to` and `link`, or keep some off a `spine` or `core`."
        return "a link's traffic is not told apart by job, server or switch", fix
    if refusal := _refuses_avoidance(instance.free_view):
        return refusal
    if (count := math.prod(_passages(instance, constraint).shape)) > MAX_PASSAGES:
        message = f"flows and switches have {count:,} combinations, more than {MAX_PASSAGES:,}"
        return message, "Name only one of `source` and `target`."
    return None


def _refuses_avoidance(view: View) -> Refusal | None:
    assert view.fabric is not None
    if any(len(step.traffic) > LISTABLE for step in view.steps):
        message = f"a step with more than {LISTABLE:,} flows cannot avoid links"
        return message, "Put the links that no flow may use into `failed_links`."
    if view.per_target and view.fabric.port is not None:
        message = "routes per target cannot avoid links where a NIC chooses its port"
        return message, "Set `workload.routes` to `per_flow`."
    return None


def _refuses_limit(instance: RuledInstance, rule: Rule) -> Refusal | None:
    """Refuse the limits that neither pacing, barring nor capping can meet."""
    if is_headroom(rule.constraint):
        if rule.upper >= LEAST_UTILISATION:
            return None
        fix = "To leave links unused, write `sum: traffic` and `at_most: 0`."
        return "a link's `utilisation` needs a limit above 0", fix

    if rule.upper < 0:
        return "traffic is never below 0", "Write `at_most: 0`."
    if rule.upper == 0:
        return _refuses_avoidance(instance.free_view)
    if math.isinf(rule.upper):  # It is off.
        return None

    if is_on_switches(rule.constraint):
        fix = "Write `at_most: 0`, or limit each of its links with `to` and `for_each: link`."
        return "the traffic through a switch can only be forbidden", fix
    if np.diff(rule.matrix.indptr).max(initial=0) > 1:
        fix = "To limit each of them, write `for_each: link`."
        return f"`{rule.name}` adds up several links, which takes only `at_most: 0`", fix
    return None


def ruled_view(instance: RuledInstance, rules: Sequence[Rule]) -> View:
    """Return the view of a fabric with its rules."""
    switches = instance.switches
    rate = switches.routes.rate
    share = np.ones(len(rate))
    caps = np.full(len(rate), np.inf)
    avoidances = []
    for rule in rules:
        entries: IntArray = rule.matrix.indices
        if is_on_switches(rule.constraint):
            flows, is_barred = _passages(instance, rule.constraint).selection(entries)
            avoidances.append(Avoidance(rule.path, flows, is_barred))
            continue

        links = switches.working[entries]
        if is_headroom(rule.constraint):
            share[links] = share[links].clip(max=rule.upper)
        elif is_cap(rule):
            caps[links] = caps[links].clip(max=rule.upper)
        else:
            avoidances.append(Avoidance(rule.path, True, np.isin(np.arange(len(rate)), links)))

    view = instance.free_view
    if (share < 1).any():
        view = with_rates(view, share * rate)
    if np.isfinite(caps).any():
        view = replace(view, caps=caps)
    return with_bars(view, avoidances) if avoidances else view
