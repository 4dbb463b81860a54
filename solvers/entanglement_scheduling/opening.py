"""The plan that is there before the worker process has begun.

What is offered is searched for here, so that worker and re-check need not do so again. Where the
time limit ends that, the demands whose protocols are known are all there is to plan.
"""

from dataclasses import replace

from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.protocols.routes import search_order
from planner.models.entanglement_scheduling.protocols.time_limit import patient_until
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.answers import answer_for
from planner.solvers.entanglement_scheduling.bounds.prices import NOTHING
from planner.solvers.entanglement_scheduling.insertion import by_density, first_schedule
from planner.solvers.entanglement_scheduling.model.jobs import jobs_of

REPETITION = 3e-5
"""Seconds per repetition of a protocol: to follow, count and write it."""
LEAST, MOST = 0.05, 0.3
"""Shares of a time limit that are kept back at least and at most."""
SEARCH = 0.65
"""Share of the time in which protocols are searched for before the first insertion."""
MARGIN = 3.0
"""Time kept for the second insertion, in multiples of that of the first."""
NOTE = "Demands are inserted greedily, one by one."


def opening(instance: EntanglementScheduling, run: Run) -> Answer | None:
    """Report tasks or demands inserted one by one; return that where there is no time for more."""
    view = instance.view
    limit = run.budget.time_limit or 0.0
    repetitions = sum(view.hyperperiod // want.period for want in view.demands)
    recheck = min(max(REPETITION * repetitions, LEAST * limit), MOST * limit)
    part = run.part(seconds=max(0.0, limit - recheck - run.elapsed()) if limit else None)
    complete = view.is_rigid or _search(view, part.part(SEARCH))
    begun = run.elapsed()
    answer = _inserted(view if complete else view.as_searched(), part, run)
    spare = (part.remaining() or 0.0) - MARGIN * (run.elapsed() - begun)
    if not complete and spare > 0:
        # Now that the time of inserting is known, the search gets the rest.
        complete = _search(view, part.part(seconds=spare))
        longer = _inserted(view if complete else view.as_searched(), part, run)
        answer = answer if part.stopping() and not complete else longer
    if complete and not instance._has_partial_periods:
        return None
    known, wanted = len(view.known_offers), len(view.demands)
    note = f"The time limit allowed a protocol search for {known} of {wanted} demands."
    if complete:
        note = "The time limit ended the choice of periods; a longer one may admit more demands."
    return replace(
        answer, stopped_by=run.stopping() or "time", deterministic=False, notes=(NOTE, note)
    )


def _inserted(view: View, part: Run, run: Run) -> Answer:
    """Return the demands that are inserted in the time of `part`; report them if all are tried."""
    if view.network.even is not None:
        view = view.with_qubits(view.network.even.communication)
    starts = first_schedule(view, by_density(jobs_of(view).jobs), part.stopping)
    answer = answer_for(view, starts, NOTHING, notes=(NOTE,))
    if answer.plan is not None and not (run.has_plan and part.stopping()):
        run.report("insertion", answer=answer)
    return answer


def _search(view: View, run: Run) -> bool:
    """Search for the protocols of the demands in turn; return whether there was time for all."""
    ends = [want.ends_and_fidelity[:2] for want in view.demands]
    try:
        with patient_until(lambda: bool(run.stopping())):
            for place in search_order(view.network, ends, [w.mandatory for w in view.demands]):
                view.offers_to(place)
    except StoppedError:
        return False
    return True
