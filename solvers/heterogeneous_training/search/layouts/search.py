"""The state of the layout search, and its best-first construction of plans.

`explore` takes configurations (parallelism degrees) in the order of their lower bounds. Each gets a
few heuristic stage placements with a balanced layer partition. These candidates are ranked by a
cheap critical-path estimate; only the best are improved by local search and simulated.

Effort is counted in steps, so that answers do not depend on the machine: the arguments of `spend`
estimate the microseconds of the work beside them. `method` lists the stages that use this state.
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
from planner.models.heterogeneous_training.search_space.families import Configurations
from planner.models.heterogeneous_training.search_space.pipeline import (
    OUT_OF_MEMORY,
    Candidate,
    PipelineFactory,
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

Stage = Callable[["LayoutSearch"], None]
by_time = attrgetter("time")


class StepBudget(NamedTuple):
    """The steps that each stage of the search may spend, and the size of the shortlist."""

    exploration: float = 0
    hill_climbing: float = 0
    exhaustion: float = 0
    shortlist: int = parameters.SHORTLIST_SIZE


class LayoutSearch(PipelineSearch):
    """The best plan below `cutoff`, its bound, and the configurations that may have a better one.

    If `is_collecting`, the cutoff never falls, and the plans below it accumulate in `simulated`.
    If it `may_spread`, stages are spread over their nodes wherever that speeds up their sends.
    """

    table: FamilyTable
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
        self.objective, self.is_collecting = cutoff, is_collecting
        self.may_spread = may_spread
        self.cluster_count = max(len(self.view.alive), 1)
        self.factory = PipelineFactory(self.view)
        self.best_in_scope = True
        self.budget = StepBudget()
        self.shortlist = Configurations.concatenate([])
        self.unlisted_bound = 0.0
        """Lower bound for all configurations outside the shortlist."""
        self.simulated: dict[Degrees, Candidate] = {}
        """The fastest simulated plan of each configuration."""
        self.measured = list(measured_plans(instance))
        self._period_certificate: PeriodCertificate | None = None
        self._explored: set[Degrees] = set()
        self._pending: list[Candidate] = []
        self._steps = 0

    def run_stages(self, stages: Iterable[Stage], budget: StepBudget = StepBudget()) -> None:
        """Run stages of the search in order; raises `StoppedError`."""
        self.budget = budget
        for stage in stages:
            stage(self)

    @property
    def cutoff(self) -> float:
        """The time from which `submit` rejects every plan, whatever its placement."""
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
        """Count effort."""
        self._steps += steps
        self.tick()

    def submit(self, solution: PipelinePlan, objective: float, *, in_scope: bool = True) -> bool:
        """Keep and report a plan if it is the best; `in_scope` if its placement is contiguous."""
        objective, to_beat = self.corrected(solution, objective), self.objective
        if self.solution is not None and in_scope != self.best_in_scope:
            # Outside the exhaustion's scope the bound is weaker, so a plan must be clearly faster.
            margin = 1 + parameters.OUT_OF_SCOPE_MARGIN
            to_beat = to_beat * margin if in_scope else to_beat / margin
        if objective >= to_beat * (1 - self.tolerance / 2):
            return False
        self.solution, self.objective, self.best_in_scope = solution, objective, in_scope
        if not in_scope and self._period_certificate:
            self.certify(self._period_certificate)  # The exhaustion does not cover this plan.
        self.report("search")
        return True

    def corrected(self, plan: PipelinePlan, seconds: float) -> float:
        """Return a plan's time, given that of the vectorised costs, which take it as untried."""
        return Iteration(self.view, plan).time if self.view.corrections.ran else seconds

    def submit_measured(self) -> None:
        """Submit the plans that ran, which the bounds do not cover."""
        for seconds, plan in self.measured:
            in_scope = is_contiguous_placement(self.view, self.view.places(plan))
            self.submit(plan, seconds, in_scope=in_scope)

    def certify(self, certificate: PeriodCertificate | ExhaustionCertificate) -> None:
        """Take the bound of a certificate; one without a value proves infeasibility."""
        self.certificate = certificate
        if isinstance(certificate, PeriodCertificate):
            self._period_certificate = certificate
        untried = math.inf if certificate.value is None else certificate.value
        self.bound = min([untried, *(seconds for seconds, _ in self.measured)])

    def by_bound(self, configs: Configurations) -> Iterator[tuple[Degrees, float]]:
        """Yield configurations by ascending bound, alternating between plain and interleaved."""
        configs = configs.by_bound()
        is_interleaved = configs.interleave > 1
        turn = np.where(is_interleaved, is_interleaved.cumsum(), (~is_interleaved).cumsum())
        configs = configs.take(np.argsort(turn, kind="stable"))
        return zip(self.table.degrees(configs), configs.bound.tolist(), strict=True)

    def explore(self, configs: Configurations, effort: float, *, may_overrun: bool = True) -> None:
        """Build candidates with half the effort, and improve and submit the best with the rest.

        If `may_overrun`, building continues beyond that until some candidate fits into memory.
        """
        begin, margin = self.steps, self.exploration_margin
        for degrees, bound in self.by_bound(configs):
            may_stop = self._pending or self.has_cutoff or not may_overrun
            if self.steps > begin + effort / 2 and may_stop:
                break
            if bound < self.target * (1 + margin) and degrees not in self._explored:
                self._explored.add(degrees)
                candidate = min(self.candidates(degrees, bound), key=by_time, default=None)
                if candidate and candidate.fits:
                    is_urgent = candidate.time * parameters.URGENT_SPEEDUP < self.objective
                    if self.solution and is_urgent:
                        self.improve_and_submit(candidate, margin)
                    else:
                        self._pending.append(candidate)
        self._pending.sort(key=by_time, reverse=True)
        while self._pending and not (self.has_cutoff and self.steps > begin + effort):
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
        predicted = seconds / self.view.corrections.factor_bound(degrees)
        for arrangement in arranger.initial_arrangements(predicted):
            if candidate := self.candidate_on(arranger, arrangement):
                yield candidate

    def candidate_on(self, arranger: Arranger, arrangement: Arrangement) -> Candidate | None:
        """Return the best candidate on a placement, over the allowed warm-up depths."""
        self.spend(30 + 5 * len(arrangement))
        degrees, places = arranger.degrees, arranger.places(arrangement)
        if places is None:
            return None
        max_extra_warmup = self.view.search.extra_warmup if degrees.interleave == 1 else 0
        candidates = []
        for extra in range(max_extra_warmup + 1):
            pipeline = self.factory.build(degrees, places, [extra] * (len(places) - 1) + [0])
            self.spend(500 + 25 * len(places))
            placement = tuple(places), extra
            if pipeline is None or (candidate := self._partition(pipeline, placement)) is None:
                continue
            # The estimate misses stalls behind slow links and between unequal chunks.
            steps = pipeline.simulation_steps(1)
            is_cheap = pipeline.chunks > 1 and steps < parameters.CHEAP_SIMULATION_STEPS
            is_promising = candidate.time < parameters.PROMISING_RATIO * self.objective
            if candidate.fits and (max_extra_warmup or (is_cheap and is_promising)):
                self.spend(steps)
                candidate = self.simulate(candidate)
            candidates.append(candidate)
        return min(candidates, key=by_time, default=None)

    def _partition(self, pipeline: PlacedPipeline, placement: Hashable) -> Candidate | None:
        """Return a balanced partition, improved by local search if the model's layers differ."""
        candidate = self._memoised(partial(balanced_partition, pipeline), pipeline, placement)
        has_equal_layers = not self.view.prices.kinds.any()
        was_bisected = not has_equal_layers and pipeline.chunks == 1
        self.spend(400 + 60 * pipeline.handoff.size if was_bisected else 0)
        if candidate is None or has_equal_layers:
            return candidate
        if candidate.fits and candidate.time > parameters.DESCENT_RATIO * self.objective:
            return candidate
        return self._memoised(partial(descend_by_score, candidate, self.spend), pipeline, placement)

    def _memoised(
        self, heuristic: partial[Any], pipeline: PlacedPipeline, placement: Hashable
    ) -> Candidate | None:
        """Run a partitioning heuristic once per placement, for all searches that share a table.

        A repetition counts the same effort, so that no answer depends on earlier searches.
        """
        known = self.table.partitions
        key = heuristic.func, pipeline.degrees, placement
        if key in known:
            time, layers, steps = known[key]
            self.spend(steps)
            return Candidate(time, pipeline, layers)
        begin = self.steps
        candidate: Candidate | None = heuristic()
        if candidate and len(known) < parameters.KEPT_PARTITIONS:
            # A copy, or the row would keep all partitions of its batch in memory.
            known[key] = candidate.time, candidate.layers.copy(), self.steps - begin
        return candidate

    def improve_and_submit(self, candidate: Candidate, margin: float = 0.0) -> None:
        """Move single layers by steepest descent, on the estimated and then the simulated time.

        Plans that trail the best by less than the share `margin` are simulated and recorded too.
        """
        pipeline, time = candidate.pipeline, math.inf
        partitions = np.array([candidate.layers, descend_by_score(candidate, self.spend).layers])
        while True:
            costs = pipeline.stage_costs(partitions)
            estimates = scores(pipeline, costs)
            to_beat = min(time, self.objective * (1 + margin), OUT_OF_MEMORY)
            promising = np.flatnonzero(estimates < to_beat)
            self.spend(400 + partitions.size)
            if not len(promising):
                break
            self.spend(pipeline.simulation_steps(len(promising)))
            times = pipeline.simulate(costs.take(promising), self.tick)
            if times.min() >= time * (1 - TIE):
                break
            time = float(times.min())
            candidate = Candidate(time, pipeline, partitions[promising[times.argmin()]])
            self.record(candidate)
            if time > parameters.PROMISING_RATIO * self.objective * (1 + margin):
                break
            partitions = neighbours(pipeline, candidate.layers)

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
            self.submit(
                candidate.plan(), time, in_scope=is_contiguous_placement(self.view, pipeline.places)
            )
