"""Simulation-guided search for the routes of one group of concurrent jobs.

It starts with the routes that each job gets alone. While a job is slower than its bound:

1. Other plans are replayed, such as plain ECMP, routes for all phases together, and greedy routes.
2. `PhaseBalance` moves the flows of these plans, assuming the phases' times of the best replay.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.costs.constraints.ruled_view import crosses_bars
from planner.models.flow_splitting.evaluate import next_hop_conflicts, paced_evaluation
from planner.models.flow_splitting.evaluation.hashed import hashed_violations
from planner.models.flow_splitting.evaluation.job_groups import JobGroup
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, uses_ecmp
from planner.models.flow_splitting.plans.hashing import all_hashed
from planner.models.flow_splitting.proofs.bounds import best_simple_proof
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate, StepProof
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Budget, Run
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.common.phase_balance import MAX_ENTRIES, PhaseBalance, Timeline
from planner.solvers.flow_splitting.common.queue_pairs import usable_counts
from planner.solvers.flow_splitting.search.jobs.candidates import (
    ListedPlan,
    Solver,
    as_one_phase,
    listed,
    own_routes,
    spread_phases,
)
from planner.solvers.flow_splitting.search.jobs.movable import Mover
from planner.solvers.flow_splitting.search.jobs.replays import Replays

SLOW = 1.01
"""A job is slow if its time exceeds its bound by this factor."""
MAX_SMALL_FLOWS = 300
"""Flows of a group up to which even a smaller gain is sought for the last job."""
MAX_JOINT_FLOWS = 50_000
"""Flows of a group up to which its phases are always routed together, and by the baselines."""
LARGE_GAP = 1.15
"""A larger group is routed together if its last job exceeds every bound by this factor."""
ROUND_WORK = 15_000_000
"""The work of the moves from one plan, in the unit of `PhaseBalance.work`."""
MAX_ROUNDS, BALANCED_FLOWS = 12, 20_000
"""The most rounds of moves, and the flows of all rounds together."""
OWN_SECONDS, JOINT_SECONDS = 20.0, 1.5
"""Time after which a method is cut off: for one job or a large group, and for any other group."""
METHOD_SHARE = 0.25
"""The share of the remaining time limit that either may take."""


class GroupSearch:
    """The replays of one group so far. Creating it finds a first plan.

    Parameters
    ----------
    solve
        A method for workloads without jobs.
    fits_the_others
        Tells whether a plan of this search can be joined with those of the other groups.
    bound
        A lower bound on the end of the last job of all groups.
    """

    def __init__(
        self,
        group: JobGroup,
        run: Run,
        solve: Solver,
        fits_the_others: Callable[["GroupSearch", ListedPlan], bool],
        bound: float,
    ) -> None:
        self.group = group
        self.proofs: Sequence[StepProof] = ()
        """The proof of the method that routed all phases together, if it has run."""
        self.was_cut_short = False
        """Whether a clock has ended one of the methods that supply plans."""
        self._instance = group.instance
        self._view = group.instance.view
        (self._step,) = self._view.steps
        self._run = run.part()
        self._rng = run.rng("jobs")
        self._bound = bound
        self._is_small = len(self._step.traffic) <= MAX_SMALL_FLOWS
        self._solve = solve
        self._fits_the_others = fits_the_others
        self._replays = Replays(group.instance, bound)
        self._mover = Mover(self._view, run)

        # By phase, the position of its job in the group, and the least time that it takes.
        self._job = np.searchsorted(group.jobs, [phase.job for phase in self._step.phases])
        self._phase_bounds = np.array(
            [best_simple_proof(self._view, phase).value for phase in self._step.phase_steps]
        )
        self._job_bounds = np.bincount(self._job, self._phase_bounds)

        # The jobs' own routes may break a restriction that spans them, such as a pin.
        solve_briefly = partial(self._solve_within, OWN_SECONDS, solve)
        self._submit(self._if_valid(own_routes(self._instance, solve_briefly, self._run)))
        self._has_joint_plan = not self._replays.all
        if self._has_joint_plan:
            self._submit(self._joint_plan(self._view.fully_pinned, OWN_SECONDS))
        if not self._replays.all:
            raise CapabilityError("no method has found routes for these jobs")

    @property
    def plan(self) -> ListedPlan:
        """The plan to deploy, with the group's own numbers of flows."""
        return self._replays.chosen.plan

    @property
    def last_end(self) -> float:
        """The end of the group's last job under that plan."""
        return self._replays.chosen.last_end

    @property
    def ran_out_of_time(self) -> bool:
        """Whether the search has left out a plan for lack of time."""
        return self._run.ended_by is not None

    def improve(self, baselines: Sequence[Solver], report: Callable[[], object]) -> None:
        """Replay further plans for as long as one may gain, and `report` each better one."""
        self._run = self._run.part()
        if not self._may_gain() or self._run.is_late():
            return

        for plan in self._further_plans(baselines):
            before = self.plan
            self._submit(plan)
            if self.plan is not before:
                report()
            if not self._may_gain() or self._run.is_late():
                return

    def _may_gain(self) -> bool:
        """Return whether another plan may speed up a job, save subflows, or reach the bound."""
        replays = self._replays
        fewest_subflows = min(len(replay.plan.flow) for replay in replays.all)
        has_slow_job = (replays.best.job_times > SLOW * self._job_bounds).any()
        if has_slow_job or len(self.plan.flow) > fewest_subflows:
            return True
        return self._is_small and self.last_end > self._bound * TIME_SLACK

    def _further_plans(self, baselines: Sequence[Solver]) -> Iterator[ListedPlan | None]:
        """Yield plans, the most promising first; `None` for a method that has none."""
        view = self._view
        if view.may_hash and not view.has_bars:
            counts, _ = usable_counts(self._instance)
            yield all_hashed(view, max(counts))
        if view.splitting == "free":
            yield self._if_valid(spread_phases(view, by_flow=False))
        yield self._if_valid(spread_phases(view, by_flow=True))

        lacks_joint_plan = len(self.group.jobs) > 1 and not self._has_joint_plan
        if len(self._step.traffic) > MAX_JOINT_FLOWS:
            bound = max(self._bound, self._job_bounds.max())
            if lacks_joint_plan and self.last_end > LARGE_GAP * bound:
                yield self._joint_plan(view, OWN_SECONDS)
        else:
            if lacks_joint_plan:
                yield self._joint_plan(view, JOINT_SECONDS)
            for baseline in baselines:
                answer = self._solve_within(JOINT_SECONDS, baseline, self._instance, self._run)
                yield self._if_valid(listed(view, answer.plan))

        # Rounds of moves start from each of these plans, the fastest first, and then from the best.
        starts = sorted(self._replays.all, key=lambda replay: replay.last_end)
        rounds = np.clip(BALANCED_FLOWS // len(self._step.traffic), 1, MAX_ROUNDS)
        for number in range(rounds):
            start = starts[number] if number < len(starts) else self._replays.best
            favours_last_job = number < len(starts) or number % 2 == 0
            yield self._balanced(start.plan, favours_last_job=favours_last_job)

    def _submit(self, plan: ListedPlan | None) -> None:
        """Replay a valid plan, unless it hashes too many flows or is known already."""
        if plan is None or any(plan == replay.plan for replay in self._replays.all):
            return
        if self._fits_the_others(self, plan):
            self._replays.submit(plan)

    def _if_valid(self, plan: ListedPlan | None) -> ListedPlan | None:
        """Return a plan that was made without regard to some restrictions, if it keeps them."""
        if plan is None:
            return None
        if uses_ecmp(plan):  # Its paced time would take many samples.
            context = EvaluationContext(self._instance)
            violations = hashed_violations(context, plan) or next_hop_conflicts(context, plan)
        else:
            violations = paced_evaluation(self._instance, plan).violations
        return None if violations or crosses_bars(self._view, plan) else plan

    def _joint_plan(self, view: View, seconds: float) -> ListedPlan | None:
        """Return the plan that minimises the busiest link over all phases together."""
        joint = as_one_phase(self._instance, view)
        answer = self._solve_within(seconds, self._solve, joint, self._run)
        if view is self._view and isinstance(answer.certificate, BoundsCertificate):
            self.proofs = answer.certificate.steps
        return listed(view, answer.plan)

    def _solve_within(
        self, seconds: float, solve: Solver, instance: FlowSplitting, run: Run
    ) -> Answer:
        """Run a method at its default effort; the answer is empty if the method refuses."""
        # A method would fill a time limit with work, whereas a cutoff only stops it.
        remaining = run.remaining()
        if remaining is not None:
            seconds = min(seconds, METHOD_SHARE * remaining)
        gap = run.budget.gap if self._is_small else max(run.budget.gap, SLOW - 1)
        budget = Budget(cutoff=seconds, gap=gap, workers=1, is_default_effort=True)
        brief_run = Run(budget, seed=run.seed, stop=run.stop_event)
        try:
            answer = solve(instance, brief_run)
        except CapabilityError:
            return Answer()

        if brief_run.stopping() or not answer.deterministic:
            self.was_cut_short = True
        return answer

    def _balanced(self, plan: ListedPlan, *, favours_last_job: bool) -> ListedPlan | None:
        """Return the plan after one round of moves; `None` if it is too large or pins nothing."""
        route_count = 1 if self._view.fabric is None else Routes(self._view.fabric).count
        if len(plan.flow) * max(len(self._job), route_count) > MAX_ENTRIES:
            return None
        if not len(plan.flow) or (uses_ecmp(plan) and (plan.spine == LEFT_TO_ECMP).all()):
            return None

        movable = self._mover.movable(plan)
        timeline = self._timeline(favours_last_job=favours_last_job)
        balance = PhaseBalance(movable.groups, timeline, max_link_time=np.inf)
        balance.descend(self._run, self._rng, ROUND_WORK)
        return movable.plan(balance.route)

    def _timeline(self, *, favours_last_job: bool) -> Timeline:
        """Return the phases as the best replay ran them, weighted towards late jobs."""
        best = self._replays.best
        end = best.phase_ends
        is_first = np.diff(self._job, prepend=-1) != 0
        start = np.where(is_first, 0.0, np.roll(end, 1))
        duration = _positive(end - start)
        common_time = np.minimum.outer(end, end) - np.maximum.outer(start, start)
        overlap = common_time.clip(min=0.0) / duration[:, None]

        # A delay counts as a share of its job's time, and more for the jobs that end last.
        job_time = _positive(best.job_times)[self._job]
        emphasis = 1 + 10 * (job_time / best.last_end) ** 8

        # While the last job can gain, the others may slow down until they end at its bound.
        ideal_time = _positive(self._phase_bounds)
        if favours_last_job and best.last_end > SLOW * self._job_bounds.max():
            slack = self._job_bounds.max() / _positive(self._job_bounds)
            ideal_time = ideal_time * slack[self._job]

        assert self._step.flows.phase is not None
        return Timeline(self._step.flows.phase, ideal_time, overlap, emphasis * duration / job_time)


def _positive(times: FloatArray) -> FloatArray:
    """Return times by which one may divide; a phase that uses no link takes none."""
    return times.clip(min=times.max() * 1e-12)
