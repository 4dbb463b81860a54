"""The initial solution: protocol search and greedy insertion, before the worker process starts.

The main search runs in a worker process, which may have no plan by the time limit. The steps here
run before it, so that some plan is always reported:

1. Report the warm start, if any. It is a timetable that was found while the demands' periods were
   being chosen, which happens before this module runs.
2. Search for each demand's candidate protocols. They are cached for the worker and verification.
3. Insert the demands whose protocols are known, greedily.
4. If step 2 ran out of time, resume it with the time that is left, and insert again.
"""

from dataclasses import replace

from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.protocols.routes import search_order
from planner.models.entanglement_scheduling.protocols.time_limit import stop_when
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.common.answers import answer_for, widen_scope
from planner.solvers.entanglement_scheduling.common.jobs import jobs_of
from planner.solvers.entanglement_scheduling.common.root_bounds import NO_BOUND, root_bound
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
    """Report a greedy schedule; it is final only if time has run out, or no demand has a protocol.

    `None` lets the worker take over. `run.part` gives a run with a share of the remaining time, or
    with so many seconds; `deadline` is such a run.
    """
    view = instance.view
    has_time_limit = run.budget.time_limit is not None

    # Without a time limit, the steps are worthwhile only for the warm start. There can be one only
    # if the protocols are fitted to the demands' periods (`is_fitted`).
    if not has_time_limit and not view.is_fitted:
        return None

    deadline = _before_verification(view, run)
    _report_warm_start(view, run)
    if instance._is_interrupted:  # Ctrl-C was pressed while the periods were being chosen.
        raise KeyboardInterrupt  # The runner keeps the reported plan.

    # Rigid tasks state their use of qubits directly, and have no protocols to search for.
    has_all_protocols = view.is_rigid or _search_protocols(view, deadline.part(SEARCH_SHARE))
    if has_all_protocols and not instance._is_partly_prepared and not any(view.shapes):
        return _empty_answer(view, run)
    if has_all_protocols and not has_time_limit:
        return None  # The worker has all the time it needs, so no greedy schedule is required.

    if has_all_protocols:
        answer = _insert_greedily(view, deadline, run)
    else:
        answer, has_all_protocols = _insert_and_resume(view, deadline, run)

    # If the time ran out in some step, the greedy schedule is final.
    if not has_all_protocols:
        reached = len(view.known_candidates)
        total = len(view.demands)
        note = f"The time limit allowed a protocol search for {reached} of {total} demands."
    elif instance._is_partly_prepared:  # The earlier choice of periods was cut short.
        note = "The time limit ended the choice of periods."
    else:
        return None
    return replace(
        answer, stopped_by=run.stopping() or "time", deterministic=False, notes=(NOTE, note)
    )


def _empty_answer(view: View, run: Run) -> Answer:
    """Return the answer if no demand has a protocol, which needs neither a solver nor a worker."""
    proof = widen_scope(view, {}, root_bound(view, run), run)
    return answer_for(view, {}, proof, infeasible=proof.infeasible)


def _report_warm_start(view: View, run: Run) -> None:
    """Report the timetable that was found with the periods, if there is one."""
    # The view of known candidates has only the protocols that were found so far, so it triggers no
    # search.
    if starts := warm_start(view):
        answer = answer_for(view.with_known_candidates(), starts, NO_BOUND, notes=(NOTE,))
        if answer.plan is not None:
            run.report("insertion", answer=answer)


def _insert_and_resume(view: View, deadline: Run, run: Run) -> tuple[Answer, bool]:
    """Insert the demands that an interrupted protocol search has reached, then resume the search.

    Return the answer, and whether the protocols of all demands have now been searched for.
    """
    # In the view of known candidates, a demand that the search did not reach has no protocol.
    insertion_begun = run.elapsed()
    first_answer = _insert_greedily(view.with_known_candidates(), deadline, run)

    # The search gets the time that a second insertion does not need.
    seconds_left = deadline.remaining() or 0.0
    search_seconds = seconds_left - INSERTION_MARGIN * (run.elapsed() - insertion_begun)
    if search_seconds <= 0:
        return first_answer, False

    if _search_protocols(view, deadline.part(seconds=search_seconds)):
        return _insert_greedily(view, deadline, run), True

    second_answer = _insert_greedily(view.with_known_candidates(), deadline, run)
    if deadline.stopping():  # It was cut short, and may admit fewer demands than the first.
        return first_answer, False
    return second_answer, False


def _before_verification(view: View, run: Run) -> Run:
    """Return the part of a run that leaves enough time to verify and write the plan."""
    limit = run.budget.time_limit
    if not limit:
        return run.part()

    # The timetable covers one hyperperiod, a common multiple of all periods.
    repetitions = sum(view.hyperperiod // demand.period for demand in view.demands)
    estimate = SECONDS_PER_REPETITION * repetitions
    reserve = min(max(estimate, MIN_RESERVE * limit), MAX_RESERVE * limit)
    return run.part(seconds=max(0.0, limit - reserve - run.elapsed()))


def _insert_greedily(view: View, deadline: Run, run: Run) -> Answer:
    """Return the better of the warm start and a schedule built by `deadline`; report to `run`."""
    # Insertion needs to know the qubits of each node. Any spare qubits are distributed evenly here.
    fixed = view
    if view.network.evenly_allocated:
        fixed = view.with_qubits(view.network.evenly_allocated.communication_qubits)

    # Mandatory demands come first, and then the others by decreasing value per qubit and slot.
    greedy = greedy_schedule(fixed, by_density(jobs_of(fixed).jobs), deadline.stopping)
    starts = best_schedule(view, greedy, warm_start(view))

    # An interrupted insertion must not displace a plan that was reported earlier.
    answer = answer_for(view, starts, NO_BOUND, notes=(NOTE,))
    if answer.plan is not None and not (run.has_plan and deadline.stopping()):
        run.report("insertion", answer=answer)
    return answer


def _search_protocols(view: View, run: Run) -> bool:
    """Search for the protocols of the demands in turn; return whether there was time for all."""
    ends = [demand.ends_and_fidelity[:2] for demand in view.demands]  # (source, target)
    mandatory = [demand.mandatory for demand in view.demands]
    try:
        with stop_when(lambda: bool(run.stopping())):
            for index in search_order(view.network, ends, mandatory):
                view.candidates_of(index)  # Searches, and caches the result.
    except StoppedError:
        return False
    return True
