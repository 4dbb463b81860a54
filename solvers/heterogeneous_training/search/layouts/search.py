"""The state of the layout search, and its best-first construction of plans.

A plan is built by three decisions: the *configuration* (`Degrees`, the parallelism degrees), the
placement of its pipeline stages on GPUs, and the partition of the layers over the stages. A
`Candidate` holds all three, with a time that is first a cheap estimate and later a simulated one.

`explore` takes configurations in the order of their lower bounds. Each gets a few heuristic
placements with a balanced partition. Only the best of these candidates are improved by local search
and simulated. The other phases of the search are functions that share this state; see `method.py`.

Times are seconds per iteration. Effort is counted in *steps*, so that answers do not depend on the
machine: the arguments of `spend` estimate the microseconds of the work beside them.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import partial
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np

from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.certificate import (
    ExhaustionCertificate,
    PeriodCertificate,
)
from planner.models.heterogeneous_training.proofs.layouts.exhaustion import COST_MODEL_STEPS
from planner.models.heterogeneous_training.proofs.layouts.table import FamilyTable
from planner.models.heterogeneous_training.proofs.measured_plans import measured_plans
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory
from planner.models.heterogeneous_training.search_space.families import Configurations
from planner.models.heterogeneous_training.search_space.pipeline import (
    OUT_OF_MEMORY,
    Candidate,
    PlacedPipeline,
)
from planner.models.heterogeneous_training.search_space.placements import is_contiguous_placement
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.common.pipeline_search import PipelineSearch
from planner.solvers.heterogeneous_training.common.proof import TIE
from planner.solvers.heterogeneous_training.search.layouts import parameters
from planner.solvers.heterogeneous_training.search.layouts.arrangement import Arrangement, Arranger
from planner.solvers.heterogeneous_training.search.layouts.partitioning import (
    balanced_partition,
    descend_by_score,
    neighbours,
    scores,
)

SearchPhase = Callable[["LayoutSearch"], None]
by_time = attrgetter("time")


class StepBudget(NamedTuple):
    """The steps that each phase of the search may spend, and the size of the shortlist."""

    exploration: float = 0
    hill_climbing: float = 0
    exhaustion: float = 0
    shortlist: int = parameters.SHORTLIST_SIZE


class LayoutSearch(PipelineSearch):
    """The best plan so far, its bound, and the configurations that may have a better plan.

    From its base classes, it has the best plan as `solution` and its time as `objective`, the
    lower `bound`, and the `target`. That is `objective` less the requested gap, so a configuration
    whose bound reaches it need not be searched.

    The *period bound* comes from a relaxation, and holds for every placement. The *exhaustion*
    enumerates plans and gives a stronger bound, but only for the plans *in scope*: those whose
    stages take consecutive GPUs of one cluster after another. The search prefers such plans.

    Parameters
    ----------
    cutoff
        Only plans below this time are wanted. It is the initial `objective`.
    is_collecting
        If true, the objective stays at the cutoff, and good plans accumulate in `simulated`.
    may_spread
        If true, stages are spread over their cluster's nodes wherever that speeds up their sends.
    """

    table: FamilyTable
    """All configurations and their lower bounds; the first phase of the search sets it."""
    exploration_margin = 0.0
    """Share by which the plans that `explore` considers may be slower than the best."""

    def __init__(
        self,
        instance: HeterogeneousTraining,
        run: Run,
        cutoff: float = math.inf,
        *,
        is_collecting: bool = False,
        may_spread: bool = False,
    ) -> None:
        super().__init__(instance, run)
        self.objective = cutoff
        self.is_collecting = is_collecting
        self.may_spread = may_spread
        self.cluster_count = max(len(self.view.alive), 1)
        self.factory = PipelineFactory(self.view)
        self.budget = StepBudget()

        self.best_in_scope = True
        """Whether the best plan is in scope."""
        self.shortlist = Configurations.concatenate([])
        """The most promising configurations, with their lower bounds."""
        self.unlisted_bound = 0.0
        """Lower bound for all configurations outside the shortlist."""
        self.simulated: dict[Degrees, Candidate] = {}
        """The fastest simulated plan of each configuration."""
        self.measured = list(measured_plans(instance))
        """The time and plan of each feasible run that the user has measured."""

        self._period_certificate: PeriodCertificate | None = None
        """The last certificate that is valid for every placement."""
        self._explored: set[Degrees] = set()
        self._pending: list[Candidate] = []
        """Candidates that fit into memory, and are waiting to be improved and simulated."""
        self._steps = 0

    def run_stages(self, phases: Iterable[SearchPhase], budget: StepBudget = StepBudget()) -> None:
        """Run phases of the search in order; raises `StoppedError`."""
        self.budget = budget
        for phase in phases:
            phase(self)

    @property
    def cutoff(self) -> float:
        """The time from which no plan can replace the best one, even if it is in scope."""
        return self.objective * (1 + parameters.OUT_OF_SCOPE_MARGIN)

    @property
    def steps(self) -> int:
        """The effort so far."""
        return self._steps + COST_MODEL_STEPS * self.factory.cost_model_calls

    @property
    def has_cutoff(self) -> bool:
        """Whether there is a time to beat: that of a plan, or one that the caller has set."""
        return self.objective < math.inf

    def spend(self, steps: int) -> None:
        """Count effort, and raise `StoppedError` if the search must stop."""
        self._steps += steps
        self.tick()

    def submit(self, solution: PipelinePlan, objective: float, *, in_scope: bool = True) -> bool:
        """Keep and report a plan if it is the best so far; return whether it is."""
        objective = self.corrected(solution, objective)
        if objective >= self._time_to_beat(in_scope) * (1 - self.tolerance / 2):
            return False

        self.solution = solution
        self.objective = objective
        self.best_in_scope = in_scope
        if not in_scope and self._period_certificate:
            # The exhaustion does not cover this plan, so fall back on the period bound.
            self.certify(self._period_certificate)
        self.report("search")
        return True

    def _time_to_beat(self, in_scope: bool) -> float:
        """Return the time below which a new plan, in scope or not, replaces the best one."""
        if self.solution is None or in_scope == self.best_in_scope:
            return self.objective

        # Of the two plans, the one in scope has the stronger bound, and may be slightly slower.
        allowance = 1 + parameters.OUT_OF_SCOPE_MARGIN
        return self.objective * allowance if in_scope else self.objective / allowance

    def corrected(self, plan: PipelinePlan, seconds: float) -> float:
        """Return the time that counts for a plan whose candidate took `seconds`.

        A candidate is always timed as an untried plan, but a plan that the user has run keeps its
        measured time. So if there are measured runs, the evaluator times the plan again.
        """
        return Iteration(self.view, plan).time if self.view.corrections.ran else seconds

    def submit_measured(self) -> None:
        """Submit the plans that the user has measured."""
        for seconds, plan in self.measured:
            in_scope = is_contiguous_placement(self.view, self.view.places(plan))
            self.submit(plan, seconds, in_scope=in_scope)

    def certify(self, certificate: PeriodCertificate | ExhaustionCertificate) -> None:
        """Take the bound of a certificate; one without a value proves infeasibility."""
        self.certificate = certificate
        if isinstance(certificate, PeriodCertificate):
            self._period_certificate = certificate

        # A certificate covers predicted times only, and a measured plan may be faster.
        predicted_bound = math.inf if certificate.value is None else certificate.value
        self.bound = min([predicted_bound, *(seconds for seconds, _ in self.measured)])

    def by_bound(self, configs: Configurations) -> Iterator[tuple[Degrees, float]]:
        """Yield configurations with their bounds, the lowest first.

        Interleaved configurations have weaker bounds, so they alternate with the plain ones.
        """
        configs = configs.by_bound()
        is_interleaved = configs.interleave > 1

        # Number the plain and the interleaved configurations separately, from 1. Sorting by that
        # number gives the best of either group, then the second best of either, and so on.
        rank_in_group = np.where(
            is_interleaved, is_interleaved.cumsum(), (~is_interleaved).cumsum()
        )
        configs = configs.take(np.argsort(rank_in_group, kind="stable"))
        return zip(self.table.degrees(configs), configs.bound.tolist(), strict=True)

    def explore(self, configs: Configurations, effort: float, *, may_overrun: bool = True) -> None:
        """Build candidates with half the effort, and improve and submit the best with the rest.

        If `may_overrun`, building continues beyond that until some candidate fits into memory.
        """
        steps_before = self.steps
        self._build_candidates(configs, steps_before + effort / 2, may_overrun)
        self._improve_pending(steps_before + effort)

    def _build_candidates(
        self, configs: Configurations, step_limit: float, may_overrun: bool
    ) -> None:
        """Queue the best candidate of each new configuration that may beat the target."""
        margin = self.exploration_margin
        for degrees, bound in self.by_bound(configs):
            needs_first_plan = not self._pending and not self.has_cutoff
            if self.steps > step_limit and not (may_overrun and needs_first_plan):
                break
            if bound >= self.target * (1 + margin) or degrees in self._explored:
                continue

            self._explored.add(degrees)
            candidate = min(self.candidates(degrees, bound), key=by_time, default=None)
            if candidate is None or not candidate.fits:
                continue

            # A clear improvement is simulated at once, or a time limit might lose it.
            is_urgent = candidate.time * parameters.URGENT_SPEEDUP < self.objective
            if self.solution and is_urgent:
                self.improve_and_submit(candidate, margin)
            else:
                self._pending.append(candidate)

    def _improve_pending(self, step_limit: float) -> None:
        """Improve and submit the queued candidates, the best first, while they are promising."""
        margin = self.exploration_margin
        self._pending.sort(key=by_time, reverse=True)  # The best is last, and is popped first.
        while self._pending:
            if self.has_cutoff and self.steps > step_limit:
                break
            if self._pending[-1].time > self.objective * (parameters.PROMISING_RATIO + margin):
                break
            self.improve_and_submit(self._pending.pop(), margin)

    def arranger(self, degrees: Degrees) -> Arranger:
        """Return the generator of stage placements for a configuration."""
        clusters = self.table.best_case.clusters
        return Arranger(self.factory, degrees, clusters, may_spread=self.may_spread)

    def candidates(self, degrees: Degrees, seconds: float) -> Iterator[Candidate]:
        """Yield a candidate per initial placement; `seconds` is the expected iteration time."""
        arranger = self.arranger(degrees)

        # The arranger works with uncorrected predictions, so undo the correction by measured runs.
        least_correction = self.view.corrections.factor_bound(degrees)
        predicted = seconds / least_correction
        for arrangement in arranger.initial_arrangements(predicted):
            if candidate := self.candidate_on(arranger, arrangement):
                yield candidate

    def candidate_on(self, arranger: Arranger, arrangement: Arrangement) -> Candidate | None:
        """Return the best candidate on an arrangement, or `None` if that cannot run.

        An arrangement gives the clusters of each stage. The candidate need not fit into memory.
        """
        self.spend(30 + 5 * len(arrangement))
        places = arranger.places(arrangement)
        if places is None:
            return None

        # Without interleaving, the stages before the last may run extra forward passes during the
        # warm-up of 1F1B, to hide slow links. Each allowed number of them is tried.
        degrees = arranger.degrees
        max_extra_warmup = self.view.search.extra_warmup if degrees.interleave == 1 else 0
        candidates = []
        for extra in range(max_extra_warmup + 1):
            extra_by_stage = [extra] * (len(places) - 1) + [0]
            pipeline = self.factory.build(degrees, places, extra_by_stage)
            self.spend(500 + 25 * len(places))
            if pipeline is None:
                continue

            candidate = self._partition(pipeline, placement=(tuple(places), extra))
            if candidate is None:
                continue

            if self._needs_simulation(candidate, compares_warmups=max_extra_warmup > 0):
                self.spend(pipeline.simulation_steps(1))
                candidate = self.simulate(candidate)
            candidates.append(candidate)

        return min(candidates, key=by_time, default=None)

    def _needs_simulation(self, candidate: Candidate, *, compares_warmups: bool) -> bool:
        """Return whether to simulate a new candidate at once, as its estimate misses stalls."""
        if not candidate.fits:
            return False

        # Extra warm-up avoids stalls behind slow links, so only a simulation shows its gain.
        if compares_warmups:
            return True

        # An interleaved pipeline can stall between unequal chunks (virtual stages).
        is_interleaved = candidate.pipeline.chunks > 1
        is_cheap = candidate.pipeline.simulation_steps(1) < parameters.CHEAP_SIMULATION_STEPS
        is_promising = candidate.time < parameters.PROMISING_RATIO * self.objective
        return is_interleaved and is_cheap and is_promising

    def _partition(self, pipeline: PlacedPipeline, placement: Hashable) -> Candidate | None:
        """Return a balanced partition, improved by local search if the model's layers differ."""
        candidate = self._memoised(partial(balanced_partition, pipeline), pipeline, placement)

        kind_of_layer = self.view.prices.kinds  # Such as dense or MoE, numbered from 0.
        has_equal_layers = not kind_of_layer.any()
        self.spend(_balancing_steps(pipeline, has_equal_layers=has_equal_layers))

        if candidate is None or has_equal_layers:
            return candidate
        if candidate.fits and candidate.time > parameters.DESCENT_RATIO * self.objective:
            return candidate  # It is too slow for local search to make it competitive.
        return self._memoised(partial(descend_by_score, candidate, self.spend), pipeline, placement)

    def _memoised(
        self, heuristic: partial[Any], pipeline: PlacedPipeline, placement: Hashable
    ) -> Candidate | None:
        """Run a partitioning heuristic once per placement, for all searches that share a table.

        A repetition counts the same effort, so that no answer depends on earlier searches.
        """
        cache = self.table.partitions
        key = heuristic.func, pipeline.degrees, placement
        if key in cache:
            time, layers, steps = cache[key]
            self.spend(steps)
            return Candidate(time, pipeline, layers)

        steps_before = self.steps
        candidate: Candidate | None = heuristic()
        if candidate and len(cache) < parameters.KEPT_PARTITIONS:
            # A copy, or the row would keep all partitions of its batch in memory.
            cache[key] = candidate.time, candidate.layers.copy(), self.steps - steps_before
        return candidate

    def improve_and_submit(self, candidate: Candidate, margin: float = 0.0) -> None:
        """Move single layers by steepest descent, on the estimated and then the simulated time.

        Plans that trail the best by less than the share `margin` are simulated and recorded too.
        """
        pipeline = candidate.pipeline
        descended = descend_by_score(candidate, self.spend)
        partitions = np.array([candidate.layers, descended.layers])

        best_time = math.inf  # The best simulated time on this placement.
        while True:
            # Simulate only the partitions that fit, and whose estimates promise an improvement.
            # The score of one that does not fit is at least `OUT_OF_MEMORY`.
            costs = pipeline.stage_costs(partitions)
            estimates = scores(pipeline, costs)
            to_beat = min(best_time, self.objective * (1 + margin), OUT_OF_MEMORY)
            promising = np.flatnonzero(estimates < to_beat)
            self.spend(400 + partitions.size)
            if not len(promising):
                break

            self.spend(pipeline.simulation_steps(len(promising)))
            times = pipeline.simulate(costs.take(promising), self.tick)
            if times.min() >= best_time * (1 - TIE):
                break

            best_time = float(times.min())
            best_layers = partitions[promising[times.argmin()]]
            self.record(Candidate(best_time, pipeline, best_layers))
            if best_time > parameters.PROMISING_RATIO * self.objective * (1 + margin):
                break

            partitions = neighbours(pipeline, best_layers)

    def simulate(self, candidate: Candidate) -> Candidate:
        """Return a candidate with its simulated time in place of the estimate."""
        costs = candidate.pipeline.stage_costs(candidate.layers[None])
        return candidate._replace(time=float(candidate.pipeline.simulate(costs, self.tick)[0]))

    def record(self, candidate: Candidate) -> None:
        """Record a simulated plan that fits into memory, and submit it."""
        time, pipeline, _ = candidate
        if pipeline.degrees not in self.simulated or time < self.simulated[pipeline.degrees].time:
            self.simulated[pipeline.degrees] = candidate

        if time < self.cutoff and not self.is_collecting:
            in_scope = is_contiguous_placement(self.view, pipeline.places)
            self.submit(candidate.plan(), time, in_scope=in_scope)


def _balancing_steps(pipeline: PlacedPipeline, *, has_equal_layers: bool) -> int:
    """Return the effort to count for `balanced_partition`: only that of its final bisection."""
    if has_equal_layers or pipeline.chunks > 1:
        return 0  # There is no bisection in these cases.
    cost_table_entries = pipeline.handoff.size  # Recomputations times clusters times stages.
    return 400 + 60 * cost_table_entries
