"""Closed-form routing rules, such as destination-mod-k, accepted where they meet the bound.

A rule computes a flow's spine from the indices of its hosts. Each candidate's link loads are
counted in closed form and compared with the lower bound. No flow is listed, so the time for an
all-to-all depends on the number of leaves, not of hosts.
"""

import numpy as np

from planner.models.base.rounding import agrees
from planner.models.flow_splitting.costs.nic_time import nic_time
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
from planner.solvers.flow_splitting.common.caching import cached_per_view

RULE_NAMES = ("local", "rotation", "source_index")
"""The rules, in the order in which they are tried."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why no rule is known to be optimal here, or `None`."""
    if instance.view.fabric is None:
        return "rules are for leaf-spine fabrics, and this topology is a graph"
    if is_infeasible(instance):
        return None
    optimal = _best_rules(instance.view)
    return optimal if isinstance(optimal, str) else None


def closed_form(instance: FlowSplitting, run: Run) -> Answer:
    """Return the rule of each step; raises `CapabilityError` where none is optimal."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible
    view = instance.view
    optimal = _best_rules(view)
    assert not isinstance(optimal, str)
    plan = RulePlan(rules=tuple(rule for rule, _, _ in optimal))
    objective = completion_time(view, [link_time for _, link_time, _ in optimal])
    return answer_for(instance, plan, [proof for _, _, proof in optimal], objective=objective)


_OptimalRule = tuple[Rule, float, StepProof]
"""A rule that meets the bound, the time of its busiest link, and the proof."""


@cached_per_view
def _best_rules(view: View) -> tuple[_OptimalRule, ...] | str:
    """Return the rule of every step of a fabric; or why some step has none."""
    assert view.fabric is not None
    rules = []
    for step, proof in zip(view.steps, simple_proofs(view), strict=True):
        optimal = _best_rule(view, view.fabric, step, proof)
        if isinstance(optimal, str):
            return optimal
        rules.append(optimal)
    return tuple(rules)


def _best_rule(view: View, fabric: Fabric, step: Step, proof: StepProof) -> _OptimalRule | str:
    """Return the first rule that meets the bound of a step, or why none does."""
    spines, reasons = _spines_in_use(fabric), []
    names: tuple[str, ...] = ("local", "target_index") if view.per_target else RULE_NAMES
    if isinstance(step.traffic, AllPairs) and not view.per_target:
        names = ("local", "target_index", *RULE_NAMES[1:])  # Only this one can be loaded as routes.
    for name in names:
        rule = Rule(rule=name, spines=None if name == "local" else spines)
        reason = why_inapplicable(rule, fabric, step.traffic)
        if reason is None:
            link_time = _link_time(rule, fabric, step)
            if link_time is None:
                reason = "it would use a link that is down"
            elif agrees(max(link_time, nic_time(view, step) or 0.0), proof.value):
                return rule, link_time, proof
            else:
                reason = f"it would take {link_time:.6g}, and the bound is {proof.value:.6g}"
        reasons.append(f"{name}: {reason}")
    return f"no rule is known to be optimal for step `{step.label}` ({'; '.join(reasons)})"


def _spines_in_use(fabric: Fabric) -> int:
    """Return the number of spines, without trailing ones that have no working link."""
    is_up = (fabric.up_total > 0).any(axis=0)
    return int(np.flatnonzero(is_up).max(initial=0)) + 1


def _link_time(rule: Rule, fabric: Fabric, step: Step) -> float | None:
    """Return the highest load over rate, or `None` if a link is used that is down."""
    highest = 0.0
    for load, rate in zip(
        rule_loads(rule, fabric, step.traffic), (fabric.up_total, fabric.down_total), strict=True
    ):
        if load[rate == 0].any():
            return None
        times = np.divide(load, rate, out=np.zeros_like(load), where=rate > 0)
        highest = max(highest, float(times.max()))
    return highest
