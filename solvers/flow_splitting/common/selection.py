"""Predicates for `Method.fits` and `Method.refuses`, by which `auto` selects a method."""

from collections.abc import Callable

from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.flow_splitting.common.answer import cannot_list, is_infeasible


def fits_where(
    why: str, where: Callable[[FlowSplitting], bool] = lambda instance: True
) -> Callable[[FlowSplitting], str | None]:
    """Return a `Method.fits` that gives the reason `why` for instances that satisfy `where`."""

    def fits(instance: FlowSplitting) -> str | None:
        if is_infeasible(instance):
            # Every method proves that first, so any that takes the instance will do.
            return "some traffic cannot reach its target"
        return why if where(instance) else None

    return fits


def is_equal(instance: FlowSplitting) -> bool:
    """Return whether flows are split into equal subflows."""
    return instance.view.splitting == "equal"


def refuses_routing(instance: FlowSplitting) -> str | None:
    """Return why the method `routing` does not support the instance, or `None`."""
    if instance.view.per_target:
        reason = None if is_infeasible(instance) else cannot_list(instance)
        return reason and f"{reason}; use at most 2000 ranks, or `workload.routes: per_flow`"
    return cannot_list(instance)


def fits_routing(instance: FlowSplitting) -> str | None:
    """Return why `auto` takes the method `routing`."""
    why = "the fabric has no closed form"
    if instance.view.has_route_lengths or instance.view.limits is not None:
        why = "paths choose core switches or planes, or subflows have a budget"
    if instance.view.pins is not None:
        why = "some flows are pinned to spines"
    return fits_where("routes are per target" if instance.view.per_target else why)(instance)
