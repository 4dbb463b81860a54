"""The method `branching`: branch and bound over resource conflicts, for small projects.

`search` looks for a schedule whose makespan is at most a given horizon. It starts all activities as
early as the lags allow, and branches on which activity waits wherever a resource is overloaded.
This method lowers the horizon below each schedule found, until the search finds none.

The verifier can repeat that last search, so an `ExhaustiveProof` needs to store nothing.
"""

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.bounds import best_bound, find_impossible, quick_bound
from planner.models.rcpsp.certificate import ExhaustedCertificate, ExhaustiveProof, Proof
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.search import MAX_SEARCH_ACTIVITIES, search
from planner.models.rcpsp.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.rcpsp.answers import IMPOSSIBLE, answer_for, impossible
from planner.solvers.rcpsp.sgs import makespan

QUICK_STEPS = 100
"""Nodes that the search visits in some hundredths of a second, less than a solver needs to load."""


def refuses(instance: Rcpsp) -> str | None:
    """Return why this method does not support the instance, or `None`."""
    if instance.view.activities > MAX_SEARCH_ACTIVITIES:
        return f"it handles up to {MAX_SEARCH_ACTIVITIES} activities; use `cpsat`"
    return None


def fits(instance: Rcpsp) -> str | None:
    """Return why `auto` should choose this method, if it ends within `QUICK_STEPS`, or `None`."""
    view = instance.view
    if find_impossible(view) is not None:
        return IMPOSSIBLE

    steps_left = QUICK_STEPS
    horizon: int | None = None
    while True:
        result = search(view, horizon, steps_left)
        if not result.is_complete:
            return None
        if result.start is None:
            return "a short search covers every order of the competing activities"
        steps_left -= result.steps
        horizon = makespan(view, result.start) - 1


def solve(instance: Rcpsp, run: Run) -> Answer:
    """Search for ever shorter schedules, and return the last one."""
    view = instance.view
    infeasible = impossible(view)
    if infeasible is not None:
        return infeasible

    start: IntArray | None = None
    while run.stopping() is None:
        horizon = None if start is None else makespan(view, start) - 1
        result = search(view, horizon)
        if result.start is None:
            return _final_answer(view, start, result.is_complete)
        start = result.start
        run.report("search", answer=answer_for(view, start, None))

        # A schedule that meets a lower bound needs no further search.
        bound, proof = best_bound(view, makespan(view, start))
        if bound >= makespan(view, start):
            return answer_for(view, start, (bound, proof))
    return answer_for(view, start, quick_bound(view), stopped_by=run.stopping())


def exhaustive_proof(view: View, bound: int, steps: int) -> tuple[int, Proof] | None:
    """Return `bound` with a proof, if a search of `steps` nodes excludes all shorter makespans."""
    if view.activities > MAX_SEARCH_ACTIVITIES:
        return None
    result = search(view, bound - 1, steps)
    if result.is_complete and result.start is None:
        return bound, ExhaustiveProof()
    return None


def _final_answer(view: View, start: IntArray | None, is_complete: bool) -> Answer:
    """Return the answer after a search that found nothing shorter than the best `start`, if any."""
    if is_complete:
        if start is None:
            return Answer(certificate=ExhaustedCertificate(), infeasible=True)
        return answer_for(view, start, (makespan(view, start), ExhaustiveProof()))

    notes = ("The search stopped at its step limit.",)
    if start is None:
        return answer_for(view, None, quick_bound(view), notes=notes)
    return answer_for(view, start, best_bound(view, makespan(view, start)), notes=notes)
