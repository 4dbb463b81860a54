"""The test of whether a demand would be served if it were the only demand in the network.

`is_served` builds an instance that contains only this demand, possibly with another rate or
fidelity (its *targets*) or other settings, and looks for any way to serve it (a *candidate*). The
instance's mode decides what counts: standing reservations of qubits along a route, or a protocol
that a timetable repeats once per period.

Instances are immutable: `_with_fields` and `_with_chosen` return changed copies.
"""

from itertools import chain
from typing import Any, NamedTuple

from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.costs.lane_periods import reference_for
from planner.models.entanglement_scheduling.costs.menus import serves_alone, with_few_lanes
from planner.models.entanglement_scheduling.costs.reservations import candidates_of
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.input.slot import (
    FINE_RESOLUTION,
    derived_slot,
    has_free_slot,
)
from planner.models.entanglement_scheduling.input.workload import MAX_PERIOD, Demand, Demands
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.view import View, compile_view


class Targets(NamedTuple):
    """A rate in pairs per second, and a minimum fidelity."""

    rate: float
    fidelity: float


def requested_targets(demand: DemandSpec) -> Targets:
    """Return the rate and the fidelity that a demand asks for."""
    _, _, fidelity = demand.ends_and_fidelity
    return Targets(demand.requested_rate, fidelity)


def is_served(
    view: View, demand: DemandSpec, instance: Fields, targets: Targets, *, may_refine: bool = True
) -> bool:
    """Return whether a demand is served alone, with `targets` in place of its own.

    `instance` supplies the settings, which may differ from those of `view.instance`. A bisection
    turns off `may_refine`, the last resort of a shorter slot: it would end so near the limit of
    the hardware that a solve, with its own protocols and slot, often misses the advised value.
    """
    raise_if_stopped()
    alone = single_demand(view, demand, instance, targets)
    uses_reservations = instance.mode == "reservations"
    has_free_period = not alone.limits.periods  # This field fixes each demand's period, in slots.
    if not uses_reservations and alone._is_fitted and has_free_period:
        return serves_alone(_with_fitted_timing(instance, alone), may_refine=may_refine)

    # A rate's period is 1 / (rate * slot) slots, and input beyond `MAX_PERIOD` would be refused.
    if targets.rate * alone.hardware.slot * MAX_PERIOD < 1:
        return False

    # The demand, which now has the index 0, is served if it has any candidate.
    alone_view = compile_view(alone)
    if uses_reservations:
        return bool(candidates_of(alone_view, 0))
    if alone_view.counts_pairs and has_free_period:
        # The rate counts delivered pairs, not runs of the protocol, so it does not fix the period.
        # As in the search, listed demands may get fewer lanes, whose bursts are faster.
        limited = with_few_lanes(alone, alone_view) if instance._is_tunable else ()
        views = chain([alone_view], map(compile_view, limited))
        return any(reference_for(each, each.demands[0], alone.protocols) for each in views)
    return bool(alone_view.candidates_of(0))


def single_demand(view: View, demand: DemandSpec, instance: Fields, targets: Targets) -> Fields:
    """Return `instance` with just this demand, which has other targets."""
    source, destination, _ = demand.ends_and_fidelity
    guarantee: dict[str, Any] = {
        "window": demand.request.window,
        "confidence": demand.request.confidence,
    }
    entry = Demand.model_construct(
        source=view.network.names[source],
        target=view.network.names[destination],
        rate=targets.rate,
        min_fidelity=targets.fidelity,
        **guarantee,
    )
    workload = Demands.model_construct(kind="demands", demands=(entry,))
    return instance._with_fields(workload=workload)._with_chosen("limits", without_lanes=())


def _with_fitted_timing(instance: Fields, alone: Fields) -> Fields:
    """Return `alone`, which has one demand of `instance`, as it is for a fitted timetable."""
    # `fine_slot` is the slot length of fitted timetables. If the user has left the slot to the
    # planner, it is a default that depends on the workload, so it is derived again for `alone`.
    fine_slot = instance.hardware.fine_slot
    if has_free_slot(instance):
        fine_slot = derived_slot(alone, FINE_RESOLUTION)
    return alone._with_chosen("hardware", link_success="fitted", fine_slot=fine_slot)


def without_chosen_periods(view: View, demand: DemandSpec) -> Fields:
    """Return the view's instance, which keeps the demand's period only if the user has given it.

    The planner stores the periods and the limit on lanes that it chooses too; those are dropped.
    """
    instance = view.instance
    is_given = instance.limits.periods and instance._is_written("limits.periods")
    periods = (demand.period,) if is_given else None
    lanes = instance.limits.lanes if instance._is_written("limits.lanes") else None
    return instance._with_chosen("limits", periods=periods, lanes=lanes)


def is_rejected_by_user(view: View, demand: DemandSpec) -> bool:
    """Return whether the user, and not the planner, has put a demand in `limits.without_lanes`."""
    is_listed = demand.request.most_lanes == 0
    return is_listed and view.instance._is_written("limits.without_lanes[*]")


def is_served_under(view: View, demand: DemandSpec, rules: Protocols) -> bool:
    """Return whether a demand is served alone if `rules` replace the instance's `protocols`."""
    instance = without_chosen_periods(view, demand)._with_fields(protocols=rules)
    return is_served(view, demand, instance, requested_targets(demand))
