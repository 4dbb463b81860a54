"""Ethereal (Addanki et al., arXiv 2407.00550) as a baseline.

Its rule is in `common/heuristics/ethereal_rule.py`, since the search for equal splits starts there.
"""

from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import plan_by_step
from planner.solvers.flow_splitting.common.heuristics import ethereal_rule


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the method does not support the instance, or `None`."""
    return ethereal_rule.why_not_covered(instance)


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the plan of the published rule."""
    return plan_by_step(instance, run, ethereal_rule.plan_step, refuses(instance))
