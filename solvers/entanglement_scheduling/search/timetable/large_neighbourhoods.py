"""Large neighbourhood search (Shaw 1998) with CP-SAT as the repair step.

Each round frees the demands around one scarce qubit pool or one rejected demand, and reoptimises
them with all others fixed. The neighbourhood grows after a round that is solved to optimality, and
shrinks otherwise. If its model would be too large, greedy reinsertion repairs it instead.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.common.answers import (
    admits_mandatory,
    answer_for,
    schedule_value,
    starts_of,
    widen_scope,
)
from planner.solvers.entanglement_scheduling.common.edf.plans import edf_starts
from planner.solvers.entanglement_scheduling.common.jobs import Job, JobSet, Starts, jobs_of
from planner.solvers.entanglement_scheduling.common.sizes import (
    INITIAL_NEIGHBOURHOOD,
    LNS_MIN_DEMANDS,
    refuses_windows,
)
from planner.solvers.entanglement_scheduling.common.utilisation_lp import CertifiedBound, root_bound
from planner.solvers.entanglement_scheduling.formulation.scarce_pools import (
    ScarcePool,
    scarce_pools,
)
from planner.solvers.entanglement_scheduling.formulation.timetable import FixedUsage, build_model
from planner.solvers.entanglement_scheduling.search.timetable.exact import windows
from planner.solvers.entanglement_scheduling.search.timetable.insertion import (
    PartialSchedule,
    best_schedule,
    by_density,
    by_period,
    greedy_schedule,
    warm_start,
)
from planner.solvers.entanglement_scheduling.search.timetable.patience import Patience, concluded

ROUND_SECONDS = 10.0
"""Longest search of one round."""
MIN_NEIGHBOURHOOD, MAX_NEIGHBOURHOOD = 6, 60
"""Limits of the number of demands freed in a round."""
GROWTH, SHRINKAGE = 4, 2
"""Change in that number after a round that is solved to optimality, and after any other."""
MAX_STALLED_ROUNDS = 30
"""Rounds without a better schedule after which a run without a time limit ends."""
MAX_ROUND_INTERVALS = 100_000
"""Most intervals of one round's model."""


def solve(instance: EntanglementScheduling, run: Run, *, certify: bool = True) -> Answer:
    """Return the best schedule of the search, with the bound of the utilisation LP."""
    view = instance.view
    proof = root_bound(view, run)
    if proof.infeasible:
        return Answer(infeasible=True, certificate=proof.certificate)
    search = NeighbourhoodSearch(view, run, proof)
    search.construct(edf_starts(instance, run))

    patience = Patience(instance, run)
    stalled = 0
    while patience.stopping() is None and not search.is_closed:
        may_continue = run.budget.time_limit is not None or stalled < MAX_STALLED_ROUNDS
        if search.exhausted or not search.pools or not may_continue:
            break
        stalled += 1
        if search.destroy_and_repair(patience):
            stalled = 0
            patience.renew()
    stopped_by = None if search.is_closed else patience.stopping()

    has_gap = not search.is_closed and run.stopping() is None
    may_come_first = len(view.demands) >= LNS_MIN_DEMANDS and refuses_windows(instance) is None
    if search.exhausted and has_gap and may_come_first:
        # `auto` may have skipped the exact method. A round has solved the whole model, so that
        # method soon proves the plan; as a further stage it would always take half of the time.
        answer = run.better(windows(instance, run, certify=certify), proof.bound)
        return replace(answer, deterministic=False)
    answer = answer_for(
        view,
        search.schedule.starts,
        widen_scope(view, search.schedule.starts, proof, run),
        stopped_by=stopped_by,
        deterministic=False,
        backends=search.backends,
    )
    return concluded(instance, run, answer)


class NeighbourhoodSearch:
    """The current schedule and the adaptive size of the neighbourhood."""

    def __init__(self, view: View, run: Run, proof: CertifiedBound) -> None:
        self.view, self.run, self.proof = view, run, proof
        self.jobs = jobs_of(view)
        self.schedule = PartialSchedule(view)
        self.pools = scarce_pools(self.jobs)
        self.size = INITIAL_NEIGHBOURHOOD
        self.exhausted = False
        self.backends: dict[str, str] = {}
        self._rng = run.rng("lns")
        self._turn = 0

    @property
    def is_closed(self) -> bool:
        """Whether the certified gap is within the tolerance."""
        if self.proof.bound is None or not admits_mandatory(self.view, self.schedule.starts):
            return False
        value = schedule_value(self.view, self.schedule.starts)
        return abs(value - self.proof.bound) <= self.run.budget.gap * abs(self.proof.bound)

    def construct(self, baseline: Starts) -> None:
        """Start from the best of the previous plan, warm start, baseline and greedy schedules."""
        orders = [
            self._by_lp_value(by_period(self.jobs.jobs)),
            by_density(self.jobs.jobs),
            self._by_lp_value(by_density(self.jobs.jobs)),
        ]
        known = starts_of(self.view, self.run.previous), warm_start(self.view), baseline
        greedy = (greedy_schedule(self.view, order, self.run.stopping) for order in orders)
        best = best_schedule(self.view, *filter(None, known), *greedy)
        self.schedule = PartialSchedule(self.view, best)
        self._report("insertion")

    def destroy_and_repair(self, clock: Run) -> bool:
        """Reoptimise one neighbourhood, accepting ties; return whether the schedule improved."""
        from planner.solvers.engines.cpsat import solve_cpsat
        from planner.solvers.engines.outcome import Status

        order = self._next_neighbourhood()
        chosen = self._truncate(order)
        if len(chosen) < min(MIN_NEIGHBOURHOOD, len(order)):
            return self._reinsert(order[: self.size])
        old = self._starts_of(chosen)
        for demand in old:
            self.schedule.remove(demand)
        subproblem = self.jobs.restricted_to(chosen)
        cp = build_model(
            subproblem, busy=self._fixed_usage(subproblem), conflicts=self.proof.cliques
        )
        cp.hint(old)
        remaining = self.run.remaining()
        seconds = ROUND_SECONDS if remaining is None else min(ROUND_SECONDS, remaining)
        outcome = solve_cpsat(
            cp.model, run=clock, scale=subproblem.scale, options={"max_time_in_seconds": seconds}
        )
        self.backends |= outcome.backends
        solved = outcome.status is Status.OPTIMAL
        self.exhausted = solved and len(chosen) == len(self.jobs.jobs)
        if solved:
            self.size = min(MAX_NEIGHBOURHOOD, self.size + GROWTH)
        else:
            self.size = max(MIN_NEIGHBOURHOOD, self.size - SHRINKAGE)
        new = old if outcome.values is None else cp.starts(outcome.values)
        better = self._compare(new, old)
        kept = old if better is None else new
        self._put(kept)
        if not self.schedule.has_qubit_assignment():
            for demand in kept:
                self.schedule.remove(demand)
            self._put(old)
            return False
        if better:
            self._report("rounds")
        return bool(better)

    def _starts_of(self, jobs: list[Job]) -> Starts:
        starts = self.schedule.starts
        return {job.demand: starts[job.demand] for job in jobs if job.demand in starts}

    def _reinsert(self, indices: list[int]) -> bool:
        """Remove some jobs and greedily reinsert them, then all rejected ones; undo a loss."""
        free = [self.jobs.jobs[index] for index in indices]
        for demand in (old := self._starts_of(free)):
            self.schedule.remove(demand)
        kept = set(self.schedule.starts)
        rest = [job for job in by_density(self.jobs.jobs) if job.demand not in kept]
        for job in (*free, *rest):
            if self.run.stopping() is None and job.demand not in self.schedule.starts:
                self.schedule.insert(job)
        new = {
            demand: entry for demand, entry in self.schedule.starts.items() if demand not in kept
        }
        better = self._compare(new, old)
        if better is None or self.run.stopping() is not None:
            for demand in new:
                self.schedule.remove(demand)
            self._put(old)
        elif better:
            self._report("reinsertion")
        return bool(better)

    def _put(self, starts: Starts) -> None:
        for demand, (alternative, times) in starts.items():
            self.schedule.put(demand, alternative, times)

    def _compare(self, new: Starts, old: Starts) -> bool | None:
        """Return `True` if `new` is better than `old`, `False` if equal, and `None` if worse."""
        sign = -1 if self.jobs.minimises else 1
        new_mandatory = sum(self.view.demands[demand].mandatory for demand in new)
        old_mandatory = sum(self.view.demands[demand].mandatory for demand in old)
        if new_mandatory != old_mandatory:
            return True if new_mandatory > old_mandatory else None
        gain = sign * (schedule_value(self.view, new) - schedule_value(self.view, old))
        if len(new) != len(old) and self.jobs.minimises:
            return True
        return None if gain < 0 else gain > 0

    def _by_lp_value(self, order: list[Job]) -> list[Job]:
        """Return the jobs, mandatory ones first, then by their admitted fraction in the LP."""
        taken: dict[int, float] = {}
        for (demand, _), value in self.proof.fractional.items():
            taken[demand] = taken.get(demand, 0.0) + value
        return sorted(order, key=lambda job: (not job.mandatory, -taken.get(job.demand, 0.0)))

    def _next_neighbourhood(self) -> list[int]:
        """Return job indices by priority, alternating between the two kinds of neighbourhood."""
        self._turn += 1
        refused = [
            index
            for index, job in enumerate(self.jobs.jobs)
            if job.demand not in self.schedule.starts
        ]
        if self._turn % 2 and refused:
            return self._rejected_neighbourhood(refused)
        return self._pool_neighbourhood(self.pools[int(self._rng.integers(len(self.pools)))])

    def _truncate(self, order: list[int]) -> list[Job]:
        """Return the leading jobs of an order, within the limits on jobs and intervals."""
        chosen, intervals = list[Job](), 0
        for index in order[: self.size]:
            job = self.jobs.jobs[index]
            held = sum(len(spans) for mode in job.modes for _, spans in mode.held)
            intervals += held * (self.jobs.hyperperiod // job.period)
            if intervals > MAX_ROUND_INTERVALS and chosen:
                break
            chosen.append(job)
        return sorted(chosen, key=lambda job: job.demand)

    def _pool_neighbourhood(self, pool: ScarcePool) -> list[int]:
        """Return the users of a pool, then the jobs that share a pool with them, both shuffled."""
        indices = sorted({index for index, _ in pool.held})
        order: list[int] = self._rng.permutation(indices).tolist()
        near = {
            index
            for other in self.pools
            if any(user in indices for user, _ in other.held)
            for index, _ in other.held
        }
        order += self._rng.permutation(sorted(near.difference(indices))).tolist()
        return order

    def _rejected_neighbourhood(self, refused: list[int]) -> list[int]:
        """Return a random rejected job, then the others by the number of pools shared with it."""
        first = int(self._rng.choice(refused))
        shared = np.zeros(len(self.jobs.jobs))
        for pool in self.pools:
            users = {index for index, _ in pool.held}
            if first in users:
                shared[sorted(users)] += 1
        shared += self._rng.random(len(shared))
        shared[first] = np.inf
        order: list[int] = np.argsort(-shared, kind="stable").tolist()
        return order

    def _fixed_usage(self, subproblem: JobSet) -> FixedUsage:
        """Return the reservations of the fixed jobs on the pools that a subproblem uses."""
        used = {pool for job in subproblem.jobs for pool in job.pools}
        usage = {}
        for pool in sorted(used):
            spans = _constant_runs(self.view.capacity[pool] - self.schedule.free[pool])
            if spans:
                usage[pool] = spans
        return usage

    def _report(self, phase: str) -> None:
        answer = answer_for(self.view, self.schedule.starts, self.proof)
        self.run.report(phase, answer=answer, bound=self.proof.bound)


def _constant_runs(level: IntArray) -> list[tuple[int, int, int]]:
    """Return the maximal intervals (begin, end, level) of constant positive level."""
    edges = np.flatnonzero(np.diff(level)) + 1
    begin = np.append(0, edges).tolist()
    end = np.append(edges, len(level)).tolist()
    return [(b, e, int(level[b])) for b, e in zip(begin, end, strict=True) if level[b] > 0]
