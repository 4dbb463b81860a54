"""Memory allocation: an ILP divides the qubit budget, and a method schedules each allocation.

The first allocation holds the peaks of all admitted demands at once; the second is even. Few qubits
can serve many more demands in turn, so a logic-based Benders decomposition follows: a relaxation
proposes allocations, and each is cut off once it has been scheduled.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.entanglement_scheduling import exact, large_neighbourhoods
from planner.solvers.entanglement_scheduling.answers import serves, starts_of, worth_of
from planner.solvers.entanglement_scheduling.bounds.prices import first_proof
from planner.solvers.entanglement_scheduling.model.jobs import jobs_of
from planner.solvers.entanglement_scheduling.model.pool_sizes import Proposal, propose
from planner.solvers.entanglement_scheduling.model.programme import Starts

Method = Callable[[EntanglementScheduling, Run], Answer]


class Step(NamedTuple):
    """The time that one step of the search gets."""

    share: float
    """Of the time left."""
    seconds: float
    """Where there is no time limit."""

    def of(self, run: Run) -> Run:
        """Return the step's part of a run."""
        return run.part(seconds=self.seconds) if run.remaining() is None else run.part(self.share)


ILP = Step(share=0.2, seconds=3.0)
SCHEDULE = Step(share=0.3, seconds=5.0)
EVEN = Step(share=0.7, seconds=40.0)
"""The baseline gets most time, so that no gain over it comes from a shorter search."""
BENDERS = Step(share=1.0, seconds=10.0)


class _Search:
    """Scheduled allocations and the best schedule; `best` and bounds are negated for latency."""

    def __init__(self, method: Method, instance: EntanglementScheduling, run: Run) -> None:
        self.method = method
        self.instance = instance
        self.view = instance.view
        self.board = exact.Board(self.view, run, first_proof(self.view, run), {})
        self.jobs = jobs_of(self.view)
        self.sign = -1 if self.jobs.minimises else 1
        self.best = -math.inf
        self.bounds: dict[tuple[int, ...], float] = {}
        self.stopped_by: StopReason | None = None

    def keep(self, starts: Starts | None) -> None:
        """Make a schedule the incumbent if it is better."""
        if starts is None or not serves(self.view, starts):
            return
        if (worth := self.sign * worth_of(self.view, starts)) > self.best:
            self.best, self.board.starts = worth, starts
            self.board.tell("allocation")

    def is_open(self, bound: float) -> bool:
        """Return whether a bound and the certificate both allow a better schedule."""
        is_closed = self.best > -math.inf and self.board.is_closed()
        return not (is_closed or bound <= self.best or math.isclose(bound, self.best))

    def schedule(self, allocation: IntArray, run: Run) -> Answer:
        """Run the method on one allocation; its bounds hold for no other."""
        run.listener = lambda _, found: self.keep(starts_of(self.view, (found or Answer()).plan))
        run.options = {exact.UNCERTIFIED: True}
        view = self.view.with_qubits(allocation)
        answer = self.method(self.instance.model_copy(update={"view": view}), run)
        self.keep(starts_of(view, answer.plan))
        known = (answer.solver_bound, getattr(answer.certificate, "value", None))
        bound = min((self.sign * each for each in known if each is not None), default=math.inf)
        self.bounds[tuple(allocation)] = -math.inf if answer.infeasible else bound
        self.stopped_by = self.stopped_by or answer.stopped_by
        return answer

    def propose(self, run: Run, *, is_relaxed: bool) -> Proposal:
        """Return the ILP's best allocation among those not yet scheduled."""
        return propose(self.view, self.jobs, self.bounds, ILP.of(run), is_relaxed=is_relaxed)

    def decompose(self, run: Run) -> float:
        """Schedule the relaxation's proposals while a gap remains; return a bound on all."""
        bound = math.inf
        while self.is_open(bound) and not run.stopping():
            proposal = self.propose(run, is_relaxed=True)
            bound = min(bound, proposal.bound)
            if self.is_open(bound) and proposal.allocation is not None:
                self.schedule(proposal.allocation, SCHEDULE.of(run))
        self.stopped_by = run.stopping() or self.stopped_by
        return max(bound, *self.bounds.values())


def _solve(method: Method, instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the method's answer; under a qubit budget, its best over several allocations."""
    if (evenly := instance.view.network.even) is None:
        return method(instance, run)
    search = _Search(method, instance, run)
    if search.board.proof.infeasible:
        return Answer(infeasible=True, certificate=search.board.proof.certificate)

    for_peaks = search.propose(run, is_relaxed=False)
    search.keep(for_peaks.starts)
    if for_peaks.allocation is not None and search.is_open(math.inf):
        search.schedule(for_peaks.allocation, SCHEDULE.of(run))
    even = search.schedule(evenly.communication, EVEN.of(run))
    baselines = {}
    if even.objective is not None and not run.stopping():
        baselines["even_allocation"] = even.objective
    bound = search.decompose(BENDERS.of(run))

    stopped_by = search.stopped_by if search.is_open(bound) else None
    end = exact.Found(
        starts=None, bound=search.sign * bound, stopped_by=stopped_by, backends=dict(even.backends)
    )
    if bound == -math.inf:
        return exact.no_schedule(instance, end, exact=True)
    answer = exact.finish(instance, search.board, search.jobs, [end], complete=bound < math.inf)
    notes = answer.notes
    if answer.plan is None and stopped_by is None:
        notes += ("No schedule with all mandatory demands was found; `windows` may find one.",)
    elif even.infeasible:
        notes += ("An even allocation has no schedule with all mandatory demands.",)
    elif even.stopped_by == "time":
        notes += ("With more time, an even allocation may do better than reported.",)
    return replace(answer, notes=notes, baselines=baselines, deterministic=False)


windows = partial(_solve, exact.windows)
strict = partial(_solve, exact.strict)
lns = partial(_solve, large_neighbourhoods.solve)
