"""The initial solution: protocol search and greedy insertion, before the worker process starts.

The candidate protocols are cached here for the worker and for verification. If the time limit
interrupts their search, only the demands that it reached are scheduled.
"""

from dataclasses import replace

from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.protocols.routes import search_order
from planner.models.entanglement_scheduling.protocols.time_limit import stop_when
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.common.answers import answer_for
from planner.solvers.entanglement_scheduling.common.jobs import jobs_of
from planner.solvers.entanglement_scheduling.common.utilisation_lp import NO_BOUND
from planner.solvers.entanglement_scheduling.search.timetable.insertion import (
    best_schedule,
    by_density,
    greedy_schedule,
    warm_start,
)

SECONDS_PER_REPETITION = 3e-5
"""Time to verify and write one repetition of a protocol."""
MIN_RESERVE, MAX_RESERVE = 0.05, 0.3
"""Range of the share of the time limit that is reserved for verification."""
SEARCH_SHARE = 0.65
"""Share of the time in which protocols are searched for before the first insertion."""
INSERTION_MARGIN = 3.0
"""Time kept for the second insertion, in multiples of that of the first."""
NOTE = "Demands are inserted greedily, one by one."


def initial_solution(instance: EntanglementScheduling, run: Run) -> Answer | None:
    """Report a greedy schedule; return it as the final answer only if time has run out."""
    view = instance.view
    if run.budget.time_limit is None and not view.is_fitted:
        return None
    limit = run.budget.time_limit or 0.0
    repetitions = sum(view.hyperperiod // demand.period for demand in view.demands)
    reserve = min(
        max(SECONDS_PER_REPETITION * repetitions, MIN_RESERVE * limit), MAX_RESERVE * limit
    )
    clock = run.part(seconds=max(0.0, limit - reserve - run.elapsed()) if limit else None)
    if known_starts := warm_start(view):
        answer = answer_for(view.with_known_candidates(), known_starts, NO_BOUND, notes=(NOTE,))
        if answer.plan is not None:
            run.report("insertion", answer=answer)
    if instance._is_interrupted:
        raise KeyboardInterrupt  # The runner keeps the reported plan.
    complete = view.is_rigid or _search_protocols(view, clock.part(SEARCH_SHARE))
    if complete and run.budget.time_limit is None:
        return None
    begun = run.elapsed()
    answer = _insert_greedily(view if complete else view.with_known_candidates(), clock, run)
    spare = (clock.remaining() or 0.0) - INSERTION_MARGIN * (run.elapsed() - begun)
    if not complete and spare > 0:
        # Now that the time of inserting is known, the search gets the rest.
        complete = _search_protocols(view, clock.part(seconds=spare))
        second = _insert_greedily(view if complete else view.with_known_candidates(), clock, run)
        answer = answer if clock.stopping() and not complete else second
    if complete and not instance._has_partial_periods:
        return None
    known, total = len(view.known_candidates), len(view.demands)
    note = f"The time limit allowed a protocol search for {known} of {total} demands."
    if complete:
        note = "The time limit ended the choice of periods; a longer one may admit more demands."
    return replace(
        answer, stopped_by=run.stopping() or "time", deterministic=False, notes=(NOTE, note)
    )


def _insert_greedily(view: View, clock: Run, run: Run) -> Answer:
    """Return the greedy schedule built within `clock`; report it if complete or the first plan."""
    even = view.with_qubits(view.network.even.communication) if view.network.even else view
    starts = greedy_schedule(even, by_density(jobs_of(even).jobs), clock.stopping)
    starts = best_schedule(view, starts, warm_start(view))
    answer = answer_for(view, starts, NO_BOUND, notes=(NOTE,))
    if answer.plan is not None and not (run.has_plan and clock.stopping()):
        run.report("insertion", answer=answer)
    return answer


def _search_protocols(view: View, run: Run) -> bool:
    """Search for the protocols of the demands in turn; return whether there was time for all."""
    ends = [spec.ends_and_fidelity[:2] for spec in view.demands]
    try:
        with stop_when(lambda: bool(run.stopping())):
            for index in search_order(
                view.network, ends, [demand.mandatory for demand in view.demands]
            ):
                view.candidates_of(index)
    except StoppedError:
        return False
    return True
