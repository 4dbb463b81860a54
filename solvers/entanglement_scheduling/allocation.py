"""Memory allocation: an ILP divides the qubit budget, and a method schedules each allocation.

The first allocation holds the peaks of all admitted demands at once; the second is even. Few qubits
can serve many more demands in turn, so a logic-based Benders decomposition follows: a relaxation
proposes allocations, and each is cut off once it has been scheduled.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.network import apportion
from planner.models.entanglement_scheduling.shape import most_used
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Status
from planner.solvers.entanglement_scheduling import exact, large_neighbourhoods
from planner.solvers.entanglement_scheduling.answers import serves, starts_of, worth_of
from planner.solvers.entanglement_scheduling.bounds.prices import first_proof
from planner.solvers.entanglement_scheduling.model.jobs import jobs_of
from planner.solvers.entanglement_scheduling.model.programme import Starts

Method = Callable[[EntanglementScheduling, Run], Answer]
ILP, SCHEDULE, EVEN, BENDERS = (0.2, 3.0), (0.3, 5.0), (0.7, 40.0), (1.0, 10.0)
"""Each step's share of the time left, and its seconds where there is no time limit."""


class _Search:
    """Scheduled allocations and the best schedule; `best` and bounds are negated for latency."""

    def __init__(self, method: Method, instance: EntanglementScheduling, run: Run) -> None:
        self.method, self.instance, self.view = method, instance, instance.view
        self.board = exact.Board(self.view, run, first_proof(self.view, run), {})
        self.jobs = jobs_of(self.view)
        self.sign, self.best = -1 if self.jobs.minimises else 1, -math.inf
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
        """Return whether a bound and the certificate both leave room for a better schedule."""
        is_closed = self.best > -math.inf and self.board.is_closed()
        return not (is_closed or bound <= self.best or math.isclose(bound, self.best))

    def schedule(self, allocation: IntArray, run: Run) -> Answer:
        """Run the method on one allocation; its bounds hold for no other."""
        run.listener = lambda _, found: self.keep(starts_of(self.view, found and found.plan))
        run.options = {exact.UNCERTIFIED: True}
        view = self.view.with_qubits(allocation)
        answer = self.method(self.instance.model_copy(update={"view": view}), run)
        self.keep(starts_of(view, answer.plan))
        known = (answer.solver_bound, getattr(answer.certificate, "value", None))
        bound = min((self.sign * each for each in known if each is not None), default=math.inf)
        self.bounds[tuple(allocation)] = -math.inf if answer.infeasible else bound
        self.stopped_by = self.stopped_by or answer.stopped_by
        return answer

    def propose(self, run: Run, *, is_relaxed: bool) -> tuple[IntArray | None, float]:
        """Return the ILP's best allocation among those not yet scheduled, and its bound.

        A pool holds the sum of the chosen offers' peaks; if relaxed, each peak and their mean use.
        """
        view, model, pools = self.view, load_cp_model().CpModel(), len(self.view.pools)
        least = view.with_qubits(view.network.minimum).capacity
        budget = int(least[::2].sum()) + view.network.spare
        size = [model.new_int_var(*ends, "") for ends in zip(least, view.capacity, strict=True)]
        model.add(sum(size[::2]) <= budget)
        choices, slots, usable = [], np.zeros(pools, object), np.zeros(pools, np.int64)
        for job in self.jobs.jobs:
            literals = [model.new_bool_var("") for _ in job.ways]
            model.add_linear_constraint(sum(literals), int(job.mandatory), 1)
            for way, literal in zip(job.ways, literals, strict=True):
                shape = view.shapes[job.demand][way.alternative]
                peak = most_used(shape, pools)
                held = shape.busy(pools) if is_relaxed else peak * job.period
                for pool in np.flatnonzero(peak):
                    model.add(size[pool] >= int(peak[pool]) * literal)
                    slots[pool] += int(held[pool]) * (view.hyperperiod // job.period) * literal
                choices.append((literal, job.demand, way, peak, held / job.period))
                usable += peak
        for held_slots, qubits in zip(slots, size, strict=True):
            model.add(held_slots <= view.hyperperiod * qubits)
        for tried in self.bounds:  # Only more qubits at a node that can use them may do better.
            extra = [size[2 * v] - int(tried[v]) for v in np.flatnonzero(usable[::2] > tried)]
            model.add_max_equality(model.new_int_var(1, budget, ""), [0, *extra])
        worth = sum(self.sign * way.value * literal for literal, _, way, *_ in choices)
        # Of equally good choices the first ILP, whose bound is not used, takes the fewest qubits.
        model.maximize(worth if is_relaxed else worth * budget - sum(size[::2]))
        outcome = solve_cpsat(model, run=_part(run, *ILP), scale=self.jobs.scale)
        if (values := outcome.values) is None:
            return None, -math.inf if outcome.status is Status.INFEASIBLE else math.inf
        load, starts = np.zeros(pools), Starts()
        for literal, demand, way, peak, use in choices:
            if values[literal.index] > 0.5:
                load, least = load + use, np.maximum(least, peak)
                starts[demand] = (way.alternative, (0,))
        self.keep(None if is_relaxed else starts)
        # The ILP leaves unneeded qubits anywhere; the fullest nodes make better use of them.
        allocation = apportion(least[::2], budget, load[::2])
        if tuple(allocation) in self.bounds:
            allocation = apportion(np.rint(values[:pools:2]).astype(np.int64), budget, load[::2])
        return allocation, math.inf if outcome.bound is None else outcome.bound


def _part(run: Run, share: float, seconds: float) -> Run:
    return run.part(seconds=seconds) if run.remaining() is None else run.part(share)


def _solve(method: Method, instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the method's answer; under a qubit budget, its best over several allocations."""
    if (evenly := instance.view.network.even) is None:
        return method(instance, run)
    search, bound = _Search(method, instance, run), math.inf
    if search.board.proof.infeasible:
        return Answer(infeasible=True, certificate=search.board.proof.certificate)
    allocation, _ = search.propose(run, is_relaxed=False)
    if allocation is not None and search.is_open(bound):
        search.schedule(allocation, _part(run, *SCHEDULE))
    even = search.schedule(evenly.communication, _part(run, *EVEN))
    reached = None if run.stopping() else even.objective
    rest = _part(run, *BENDERS)
    while search.is_open(bound) and not rest.stopping():
        allocation, proposed = search.propose(rest, is_relaxed=True)
        if search.is_open(bound := min(bound, proposed)) and allocation is not None:
            search.schedule(allocation, rest.part(*SCHEDULE))
    bound = max(bound, *search.bounds.values())
    stopped_by = (rest.stopping() or search.stopped_by) if search.is_open(bound) else None
    end = exact.Found(None, search.sign * bound, False, stopped_by, dict(even.backends))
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
    baselines = {} if reached is None else {"even_allocation": reached}
    return replace(answer, notes=notes, baselines=baselines, deterministic=False)


windows = partial(_solve, exact.windows)
strict = partial(_solve, exact.strict)
lns = partial(_solve, large_neighbourhoods.solve)
