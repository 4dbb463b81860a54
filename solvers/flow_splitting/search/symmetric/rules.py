"""Closed-form routing rules, such as destination-mod-k, accepted where they meet the bound.

A rule computes a flow's spine from the indices of its hosts:

    local          no flow leaves its leaf, so none needs a spine
    rotation       the flows of each pair of leaves take the spines in turn
    source_index   the index of the sending host on its leaf, modulo the spines
    target_index   the same for the receiving host (destination-mod-k)

The `value` of a step's proof is a lower bound on its time. Each rule's link loads are counted in
closed form and compared with that bound. No flow is listed, so the work for an all-to-all depends
on the number of leaves, not of hosts.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.rounding import agrees
from planner.models.flow_splitting.costs.cuts import load_over_rate
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import AllPairs, Step
from planner.models.flow_splitting.plan import Rule, RulePlan
from planner.models.flow_splitting.plans.rules import rule_loads, why_inapplicable
from planner.models.flow_splitting.proofs.certificate import StepProof
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import (
    answer_for,
    completion_time,
    is_infeasible,
    precheck,
    simple_proofs,
)


class _OptimalRule(NamedTuple):
    """A rule that meets the lower bound of a step."""

    rule: Rule
    link_time: float
    """The time of the busiest link."""
    proof: StepProof


def refuses(instance: FlowSplitting) -> str | None:
    """Return why no rule is known to be optimal here, or `None`."""
    if instance.view.fabric is None:
        return "rules are for leaf-spine fabrics, and this topology is a graph"
    if is_infeasible(instance):  # Some flow has no path, and `closed_form` returns the proof.
        return None

    rules_or_reason = _optimal_rules(instance.view)
    return rules_or_reason if isinstance(rules_or_reason, str) else None


def closed_form(instance: FlowSplitting, run: Run) -> Answer:
    """Return a plan with one rule per step; raises `CapabilityError` where none is optimal."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible

    steps = _optimal_rules(instance.view)
    assert not isinstance(steps, str)
    plan = RulePlan(rules=tuple(step.rule for step in steps))
    objective = completion_time(instance.view, [step.link_time for step in steps])
    return answer_for(instance, plan, [step.proof for step in steps], objective=objective)


@cached_per_view
def _optimal_rules(view: View) -> tuple[_OptimalRule, ...] | str:
    """Return the rule of every step of a fabric, or why some step has none."""
    assert view.fabric is not None
    rules = []
    for step, proof in zip(view.steps, simple_proofs(view), strict=True):
        rule_or_reason = _optimal_rule(view, view.fabric, step, proof)
        if isinstance(rule_or_reason, str):
            return rule_or_reason
        rules.append(rule_or_reason)
    return tuple(rules)


def _optimal_rule(view: View, fabric: Fabric, step: Step, proof: StepProof) -> _OptimalRule | str:
    """Return the first rule that meets the bound of a step, or why none does."""
    spines = _spines_in_use(fabric)

    reasons = []
    for name in _rules_to_try(view, step):
        rule = Rule(rule=name, spines=None if name == "local" else spines)
        reason = why_inapplicable(rule, fabric, step.traffic)
        if reason is None:
            link_time = _link_time(rule, fabric, step)
            if link_time is None:
                reason = "it would use a link that is down"
            elif agrees(max(link_time, nic_time(view, step) or 0.0), proof.value):
                return _OptimalRule(rule, link_time, proof)
            else:
                reason = f"it would take {link_time:.6g}, and the bound is {proof.value:.6g}"
        reasons.append(f"{name}: {reason}")

    return f"no rule is known to be optimal for step `{step.label}` ({'; '.join(reasons)})"


def _rules_to_try(view: View, step: Step) -> tuple[str, ...]:
    """Return the names of the rules for a step, in order of preference."""
    # Of the rules with spines, only `target_index` gives each target host one next hop, and so can
    # be loaded into switches as routes.
    if view.per_target:
        return ("local", "target_index")
    # An all-to-all may use any rule, and the loadable one is preferred.
    if isinstance(step.traffic, AllPairs):
        return ("local", "target_index", "rotation", "source_index")
    return ("local", "rotation", "source_index")


def _spines_in_use(fabric: Fabric) -> int:
    """Return the number of spines, without trailing ones that have no working link."""
    is_up = (fabric.up_bundle_rate > 0).any(axis=0)
    return int(np.flatnonzero(is_up).max(initial=0)) + 1


def _link_time(rule: Rule, fabric: Fabric, step: Step) -> float | None:
    """Return the highest load over rate, or `None` if the rule uses a link that is down."""
    up_load, down_load = rule_loads(rule, fabric, step.traffic)  # By [leaf, spine].

    highest = 0.0
    for load, rate in ((up_load, fabric.up_bundle_rate), (down_load, fabric.down_bundle_rate)):
        if load[rate == 0].any():
            return None
        times = load_over_rate(load, rate)
        highest = max(highest, float(times.max()))
    return highest
