"""The rate and fidelity that a demand could get if it were the only demand in the network.

A demand has two targets: a rate of entangled pairs, and a minimum fidelity. If it is rejected, the
user wants to know what to change. `attainable` builds instances that contain only this demand, and
bisects on its targets. It also tries other settings:

- the other mode, that is, standing reservations instead of a timetable or vice versa;
- DEJMPS distillation in addition to BBPSSW;
- other periods, generation times or slots.

Such a change is called an override, and is written as the argument of `--set`. `in_words` phrases
the findings.

An instance is *fitted* if the time that a link spends on generating a pair is adapted to each
demand's period. Instances are immutable: `_with_fields` and `_with_chosen` return changed copies.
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
    alone = instance._with_fields(workload=_single_demand(view, demand, targets))
    uses_reservations = instance.mode == "reservations"
    has_free_period = not alone.limits.periods
    if not uses_reservations and alone._is_fitted and has_free_period:
        return _is_served_when_fitted(instance, alone)

    # The loader would refuse a rate whose period exceeds `MAX_PERIOD`.
    if targets.rate * alone.hardware.slot * MAX_PERIOD < 1:
        return False

    # The demand, which now has the index 0, is served if it has any candidate.
    alone_view = compile_view(alone)
    if uses_reservations:
        return bool(candidates_of(alone_view, 0))
    if alone_view.counts_pairs and has_free_period:
        # A rate of delivered pairs does not fix the period, so a protocol in any period will do.
        any_protocol = reference_for(alone_view, alone_view.demands[0], alone.protocols)
        return any_protocol is not None
    return bool(alone_view.candidates_of(0))


def _single_demand(view: View, demand: DemandSpec, targets: _Targets) -> Demands:
    """Return the workload of just this demand, with other targets."""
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
    return Demands.model_construct(kind="demands", demands=(entry,))


def _is_served_when_fitted(instance: Fields, alone: Fields) -> bool:
    """Return whether a fitted timetable serves the one demand of `alone` in any period."""
    # `fine_slot` is a shorter slot that the planner may try. Its default depends on the workload.
    fine_slot = instance.hardware.fine_slot
    if has_free_slot(instance):
        fine_slot = derived_slot(alone, FINE_RESOLUTION)
    return serves_alone(alone._with_chosen("hardware", link_success="fitted", fine_slot=fine_slot))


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


class _TargetSearch:
    """Bisections for lower targets at which the settings of `instance` serve a demand alone."""

    def __init__(self, view: View, demand: DemandSpec, instance: Fields) -> None:
        self.view = view
        self.demand = demand
        self.instance = instance
        self.requested = _requested(demand)

        # In a fitted instance, distillation needs a new protocol search for each fidelity that is
        # tried. To save time, the bisections on the fidelity do without it where they can.
        self.quick_instance = instance
        if instance._is_fitted:
            self.quick_instance = instance._with_chosen("protocols", distillation=())

    def lower_targets(self) -> list[_Targets]:
        """Return the best targets that lower only the rate or only the fidelity, or else both."""
        lowered = []
        rate = self._highest_rate(self.instance, self.requested.fidelity)
        if rate:
            lowered.append(_Targets(rate, self.requested.fidelity))

        fidelity = self._highest_fidelity_at_requested_rate()
        if fidelity:
            lowered.append(_Targets(self.requested.rate, fidelity))
        return lowered or self._lower_both()

    def _highest_fidelity_at_requested_rate(self) -> float | None:
        """Bisect on the quick instance, and then in coarser steps above its result."""
        rate = self.requested.rate
        quick_fidelity = self._highest_quick_fidelity(rate)
        if not quick_fidelity:
            return None

        holds = partial(self._holds, self.instance, rate)
        higher = highest_fidelity(holds, self.requested.fidelity, above=quick_fidelity, digits=2)
        return higher or quick_fidelity

    def _lower_both(self) -> list[_Targets]:
        """Return the best fidelity at a modest rate, with the best rate at that fidelity."""
        rate_of_any_entanglement = self._highest_rate(self.quick_instance, SEPARABLE_FIDELITY)
        if not rate_of_any_entanglement:
            return []

        fidelity = self._highest_quick_fidelity(SLOW_SHARE * rate_of_any_entanglement)
        if not fidelity:
            return []

        rate = self._highest_rate(self.quick_instance, fidelity)
        return [_Targets(rate, fidelity)] if rate else []

    def _highest_rate(self, instance: Fields, fidelity: float) -> float | None:
        return highest_rate(
            self.demand, lambda slower: self._holds(instance, slower.requested_rate, fidelity)
        )

    def _highest_quick_fidelity(self, rate: float) -> float | None:
        holds = partial(self._holds, self.quick_instance, rate)
        return highest_fidelity(holds, self.requested.fidelity)

    def _holds(self, instance: Fields, rate: float, fidelity: float) -> bool:
        """Return whether the demand is served both at a rate and at a slightly higher one."""
        return all(
            _is_served(self.view, self.demand, instance, _Targets(rate * margin, fidelity))
            for margin in (RATE_MARGIN, 1)
        )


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

    results = _attainable_in_variants(view, demand, instance)

    # Add the first change of timing that meets both targets.
    for override, variant in _timing_overrides(instance):
        if _is_served(view, demand, variant, requested):
            results.append(Attainable(requested.rate, requested.fidelity, override))
            break
    return results


def _attainable_in_variants(view: View, demand: DemandSpec, instance: Fields) -> list[Attainable]:
    """Return the best targets in each of the `_variants` of an instance that rejects a demand.

    Targets are left out if an earlier variant has at least their rate and fidelity.
    """
    requested = _requested(demand)
    results: list[Attainable] = []
    for override, variant in _variants(view, instance).items():
        has_changed_settings = bool(override)
        is_fidelity_reached = any(result.fidelity == requested.fidelity for result in results)
        if has_changed_settings and _is_served(view, demand, variant, requested):
            targets = [requested]
        elif override == WITH_DEJMPS and is_fidelity_reached:
            continue  # A further bisection would take long, and only raise the suggested rate.
        else:
            targets = _TargetSearch(view, demand, variant).lower_targets()

        for rate, fidelity in targets:
            is_dominated = any(old.rate >= rate and old.fidelity >= fidelity for old in results)
            if not is_dominated:
                results.append(Attainable(rate, fidelity, override))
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
