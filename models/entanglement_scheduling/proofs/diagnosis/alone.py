"""What a demand can get without competitors: bisection on instances that have only this demand."""

from collections.abc import Iterator
from functools import partial
from itertools import groupby, islice
from typing import Any, NamedTuple

from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.costs.lane_periods import reference_for
from planner.models.entanglement_scheduling.costs.menus import serves_alone
from planner.models.entanglement_scheduling.costs.reservations import candidates_of
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.input.slot import (
    FINE_RESOLUTION,
    derived_slot,
    has_free_slot,
)
from planner.models.entanglement_scheduling.input.workload import MAX_PERIOD, Demand, Demands
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import (
    SEPARABLE_FIDELITY,
    highest_fidelity,
    highest_rate,
)
from planner.models.entanglement_scheduling.view import View, compile_view

RATE_MARGIN = 1.01
"""A stated target must also hold at this multiple of its rate, as other demands change the slot."""
SLOW_SHARE = 0.25
"""Share of the highest rate at which a fidelity is stated if both targets must fall."""
WITH_DEJMPS = "protocols.distillation=[bbpssw, dejmps]"
MAX_THOROUGH = 500
"""Demands times links up to which what-if analyses search for detours and distillation."""


class Attainable(NamedTuple):
    """A rate and a fidelity that a demand gets alone, and the override that this needs, if any."""

    rate: float
    fidelity: float
    override: str


def is_thorough(view: View) -> bool:
    """Return whether each rejection can be analysed in full; on a backbone that takes minutes."""
    return not view.is_fitted or len(view.demands) * len(view.network.ends) <= MAX_THOROUGH


def _is_served(
    view: View, demand: DemandSpec, instance: Fields, rate: float, fidelity: float
) -> bool:
    """Return whether a variant of the view's instance serves a demand with other targets."""
    source, target = (view.network.names[node] for node in demand.ends_and_fidelity[:2])
    guarantee: dict[str, Any] = {
        "window": demand.request.window,
        "confidence": demand.request.confidence,
    }
    entry = Demand.model_construct(
        source=source, target=target, rate=rate, min_fidelity=fidelity, **guarantee
    )
    alone = instance._with_fields(
        workload=Demands.model_construct(kind="demands", demands=(entry,))
    )
    if instance.mode != "reservations" and alone._is_fitted and not alone.limits.periods:
        fine_slot = instance.hardware.fine_slot
        fine_slot = derived_slot(alone, FINE_RESOLUTION) if has_free_slot(instance) else fine_slot
        return serves_alone(
            alone._with_chosen("hardware", link_success="fitted", fine_slot=fine_slot)
        )
    if rate * alone.hardware.slot * MAX_PERIOD < 1:  # The loader would refuse this rate.
        return False
    view = compile_view(alone)
    if instance.mode == "reservations":
        return bool(candidates_of(view, 0))
    if view.counts_pairs and not alone.limits.periods:
        return reference_for(view, view.demands[0], alone.protocols) is not None
    return bool(view.candidates_of(0))


def _unprepared(view: View, demand: DemandSpec) -> Fields:
    """Return the instance with the demand's period only if the user has given it."""
    is_given = view.instance.limits.periods and view.instance._is_written("limits.periods")
    return view.instance._with_chosen("limits", periods=(demand.period,) if is_given else None)


def is_served_under(view: View, demand: DemandSpec, rules: Protocols) -> bool:
    """Return whether a demand is served alone under other rules for its protocols."""
    instance = _unprepared(view, demand)._with_fields(protocols=rules)
    return _is_served(view, demand, instance, demand.requested_rate, demand.ends_and_fidelity[2])


def _other_settings(instance: Fields) -> Iterator[tuple[str, Fields]]:
    """Yield overrides of what restricts a timetable, each with the changed instance."""
    if instance.mode == "reservations" or not instance._allows_fitting:
        return
    if instance.limits.periods:
        yield "limits.periods=null", instance._with_chosen("limits", periods=None)
        return
    if not instance._is_fitted:
        fitted = instance._with_chosen("hardware", link_success="fitted")
        yield "hardware.link_success=fitted", fitted
    slot = derived_slot(instance, FINE_RESOLUTION)
    if slot < instance.hardware.slot and not instance.hardware.fine_slot:
        finer = instance._with_chosen("hardware", slot=slot)
        yield f"hardware.slot={readable(slot, DURATION)}", finer


def _lower_targets(view: View, demand: DemandSpec, instance: Fields) -> list[tuple[float, float]]:
    """Return the highest rate at its fidelity and the reverse, or else a lower pair of both."""
    rate, wanted = demand.requested_rate, demand.ends_and_fidelity[2]
    swaps = instance._with_chosen("protocols", distillation=()) if instance._is_fitted else instance

    def holds(own: Fields, rate: float, fidelity: float) -> bool:
        return all(_is_served(view, demand, own, rate * by, fidelity) for by in (RATE_MARGIN, 1))

    def rate_at(own: Fields, fidelity: float) -> float | None:
        return highest_rate(demand, lambda slower: holds(own, slower.requested_rate, fidelity))

    pairs = [(slower, wanted)] if (slower := rate_at(instance, wanted)) else []
    if fidelity := highest_fidelity(partial(holds, swaps, rate), wanted):
        # Each step with distillation is a search of its own, so there are fewer.
        distilled = highest_fidelity(
            partial(holds, instance, rate), wanted, above=fidelity, digits=2
        )
        pairs.append((rate, distilled or fidelity))
    if not pairs and (fastest := rate_at(swaps, SEPARABLE_FIDELITY)):
        fidelity = highest_fidelity(partial(holds, swaps, SLOW_SHARE * fastest), wanted)
        pairs = [(slower, fidelity)] if fidelity and (slower := rate_at(swaps, fidelity)) else []
    return pairs


def attainable(view: View, demand: DemandSpec) -> list[Attainable]:
    """Return a demand's own targets if it is served alone, or else the nearest changes."""
    instance = _unprepared(view, demand)
    targets = demand.requested_rate, demand.ends_and_fidelity[2]
    if not is_thorough(view):
        simple = {"routes": 1, "reservation_routes": None, "distillation": ()}
        instance = instance._with_chosen("protocols", **simple)
    modes = {"": instance}
    if not instance._against_reservations():
        other = "timetable" if instance.mode == "reservations" else "reservations"
        modes[f"mode={other}"] = instance._with_fields(mode=other)
    if view.is_fitted and instance.protocols.distillation == ("bbpssw",):
        both = instance._with_chosen("protocols", distillation=("bbpssw", "dejmps"))
        modes[WITH_DEJMPS] = both
    if _is_served(view, demand, instance, *targets):
        return [Attainable(*targets, "")]
    found: list[Attainable] = []
    for override, changed in modes.items():
        is_enough = override and _is_served(view, demand, changed, *targets)
        has_fidelity = any(each.fidelity == targets[1] for each in found)
        if override == WITH_DEJMPS and has_fidelity and not is_enough:
            continue  # A further bisection would take long, and only raise the stated rate.
        for rate, lower in [targets] if is_enough else _lower_targets(view, demand, changed):
            if not any(each.rate >= rate and each.fidelity >= lower for each in found):
                found.append(Attainable(rate, lower, override))
    fixes = (
        text for text, own in _other_settings(instance) if _is_served(view, demand, own, *targets)
    )
    return found + [Attainable(*targets, override) for override in islice(fixes, 1)]


def in_words(view: View, demand: DemandSpec, found: list[Attainable]) -> str:
    """Return what a demand asks for and what it can get alone, without a full stop."""
    asked = f"it asks for {demand.requested_rate:g} Hz at fidelity {demand.ends_and_fidelity[2]:g}"
    alone = "alone" if is_thorough(view) else "alone and by swaps on its shortest route"
    if not found:
        return f"{asked}; {alone}, it gets no entangled pairs at a useful rate"

    mode = "by reservations" if view.instance.mode == "reservations" else "in a timetable"
    offers = []
    for override, group in groupby(found, key=lambda each: each.override):
        targets = " or ".join(f"{each.rate:g} Hz at fidelity {each.fidelity:g}" for each in group)
        if override:
            offers.append(f"with `--set '{override}'`, it can get {targets}")
        else:
            offers.append(f"it can get {targets} {mode}")
    return f"{asked}; {alone}, {'; '.join(offers)}"
