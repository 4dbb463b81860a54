"""The conditions under which `auto` takes a method."""

from collections.abc import Callable

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View
from planner.solvers.flow_splitting.answer import cannot_list, is_infeasible
from planner.solvers.flow_splitting.effort import entries

TABU_FIRST = 20_000
"""Unsplittable flows times slots up to which tabu search comes before CP-SAT."""


def fits_where(
    why: str, where: Callable[[FlowSplitting], bool] = lambda instance: True
) -> Callable[[FlowSplitting], str | None]:
    """Return the `fits` of a method that `auto` takes `where` that holds."""

    def fits(instance: FlowSplitting) -> str | None:
        if is_infeasible(instance):
            # Every method proves that first, so any that takes the instance will do.
            return "some traffic cannot reach its target"
        return why if where(instance) else None

    return fits


def is_equal(instance: FlowSplitting) -> bool:
    """Return whether flows are split into equal subflows."""
    return instance.view.splitting == "equal"


def _is_routed(view: View) -> bool:
    return view.has_route_lengths or (view.fabric is not None and view.limits is not None)


def refuses_routing(instance: FlowSplitting) -> str | None:
    """Return why the method `routing` does not support the instance, or `None`."""
    view = instance.view
    if _is_routed(view):
        return None
    if view.fabric is not None and view.splitting == "whole":
        return cannot_list(instance)
    return "it is for fat-trees, planes, and fabrics with `limits`, `pin` or unsplittable flows"


def fits_routing(instance: FlowSplitting) -> str | None:
    """Return why `auto` takes the method `routing`, or `None`."""
    view = instance.view
    if view.pins is not None:
        return fits_where("some flows are pinned to spines")(instance)
    if _is_routed(view):
        return fits_where("paths choose core switches or planes, or subflows have a budget")(
            instance
        )
    why = "few unsplittable flows, for which tabu search often reaches the bound"
    return fits_where(why, lambda _: entries(view) <= TABU_FIRST)(instance)
