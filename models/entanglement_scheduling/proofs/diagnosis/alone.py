"""The rate and fidelity that a demand could get if it were the only demand in the network.

A demand has two targets: a rate of entangled pairs, and a minimum fidelity. If it is rejected, the
user wants to know what to change. `attainable` builds instances that contain only this demand, and
bisects on its targets. It also tries other settings:

- the other mode, that is, standing reservations instead of a timetable or vice versa;
- DEJMPS distillation in addition to BBPSSW;
- other periods, generation times or slots.

Such a change is called an override, and is written as the argument of `--set`. `in_words` phrases
the findings.

A generation is an attempt to entangle a link. An instance is fitted if the duration of each
generation is adapted to its demand's period, so that its protocols differ from period to period.
Instances are immutable: `_with_fields` and `_with_chosen` return copies with some fields changed.
"""

from collections.abc import Iterator
from functools import partial
from itertools import groupby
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
"""A suggested target must also hold at this multiple of its rate, because other demands may change
the length of a slot. A tuning value."""
SLOW_SHARE = 0.25
"""If both targets must fall, the fidelity is sought at this share of the highest rate that any
entangled pairs reach. A tuning value."""
WITH_DEJMPS = "protocols.distillation=[bbpssw, dejmps]"
MAX_THOROUGH = 500
"""Largest product of demands and links for which what-if analyses of a fitted instance also search
for detours and distillation."""


class _Targets(NamedTuple):
    """A rate in pairs per second, and a minimum fidelity."""

    rate: float
    fidelity: float


class Attainable(NamedTuple):
    """A rate and a fidelity that a demand gets alone, and the override that this needs, if any."""

    rate: float
    fidelity: float
    override: str
    """The argument of `--set`; empty if the settings can stay."""


def is_thorough(view: View) -> bool:
    """Return whether to analyse each rejection in full, which on a large network takes minutes."""
    return not view.is_fitted or len(view.demands) * len(view.network.ends) <= MAX_THOROUGH


def _requested(demand: DemandSpec) -> _Targets:
    _, _, fidelity = demand.ends_and_fidelity
    return _Targets(demand.requested_rate, fidelity)


def _is_served(view: View, demand: DemandSpec, instance: Fields, targets: _Targets) -> bool:
    """Return whether a demand is served alone, with `targets` in place of its own.

    `instance` supplies the settings, which may differ from those of `view.instance`.
    """
    source, target, _ = demand.ends_and_fidelity
    guarantee: dict[str, Any] = {
        "window": demand.request.window,
        "confidence": demand.request.confidence,
    }
    entry = Demand.model_construct(
        source=view.network.names[source],
        target=view.network.names[target],
        rate=targets.rate,
        min_fidelity=targets.fidelity,
        **guarantee,
    )
    alone = instance._with_fields(
        workload=Demands.model_construct(kind="demands", demands=(entry,))
    )

    # A fitted timetable without given periods chooses its own, so `serves_alone` tries many.
    if instance.mode != "reservations" and alone._is_fitted and not alone.limits.periods:
        # The planner may also choose the slot if `fine_slot` has its default value. That default
        # depends on the workload, so it is derived again for the single demand.
        fine_slot = instance.hardware.fine_slot
        if has_free_slot(instance):
            fine_slot = derived_slot(alone, FINE_RESOLUTION)
        fitted = alone._with_chosen("hardware", link_success="fitted", fine_slot=fine_slot)
        return serves_alone(fitted)

    # The loader would refuse a rate whose period exceeds `MAX_PERIOD`.
    if targets.rate * alone.hardware.slot * MAX_PERIOD < 1:
        return False

    # The demand, which now has the index 0, is served if it has any candidate.
    alone_view = compile_view(alone)
    if instance.mode == "reservations":
        return bool(candidates_of(alone_view, 0))
    if alone_view.counts_pairs and not alone.limits.periods:
        # A rate of delivered pairs does not fix the period, so a protocol in any period will do.
        # `reference_for` returns such a protocol if there is one.
        return reference_for(alone_view, alone_view.demands[0], alone.protocols) is not None
    return bool(alone_view.candidates_of(0))


def _without_chosen_periods(view: View, demand: DemandSpec) -> Fields:
    """Return the view's instance, which keeps the demand's period only if the user has given it."""
    is_given = view.instance.limits.periods and view.instance._is_written("limits.periods")
    return view.instance._with_chosen("limits", periods=(demand.period,) if is_given else None)


def is_served_under(view: View, demand: DemandSpec, rules: Protocols) -> bool:
    """Return whether a demand is served alone if `rules` replace the instance's `protocols`."""
    instance = _without_chosen_periods(view, demand)._with_fields(protocols=rules)
    return _is_served(view, demand, instance, _requested(demand))


def _timing_overrides(instance: Fields) -> Iterator[tuple[str, Fields]]:
    """Yield overrides that free the periods, generation times or slot, each with its instance.

    They apply only to timetables whose generations can be fitted. If the user has given the
    periods, the only override is to remove them.
    """
    if instance.mode == "reservations" or not instance._allows_fitting:
        return
    if instance.limits.periods:
        yield "limits.periods=null", instance._with_chosen("limits", periods=None)
        return

    if not instance._is_fitted:
        fitted = instance._with_chosen("hardware", link_success="fitted")
        yield "hardware.link_success=fitted", fitted

    # Suggest a shorter slot, unless a `fine_slot` already offers the planner one.
    slot = derived_slot(instance, FINE_RESOLUTION)
    if slot < instance.hardware.slot and not instance.hardware.fine_slot:
        finer = instance._with_chosen("hardware", slot=slot)
        yield f"hardware.slot={readable(slot, DURATION)}", finer


def _variants(view: View, instance: Fields) -> dict[str, Fields]:
    """Return the instance and its variants in the other mode or with DEJMPS, by override.

    DEJMPS is added only to a fitted instance whose one distillation scheme is BBPSSW.
    """
    variants = {"": instance}
    if not instance._against_reservations():  # No setting rules reservations out.
        other_mode = "timetable" if instance.mode == "reservations" else "reservations"
        variants[f"mode={other_mode}"] = instance._with_fields(mode=other_mode)
    if view.is_fitted and instance.protocols.distillation == ("bbpssw",):
        schemes = ("bbpssw", "dejmps")
        variants[WITH_DEJMPS] = instance._with_chosen("protocols", distillation=schemes)
    return variants


def _lower_targets(view: View, demand: DemandSpec, instance: Fields) -> list[_Targets]:
    """Return up to two targets at which `instance` serves a demand alone.

    These are the highest rate at the requested fidelity, and the highest fidelity at the requested
    rate. If neither exists, both targets are lowered together.
    """
    requested = _requested(demand)

    # In a fitted instance, distillation needs a new protocol search for each fidelity that is
    # tried. To save time, the bisections on the fidelity use swaps alone where they can.
    swaps_only = instance
    if instance._is_fitted:
        swaps_only = instance._with_chosen("protocols", distillation=())

    # Targets hold if the demand is served both at their rate and at a slightly higher one.
    def holds(variant: Fields, rate: float, fidelity: float) -> bool:
        return all(
            _is_served(view, demand, variant, _Targets(rate * margin, fidelity))
            for margin in (RATE_MARGIN, 1)
        )

    def highest_rate_at(variant: Fields, fidelity: float) -> float | None:
        return highest_rate(demand, lambda slower: holds(variant, slower.requested_rate, fidelity))

    lowered = []
    rate = highest_rate_at(instance, requested.fidelity)
    if rate:
        lowered.append(_Targets(rate, requested.fidelity))

    # Bisect without distillation first, and then in coarser steps with it.
    fidelity = highest_fidelity(partial(holds, swaps_only, requested.rate), requested.fidelity)
    if fidelity:
        distilled = highest_fidelity(
            partial(holds, instance, requested.rate), requested.fidelity, above=fidelity, digits=2
        )
        lowered.append(_Targets(requested.rate, distilled or fidelity))
    if lowered:
        return lowered

    # Lower both: take the best fidelity at a modest rate, and then the best rate at that fidelity.
    fastest = highest_rate_at(swaps_only, SEPARABLE_FIDELITY)
    if not fastest:
        return []
    modest_rate = SLOW_SHARE * fastest
    fidelity = highest_fidelity(partial(holds, swaps_only, modest_rate), requested.fidelity)
    if not fidelity:
        return []
    rate = highest_rate_at(swaps_only, fidelity)
    return [_Targets(rate, fidelity)] if rate else []


def attainable(view: View, demand: DemandSpec) -> list[Attainable]:
    """Return the targets that a demand can get alone, each with the override that it needs.

    If the demand is served alone, the result is just its own targets. An empty result means that
    no entangled pairs arrive at a useful rate.
    """
    requested = _requested(demand)
    instance = _without_chosen_periods(view, demand)
    if not is_thorough(view):
        # To save time, search only the shortest route, and only for protocols without distillation.
        instance = instance._with_chosen(
            "protocols", routes=1, reservation_routes=None, distillation=()
        )
    if _is_served(view, demand, instance, requested):
        return [Attainable(requested.rate, requested.fidelity, "")]

    # Each variant of the settings contributes the requested targets if it serves them, or else
    # lower ones. The first variant has the empty override, and is known not to serve them.
    results: list[Attainable] = []
    for override, variant in _variants(view, instance).items():
        reaches_fidelity = any(result.fidelity == requested.fidelity for result in results)
        if override and _is_served(view, demand, variant, requested):
            targets = [requested]
        elif override == WITH_DEJMPS and reaches_fidelity:
            continue  # A further bisection would take long, and only raise the suggested rate.
        else:
            targets = _lower_targets(view, demand, variant)

        for rate, fidelity in targets:
            is_dominated = any(old.rate >= rate and old.fidelity >= fidelity for old in results)
            if not is_dominated:
                results.append(Attainable(rate, fidelity, override))

    # Add the first change of timing that meets both targets.
    for override, variant in _timing_overrides(instance):
        if _is_served(view, demand, variant, requested):
            results.append(Attainable(requested.rate, requested.fidelity, override))
            break
    return results


def in_words(view: View, demand: DemandSpec, results: list[Attainable]) -> str:
    """Return a clause on what a demand asks for, and on the `results` of `attainable`."""
    requested = _requested(demand)
    asked = f"it asks for {requested.rate:g} Hz at fidelity {requested.fidelity:g}"
    alone = "alone" if is_thorough(view) else "alone and by swaps on its shortest route"
    if not results:
        return f"{asked}; {alone}, it gets no entangled pairs at a useful rate"

    mode = "by reservations" if view.instance.mode == "reservations" else "in a timetable"
    clauses = []
    for override, group in groupby(results, key=lambda result: result.override):
        targets = " or ".join(
            f"{rate:g} Hz at fidelity {fidelity:g}" for rate, fidelity, _ in group
        )
        if override:
            clauses.append(f"with `--set '{override}'`, it can get {targets}")
        else:
            clauses.append(f"it can get {targets} {mode}")
    return f"{asked}; {alone}, {'; '.join(clauses)}"
