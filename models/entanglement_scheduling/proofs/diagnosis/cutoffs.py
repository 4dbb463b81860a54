"""Grid search for a cutoff with which standing reservations serve some demands.

A cutoff trades rate for fidelity. It is a setting of the control software, so it is advised before
more qubits or better memories. The solver itself searches no cutoffs.
"""

from collections.abc import Sequence
from functools import lru_cache
from statistics import median_low

from planner.models.entanglement_scheduling.costs.reservations import candidates_of
from planner.models.entanglement_scheduling.costs.reserved_route import memories_held
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.hardware import NO_DECOHERENCE
from planner.models.entanglement_scheduling.input.slot import MAX_DEMANDS
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import rounded_down
from planner.models.entanglement_scheduling.view import View, compile_view

CUTOFF_DIVISORS = (4, 6, 9, 14, 20, 30, 45)
"""The cutoffs that are tried are the coherence time divided by these."""


def cutoff_override(instance: Fields, demands: Sequence[int]) -> str | None:
    """Return the override of the median cutoff among those with which all `demands` fit.

    The result is `None` if none is found, or if reservations serve them without a change.
    """
    if not instance._allows_reservations or instance.workload.kind != "demands":
        return None
    if len(demands) > MAX_DEMANDS:
        return None

    reserving = instance._with_fields(mode="reservations")._with_chosen("limits", periods=None)

    def fit_with(**hardware: float | None) -> bool:
        return _first_fit(_view_of(reserving._with_chosen("hardware", **hardware)), demands)

    # No cutoff gives a higher rate or fidelity than perfect memories, which are quicker to test.
    if fit_with() or not fit_with(communication_time=NO_DECOHERENCE, cutoff=None):
        return None

    coherence_time = instance.hardware.communication_time
    cutoffs = [rounded_down(coherence_time / divisor) for divisor in CUTOFF_DIVISORS]
    serving = [cutoff for cutoff in cutoffs if fit_with(cutoff=cutoff)]
    return f"hardware.cutoff={median_low(serving):g} s" if serving else None


@lru_cache(maxsize=16)
def _view_of(instance: Fields) -> View:
    """Compile an instance once, so that the trials of several demands share its candidates."""
    return compile_view(instance)


def _first_fit(view: View, demands: Sequence[int]) -> bool:
    """Return whether all demands fit if each in turn takes its smallest candidate that does."""
    held = memories_held(view, ())
    for demand in demands:
        totals = (held + candidate.held for candidate in candidates_of(view, demand))
        total = next(filter(view.network.affords, totals), None)
        if total is None:
            return False
        held = total
    return True
