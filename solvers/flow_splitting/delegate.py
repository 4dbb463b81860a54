"""Hands a simpler subproblem to the method that `auto` would take for it."""

import pkgutil

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run, first_fit
from planner.solvers.flow_splitting.methods import METHODS


def as_auto(instance: FlowSplitting, view: View, run: Run) -> Answer:
    """Return what the method that `auto` takes makes of the instance with another view."""
    workload = instance.workload.model_copy(update={"splitting": view.splitting})
    other = instance.model_copy(update={"view": view, "workload": workload})
    choice = first_fit(METHODS, other)
    entry = next((each.entry for each in METHODS if choice and each.name == choice.method), None)
    return Answer() if entry is None else pkgutil.resolve_name(entry)(other, run)
