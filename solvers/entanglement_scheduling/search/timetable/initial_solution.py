"""The initial solution: protocol search and greedy insertion, before the worker process starts.

The main search runs in a worker process, which may have no plan by the time limit. This step runs
before it, so that some plan is always reported. An earlier search has chosen the periods. The
instance records that search's timetable, and whether the time limit or Ctrl-C cut it short.

1. Report the warm start, which is the timetable that the choice of periods has found, if any.
2. Search for each demand's candidate protocols. They are cached for the worker and verification.
3. Under a time limit, insert the demands greedily. If step 2 was interrupted, insert only the
   demands that it reached, resume it with the time that is left, and insert again.

Without a time limit, steps 1 and 2 run only for a fitted instance, in which the duration of each
link generation is chosen together with the periods. Only such an instance has a warm start.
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

# The times and shares are tuning values.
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

    # Plans are reported to `run`. The work stops by `clock`, which leaves time for verification.
    clock = _search_clock(view, run)

    # Step 1. If Ctrl-C ended the choice of periods, it takes effect once this plan is reported.
    if warm_starts := warm_start(view):
        answer = answer_for(view.with_known_candidates(), warm_starts, NO_BOUND, notes=(NOTE,))
        if answer.plan is not None:
            run.report("insertion", answer=answer)
    if instance._is_interrupted:
        raise KeyboardInterrupt  # The runner keeps the reported plan.

    # Step 2. Rigid tasks state their use of qubits directly, and have no protocols to search for.
    has_all_protocols = view.is_rigid or _search_protocols(view, clock.part(SEARCH_SHARE))
    if has_all_protocols and run.budget.time_limit is None:
        return None

    # Step 3. In the view of known candidates, a demand that step 2 did not reach has no protocol.
    insertion_begun = run.elapsed()
    searched = view if has_all_protocols else view.with_known_candidates()
    answer = _insert_greedily(searched, clock, run)

    # Now that the time of an insertion is known, the protocol search gets the rest.
    spare = (clock.remaining() or 0.0) - INSERTION_MARGIN * (run.elapsed() - insertion_begun)
    if not has_all_protocols and spare > 0:
        has_all_protocols = _search_protocols(view, clock.part(seconds=spare))
        searched = view if has_all_protocols else view.with_known_candidates()
        second_answer = _insert_greedily(searched, clock, run)

        # An insertion that was cut short may admit fewer demands than the first one. It is
        # preferred only if it could choose among the protocols of all demands.
        if not clock.stopping() or has_all_protocols:
            answer = second_answer

    # If time ran out in the protocol search or in the choice of periods, the greedy schedule is
    # final. Otherwise the worker takes over.
    if not has_all_protocols:
        reached = len(view.known_candidates)
        total = len(view.demands)
        note = f"The time limit allowed a protocol search for {reached} of {total} demands."
    elif instance._has_partial_periods:
        note = "The time limit ended the choice of periods; a longer one may admit more demands."
    else:
        return None
    return replace(
        answer, stopped_by=run.stopping() or "time", deterministic=False, notes=(NOTE, note)
    )


def _search_clock(view: View, run: Run) -> Run:
    """Return the part of a run that leaves enough time to verify and write the plan."""
    limit = run.budget.time_limit
    if not limit:
        return run.part()

    repetitions = sum(view.hyperperiod // demand.period for demand in view.demands)
    estimate = SECONDS_PER_REPETITION * repetitions
    reserve = min(max(estimate, MIN_RESERVE * limit), MAX_RESERVE * limit)
    return run.part(seconds=max(0.0, limit - reserve - run.elapsed()))


def _insert_greedily(view: View, clock: Run, run: Run) -> Answer:
    """Return the better of the warm start and the greedy schedule built within `clock`."""
    # Under a qubit budget, insertion needs fixed pools, and takes the even allocation.
    fixed = view
    if view.network.even:
        fixed = view.with_qubits(view.network.even.communication)
    greedy = greedy_schedule(fixed, by_density(jobs_of(fixed).jobs), clock.stopping)
    starts = best_schedule(view, greedy, warm_start(view))

    # An interrupted insertion must not displace a plan that was reported earlier.
    answer = answer_for(view, starts, NO_BOUND, notes=(NOTE,))
    if answer.plan is not None and not (run.has_plan and clock.stopping()):
        run.report("insertion", answer=answer)
    return answer


def _search_protocols(view: View, run: Run) -> bool:
    """Search for the protocols of the demands in turn; return whether there was time for all."""
    ends = [demand.ends_and_fidelity[:2] for demand in view.demands]  # (source, target)
    mandatory = [demand.mandatory for demand in view.demands]
    try:
        with stop_when(lambda: bool(run.stopping())):
            for index in search_order(view.network, ends, mandatory):
                view.candidates_of(index)
    except StoppedError:
        return False
    return True
