"""The least makespan: a short search without a solver, then the portfolio, then a certificate.

Most projects are closed by the first step, in less time than a solver needs to start.
"""

import itertools

import numpy as np

from planner.models.rcpsp.bounds import best_bound
from planner.models.rcpsp.certificate import ConflictCertificate
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import SchedulePlan
from planner.models.rcpsp.search import LARGEST, STEPS, search
from planner.models.rcpsp.windows import fits
from planner.solvers.contract import Answer, Run
from planner.solvers.rcpsp import branching, sgs
from planner.solvers.rcpsp.answers import answer_for, impossible
from planner.solvers.rcpsp.generation import has_cycle, network, serial
from planner.solvers.rcpsp.genetic import Evolution
from planner.solvers.rcpsp.incumbent import SOLVER, Incumbent
from planner.solvers.rcpsp.shaving import PROBES, Stop, proof_of, refuted
from planner.solvers.rcpsp.tabu import Tabu, is_shop

_OPENING = 400
"""Activities up to which the first step breeds schedules."""
_OPENING_VISITS = 500_000
"""Moves times activities in the first tabu search: about a quarter of a second."""
_FIRST_PROBES = 60
_WITHIN_REACH, _FEW = 1.1, 45
"""Shaving seldom closes a larger ratio of makespan and bound, unless activities are this few."""


def opening(instance: Rcpsp, run: Run) -> Answer | None:
    """Search for some tenths of a second; return the answer where nothing can be better.

    Otherwise the best schedule becomes the `previous` one of the run, which `solve` begins with.
    """
    view, probes = instance.view, min(_FIRST_PROBES, sgs.count(run, "probes", PROBES))
    if (none := impossible(view)) is not None:
        return none
    best = _first(instance, run, generates=True)
    if is_shop(view):
        return _open_shop(best, probes)
    if best.start is not None:
        run.previous = SchedulePlan(start=view.without_origin(best.start))
    if view.activities > (LARGEST if best.start is None else _OPENING):
        return best.answer() if best.is_closed else None
    best.shave(lambda: run.stopping() is not None, is_deep=False)
    if has_cycle(view):
        _branch(best)
    elif best.start is not None and not best.is_closed:
        evolution = Evolution(view, run.rng("opening"))
        generations = min(8, 1 + 360 // view.activities)
        for start in evolution.schedules(best.start, 48, generations, lambda: 0.0):
            best.offer("schedules", start)
            if best.is_closed or run.stopping() is not None:
                break
    if best.start is None:
        return None
    _certify(best, probes)
    run.previous = SchedulePlan(start=view.without_origin(best.start))
    return _answer(best) if best.is_closed else None


def _open_shop(best: Incumbent, probes: int) -> Answer | None:
    """Begin a job shop with a tabu search; breeding and shaving are slow over its many periods."""
    view, run = best.view, best.run
    assert best.start is not None  # A shop has no cycle, so that one was generated.
    if not best.is_closed:
        tabu = Tabu(view, best.start, run.rng("opening"))
        moves = min(10 * view.activities, _OPENING_VISITS // view.activities)
        for start in tabu.improvements(moves, lambda: best.is_closed or bool(run.stopping())):
            best.offer("schedules", start)
    if view.activities <= _FEW:
        best.shave(lambda: run.stopping() is not None, is_deep=False)
        _certify(best, probes)
    run.previous = SchedulePlan(start=view.without_origin(best.start))
    return _answer(best) if best.is_closed else None


def solve(instance: Rcpsp, run: Run) -> Answer:
    """Return the best schedule and the strongest proof of its makespan."""
    from planner.solvers.rcpsp.portfolio import Portfolio

    view, probes = instance.view, sgs.count(run, "probes", PROBES)
    if (none := impossible(view)) is not None:
        return none
    best = _first(instance, run, generates=run.previous is None)
    if not fits(view, best.ceiling // view.period):
        best.take_proof(best_bound(view, best.ceiling))
    if not is_shop(view):
        best.shave(lambda: run.stopping() is not None, is_deep=False)
    Portfolio(best).search()
    if best.start is None and best.is_closed:
        word = Answer(infeasible=True, solver=SOLVER, backends=best.backends)
        alone = search(view.among(best.conflict), None)
        if alone.is_complete and alone.start is None:
            return Answer(certificate=ConflictCertificate(members=best.conflict), infeasible=True)
        return refuted(view, _after(best, probes)) or word
    if best.floor >= best.ceiling:
        _certify(best, probes)
        if best.proved[0] < best.floor and run.stopping() is None:
            best.take_proof(branching.exhaustive_proof(view, best.floor, min(STEPS, probes // 3)))
        best.shave(_after(best, probes // 4))
    return _answer(best)


def _first(instance: Rcpsp, run: Run, *, generates: bool) -> Incumbent:
    """Return the quickest bound, with the previous schedule or a generated one."""
    view = instance.view
    best = Incumbent(view, run)
    if isinstance(run.previous, SchedulePlan):
        best.offer("schedules", view.with_origin(run.previous.start))
    if generates and not has_cycle(view):
        best.offer("schedules", serial(network(view), sgs.priorities(view, "lft")))
    if best.start is None:
        # The bound stands even if the worker is ended before its first schedule.
        run.report("bounds", answer=answer_for(view, None, best.proved), bound=float(best.floor))
    return best


def _branch(best: Incumbent) -> None:
    """Look for a schedule that meets the bound, then for ever shorter ones, in a few steps."""
    left = branching.SOON
    found = search(best.view, best.floor, branching.SOON)
    while True:
        if found.start is not None:
            best.offer("schedules", found.start)
        if best.is_closed or best.run.stopping() is not None:
            return
        found = search(best.view, best.wanted()[1], left)
        if found.start is None:
            if found.is_complete and best.start is not None:
                best.take_proof(branching.exhaustive_proof(best.view, best.ceiling, left))
            return
        left -= found.steps


def _certify(best: Incumbent, probes: int) -> None:
    """Try to refute everything below the best schedule at once."""
    is_worth_it = probes > PROBES or best.view.activities <= _FEW
    if best.proved[0] < best.ceiling and (
        is_worth_it or best.ceiling <= _WITHIN_REACH * best.proved[0]
    ):
        best.take_proof(proof_of(best.view, best.ceiling, _after(best, probes)))


def _after(best: Incumbent, probes: int) -> Stop:
    """Return what ends shaving: counted, so that every run gives the same certificate."""
    cells = best.view.activities * best.ceiling // best.view.period
    tried = itertools.count(step=max(1.0, cells / 2500))
    return lambda: next(tried) >= probes or best.run.stopping() is not None


def _answer(best: Incumbent) -> Answer:
    """Return the answer, in which nothing starts later than it must where that is quickly done."""
    view = best.view
    if best.start is not None and view.activities <= sgs.LARGEST and not has_cycle(view):
        early = serial(network(view), best.start.astype(np.float64))
        best.offer("schedules", early)
        if sgs.makespan(view, early) == best.ceiling:
            best.start = early
    return best.answer()
