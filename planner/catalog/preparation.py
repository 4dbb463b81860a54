"""Connects an instance to the search that completes it, which its own package cannot import."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from planner.catalog.registry import get

if TYPE_CHECKING:
    from planner.models.base.instance import Instance


def prepare(instance: "Instance", is_over: Callable[[], bool]) -> "Instance":
    """Run the hook `ProblemSolver.prepare`; only this call imports the solver package."""
    hook = get(instance.problem).solver.prepare
    return hook(instance, is_over) if hook else instance
