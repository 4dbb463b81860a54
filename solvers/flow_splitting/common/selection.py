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
    if not instance.view.per_target:
        return cannot_list(instance)
    if is_infeasible(instance):
        return None

    reason = cannot_list(instance)
    if reason is None:
        return None
    return f"{reason}; use at most 2000 ranks, or `workload.routes: per_flow`"


def fits_routing(instance: FlowSplitting) -> str | None:
    """Return why `auto` takes the method `routing`."""
    view = instance.view
    if view.per_target:
        why = "routes are per target"
    elif view.pins is not None:
        why = "some flows are pinned to spines"
    elif view.has_bars:
        why = "some flows must avoid links"
    elif view.has_route_lengths or view.limits is not None:
        why = "paths choose core switches or planes, or subflows have a budget"
    else:
        why = "the fabric has no closed form"
    return fits_where(why)(instance)
