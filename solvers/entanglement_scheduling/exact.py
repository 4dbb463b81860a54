"""Part by part: a strictly periodic schedule first, then one that uses the windows.

Limits are shared by the parts; what a part leaves over goes to those after it, which are larger.
What CP-SAT does not settle at once goes to prices of windows, and with their schedule back to it.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Certificate
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.proofs.scope import searched
from planner.models.entanglement_scheduling.proofs.sequences import has_sequences
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.engines.outcome import CLOSED, is_closed
from planner.solvers.entanglement_scheduling.admission_queue import Queue
from planner.solvers.entanglement_scheduling.answers import (
    CPSAT,
    answer_for,
    enumerated,
    serves,
    unqualified,
    with_advice,
    worth_of,
)
from planner.solvers.entanglement_scheduling.bounds.branching import prove
from planner.solvers.entanglement_scheduling.bounds.prices import Proof, first_proof
from planner.solvers.entanglement_scheduling.insertion import by_density, first_schedule
from planner.solvers.entanglement_scheduling.model.jobs import Jobs, jobs_of
from planner.solvers.entanglement_scheduling.model.programme import Built, Starts, build
from planner.solvers.entanglement_scheduling.model.scarce_pools import components
from planner.solvers.entanglement_scheduling.sequences.search import search

STRICT_SECONDS = 4.0
"""Longest search for a strictly periodic schedule where another one follows."""
BRIEF_SHARE, BRIEF_SECONDS = 0.1, 3.0
"""Share of the time, and most seconds, for CP-SAT before windows are priced."""
ADMISSION_SHARE, ADMISSION_SECONDS = 0.2, 5.0
"""Share of the remaining time, and most seconds, for admitting refused demands one by one."""
PRICING_SHARE, PRICING_SECONDS = 0.65, 120.0
"""Share of the remaining time, and most seconds, for prices of windows."""
PROOF_SECONDS = 10.0
"""Longest search for a proof that the check can repeat; a complete enumeration takes less."""
UNCERTIFIED = "uncertified"
"""Option of a run whose certificate would be discarded, so that no such search is made."""


@dataclass(frozen=True, slots=True)
class Found:
    """What the search of one part ended with."""

    starts: Starts | None
    bound: float | None
    """In units of the objective; `None` where nothing is known."""
    infeasible: bool = False
    stopped_by: StopReason | None = None
    backends: dict[str, str] | None = None


def _solve(instance: EntanglementScheduling, run: Run, *, strict: bool) -> Answer:
    """Return the best schedule found, with the better of the two bounds.

    Parameters
    ----------
    strict
        Whether to look at strictly periodic schedules only.
    """
    view = instance.view
    proof = first_proof(view, run)
    if proof.infeasible:
        return Answer(infeasible=True, certificate=proof.certificate)
    jobs = jobs_of(view)
    board = Board(view, run, proof, first_schedule(view, by_density(jobs.jobs), run.stopping))
    parts = components(jobs)
    priced = not strict and serves(view, board.starts) and has_sequences(view)
    brief = run.part(BRIEF_SHARE, BRIEF_SECONDS) if priced else run
    ends = _sweep(parts, board, [], strict=strict, clock=brief)
    if priced and run.stopping() is None and any(end.stopped_by == "time" for end in ends):
        board.admit_more(run.part(ADMISSION_SHARE, ADMISSION_SECONDS), parts)
        # Prices gain less where demands have a choice of protocols: each window may choose anew.
        share = PRICING_SHARE / (2 if any(len(job.ways) > 1 for job in jobs.jobs) else 1)
        board.price_windows(run.part(share, PRICING_SECONDS), parts)
        if board.is_closed():
            proof = unqualified(view, board.starts, board.proof, run)
            return answer_for(
                view, board.starts, proof, deterministic=False, backends=_backends(ends)
            )
        ends = _sweep(parts, board, ends, strict=strict, clock=run)
    if ends and ends[-1].infeasible:
        return no_schedule(instance, ends[-1], exact=not strict or is_periodic(jobs))
    complete = len(ends) == len(parts) and (not strict or is_periodic(jobs))
    return finish(instance, board, jobs, ends, complete=complete)


def _sweep(
    parts: list[Jobs], board: "Board", before: list[Found], *, strict: bool, clock: Run
) -> list[Found]:
    """Search the parts that a sweep `before` left open, in the time of `clock`."""
    run = board.run
    ends: list[Found] = []
    for place, part in enumerate(parts):
        if before and before[place].stopped_by != "time":
            ends.append(before[place])
            continue
        left, rest = clock.remaining(), sum(each.repetitions for each in parts[place:])
        own = None if left is None else left * part.repetitions / rest
        end = _search_part(part, board, run, strict=strict, seconds=own)
        ends.append(end)
        if end.starts is not None:
            board.put(part, end.starts)
        if end.infeasible or run.stopping() is not None:
            break
    return ends


def is_periodic(jobs: Jobs) -> bool:
    """Return whether every schedule is strictly periodic."""
    return all(job.jitter == 0 or job.period == jobs.hyperperiod for job in jobs.jobs)


class Board:
    """The best schedule so far, of all parts together."""

    def __init__(self, view: View, run: Run, proof: Proof, starts: Starts) -> None:
        self.view, self.run, self.proof, self.starts = view, run, proof, dict(starts)
        self.priced = False
        self.tell("insertion")

    def is_closed(self) -> bool:
        """Return whether the proof leaves no more gap than is asked for."""
        bound = self.proof.bound
        return bound is not None and is_closed(
            worth_of(self.view, self.starts), bound, self.run.budget.gap
        )

    def admit_more(self, run: Run, parts: Sequence[Jobs]) -> None:
        """Try each refused demand beside those that are admitted."""
        queue = Queue(self.view, run, self.proof, self.starts)
        refused = [job for job in by_density(queue.jobs.jobs) if job.demand not in self.starts]
        for place, job in enumerate(refused):
            if run.stopping() is None:
                queue.offer(job, len(refused) - place)
        self._take(parts, queue.room.starts, phase="admission")

    def price_windows(self, run: Run, parts: Sequence[Jobs] = ()) -> None:
        """Lower the bound by prices of windows, once; look for schedules of `parts` too."""
        if self.priced or self.proof.bound is None or self.is_closed():
            return
        self.priced = True
        worth = worth_of(self.view, self.starts)
        take = partial(self._take, parts) if parts else None
        found = search(self.view, worth, self.proof.bound, run, take)
        if found is not None and found.value < self.proof.bound:
            self.proof = replace(self.proof, certificate=found, bound=found.value)
            self.tell("sequences")

    def _take(self, parts: Sequence[Jobs], starts: Starts, phase: str = "beam") -> None:
        # A better whole may be worse in a part, and one that is settled is not searched again.
        for part in parts:
            new = {job.demand: starts[job.demand] for job in part.jobs if job.demand in starts}
            if _better(part, self.view, new, self.own(part)):
                self.put(part, new)
        self.tell(phase)

    def put(self, part: Jobs, starts: Starts) -> None:
        """Replace what is admitted of a part."""
        for job in part.jobs:
            self.starts.pop(job.demand, None)
        self.starts |= starts

    def own(self, part: Jobs) -> Starts:
        """Return the schedule of a part, over its own hyperperiod."""
        found = {}
        for job in part.jobs:
            if job.demand in self.starts:
                alternative, times = self.starts[job.demand]
                found[job.demand] = (alternative, times[: part.hyperperiod // job.period])
        return found

    def tell(self, phase: str) -> None:
        """Report the schedule and the bound."""
        answer = answer_for(self.view, self.starts, self.proof)
        self.run.report(phase, answer=answer, bound=self.proof.bound)


def _search_part(
    part: Jobs, board: Board, run: Run, *, strict: bool, seconds: float | None = None
) -> Found:
    """Return the best schedule of one part, from the one on the board."""
    known = board.own(part)
    if len(part.jobs) == 1:
        return _alone(part)
    best = known if _serves(part, known) else None
    stages = [True] if strict or is_periodic(part) else [True, False]
    found = Found(best, None)
    for place, stage in enumerate(stages):
        last = place == len(stages) - 1
        limit = seconds
        if not last:
            limit = STRICT_SECONDS if seconds is None else min(STRICT_SECONDS, seconds / 4)
        found = _run_model(part, board, run, found.starts, strict=stage, seconds=limit)
        if run.stopping() is not None:
            return found if last else replace(found, bound=None, infeasible=False)
        if not last:
            found = replace(found, bound=None, infeasible=False)
    return found


def _run_model(
    part: Jobs, board: Board, run: Run, hint: Starts | None, *, strict: bool, seconds: float | None
) -> Found:
    from planner.solvers.engines.cpsat import solve_cpsat
    from planner.solvers.engines.outcome import Status

    built = build(part, strict=strict, conflicts=board.proof.cliques)
    if hint is not None:
        built.hint(hint)
    options: dict[str, Any] = {}
    if seconds is not None:
        options["max_time_in_seconds"] = seconds
    outcome = solve_cpsat(
        built.model,
        run=run,
        scale=part.scale,
        on_solution=_listener(built, part, board, "strict" if strict else "windows"),
        options=options,
    )
    if outcome.status is Status.INFEASIBLE:
        return Found(None, None, infeasible=True, backends=outcome.backends)
    starts = hint
    if outcome.values is not None:
        new = built.starts(outcome.values)
        if hint is None or _better(part, board.view, new, hint):
            starts = new
    return Found(starts, outcome.bound, stopped_by=outcome.stopped_by, backends=outcome.backends)


def _listener(
    built: Built, part: Jobs, board: Board, phase: str
) -> Callable[[FloatArray, float, float | None], None]:
    def told(values: FloatArray, objective: float, bound: float | None) -> None:
        new = built.starts(values)
        old = board.own(part)
        if not _serves(part, old) or _better(part, board.view, new, old):
            board.put(part, new)
            board.tell(phase)

    return told


def _better(part: Jobs, view: View, new: Starts, old: Starts) -> bool:
    sign = -1 if part.minimises else 1
    return sign * worth_of(view, new) > sign * worth_of(view, old)


def _serves(part: Jobs, starts: Starts) -> bool:
    return all(job.demand in starts for job in part.jobs if job.mandatory)


def _alone(part: Jobs) -> Found:
    """Admit the only job of a part, which nothing hinders, from the first slot on."""
    job = part.jobs[0]
    sign = -1 if part.minimises else 1
    best = max(job.ways, key=lambda way: sign * way.value)
    times = tuple(range(0, part.hyperperiod, job.period))
    return Found({job.demand: (best.alternative, times)}, best.value / part.scale)


def _backends(ends: list[Found]) -> dict[str, str]:
    return {name: version for each in ends for name, version in (each.backends or {}).items()}


def no_schedule(instance: EntanglementScheduling, end: Found, *, exact: bool) -> Answer:
    """Return that the mandatory demands of a part have no schedule, if that was proved."""
    backends = end.backends or {}
    if not exact:
        note = "No strictly periodic schedule has all mandatory demands; `windows` may find one."
        return Answer(backends=backends, notes=(note,))
    certificate = enumerated(instance)
    if certificate is not None and certificate.value is None:
        return Answer(infeasible=True, certificate=certificate, backends=backends)
    return Answer(
        infeasible=True,
        solver=CPSAT,
        solver_scope=searched(instance.view),
        backends=backends,
    )


def finish(
    instance: EntanglementScheduling, board: Board, jobs: Jobs, ends: list[Found], *, complete: bool
) -> Answer:
    """Return the answer with CP-SAT's bound where it says more than the certificate."""
    view, run = instance.view, board.run
    more: dict[str, Any] = {"deterministic": run.budget.workers == 1}
    stops = [each.stopped_by for each in ends if each.stopped_by is not None]
    more["stopped_by"] = run.stopping() or (stops[0] if stops else None)
    if more["stopped_by"] == "time" or board.priced:
        more["deterministic"] = False
    more["backends"] = _backends(ends)
    bounds = [each.bound for each in ends]
    known = [each for each in bounds if each is not None]
    proof = board.proof
    if complete and len(known) == len(ends):
        bound, proved = math.fsum(known), proof.bound
        if proved is None or (bound > proved if jobs.minimises else bound < proved):
            again = _repeatable(instance, board, bound, jobs)
            if again is not None:
                proof = replace(proof, certificate=again)
            else:
                proof = board.proof
                more |= {"solver_bound": bound, "solver": CPSAT, "solver_scope": searched(view)}
                more["notes"] = (_word(board, bound, jobs),)
    if proof is board.proof and "solver_bound" not in more:
        proof = unqualified(view, board.starts, proof, run)
    return answer_for(view, board.starts, proof, **more)


def _word(board: Board, bound: float, jobs: Jobs) -> str:
    """Return what CP-SAT says of all schedules: that none is better, if that is what it showed."""
    says = "is better"
    if not is_closed(worth_of(board.view, board.starts), bound, CLOSED):
        says = f"{'is below' if jobs.minimises else 'exceeds'} {bound:.10g}"
    return f"{CPSAT} reports that no schedule of {searched(board.view)} {says}."


def _repeatable(
    instance: EntanglementScheduling, board: Board, bound: float, jobs: Jobs
) -> Certificate | None:
    """Return a proof of CP-SAT's bound that the check can repeat, where one is found soon.

    That takes more than nothing only where the schedule is the best one.
    """
    run = board.run
    seconds = min(PROOF_SECONDS, run.part(0.5).remaining() or PROOF_SECONDS)
    best = worth_of(board.view, board.starts)
    if run.stopping() or UNCERTIFIED in run.options or abs(best - bound) > CLOSED * abs(bound):
        return None
    wide = unqualified(board.view, board.starts, board.proof, run)
    if wide is not board.proof:
        return wide.certificate
    if seconds == PROOF_SECONDS:
        found = enumerated(instance)
        if found is not None:
            return found
    if jobs.minimises:
        return None
    cases = prove(board.view, best, board.proof.cliques, run, seconds)
    if cases is not None or is_periodic(jobs) or not has_sequences(board.view):
        return cases
    board.price_windows(run.part(0.5, PROOF_SECONDS))
    return board.proof.certificate if board.is_closed() else None


def windows(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the best schedule, beginning at the best strictly periodic one."""
    return with_advice(instance, _solve(instance, run, strict=False))


def strict(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the best strictly periodic schedule; it keeps any limit on jitter.

    One phase per demand is all there is to choose, so that this is fast; where jitter must be zero
    anyway it is exact.
    """
    return with_advice(instance, _solve(instance, run, strict=True))
