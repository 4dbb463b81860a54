"""The hook `prepare`: chooses the slot, `link_success` and periods that a result stores.

These choices precede the search for a timetable, and verification reuses them. `link_success` says
how long a link tries to generate a pair. It is either `fitted`, so that each generation's duration
suits its demand's period, or one success probability for all generations.

`instance._search` names the search method that will continue from these choices, if they are made
for one.
"""

from collections.abc import Callable
from time import process_time
from typing import cast

from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.protocols.time_limit import stop_when
from planner.solvers.entanglement_scheduling.search.timing.fitted import fitted_timing
from planner.solvers.entanglement_scheduling.search.timing.period_search import (
    search_lanes,
    search_periods,
)
from planner.solvers.entanglement_scheduling.search.timing.uniform import uniform_timing

MIN_SEARCH_TIME = 0.4
"""CPU seconds for which a search may choose its periods despite a deadline. A time limit may be
exceeded by a second, and this is usually enough to match the baselines of a few demands."""


def prepare(
    instance: EntanglementScheduling, is_over: Callable[[], bool]
) -> EntanglementScheduling:
    """Return the instance with its open choices made; `is_over` says that the time is up."""
    earliest_stop = process_time() + (MIN_SEARCH_TIME if instance._search else 0)
    with stop_when(lambda: is_over() and process_time() >= earliest_stop):
        if instance._is_fitted:
            return _with_fitted_generations(instance)
        return _with_uniform_generations(instance)


def _with_fitted_generations(instance: EntanglementScheduling) -> EntanglementScheduling:
    """Choose the slot and the periods together with a first timetable."""
    fitted = instance._with_chosen("hardware", link_success="fitted")
    if instance._search == "strict":  # This method needs periods that work without any jitter.
        fitted = fitted._with_chosen("limits", jitter="zero")
    timing = fitted_timing(fitted)

    # Only a search method can continue from the timetable that was found before Ctrl-C.
    if timing.stopped_by == "interrupt" and instance._search is None:
        raise KeyboardInterrupt

    # Restore the user's jitter limit, which was tightened above for `strict`.
    best = cast("EntanglementScheduling", timing.best.instance)
    prepared = best._with_chosen("limits", jitter=instance.limits.jitter)

    # Pass on the timetable as the search's initial solution, the earliest-deadline-first baseline
    # if fitting has computed it, and whether fitting was cut short.
    prepared._warm_start = timing.best.warm_start
    prepared._common_edf = timing.common_edf
    prepared._is_partly_prepared = timing.stopped_by is not None
    prepared._is_interrupted = timing.stopped_by == "interrupt"
    return prepared


def _with_uniform_generations(instance: EntanglementScheduling) -> EntanglementScheduling:
    """Choose one `link_success` for all generations, and then the periods."""
    tuned = instance
    trial_periods = None
    if instance._has_open_timing:  # `link_success` is `auto` or `uniform`, and not yet a number.
        timing = uniform_timing(instance)
        trial_periods = timing.periods
        tuned = instance._with_chosen("hardware", **timing.hardware)
        tuned._is_partly_prepared = not timing.is_complete

    # Periods are open only if rates count delivered pairs. A rate of attempts implies its period.
    if instance.limits.rates != "delivered" or instance.limits.periods is not None:
        return tuned

    # If the search is cut short, prefer the periods of the finished trial.
    periods, is_complete = search_periods(tuned)
    if not is_complete and trial_periods:
        periods = trial_periods
    prepared = tuned._with_periods(periods)
    if is_complete:
        prepared, is_complete = search_lanes(prepared)
    prepared._is_partly_prepared |= not is_complete
    return prepared
