"""The state that the phases of the profile search share: incumbent, bounds and effort.

This search serves tables of per-layer costs, such as measured profiles.

The search keeps two lower bounds on the seconds of an iteration:

- `bound` is valid for every placement, and has a certificate.
- `contiguous_bound` is the lowest bound of any configuration, for contiguous placements only.
"""

import contextlib
import math
from collections.abc import Callable

from planner.models.base.errors import SpentError, StoppedError
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.certificate import WorkCertificate
from planner.models.heterogeneous_training.proofs.profiles.contiguous.graph_builder import (
    StageGraphBuilder,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import StageGraph
from planner.models.heterogeneous_training.proofs.profiles.families import group_of
from planner.models.heterogeneous_training.proofs.profiles.work_bound import bounded_configurations
from planner.models.heterogeneous_training.search_space.placements import is_contiguous_placement
from planner.models.heterogeneous_training.view import Configuration, View
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.common.pipeline_search import PipelineSearch
from planner.solvers.heterogeneous_training.common.proof import TIE, certify_bound
from planner.solvers.heterogeneous_training.search.profiles.beam_search import beam_search

Order = tuple[int, ...] | None
"""The clusters that a pipeline may use, in this order; `None` allows every order."""

STEPS_PER_SECOND = 2e8
"""`ProfileSearch` counts its effort in steps of a few nanoseconds instead of reading the clock, so
that answers without a time limit do not depend on the machine."""

_OVERSIZED_GRAPH_STEPS = 2 * STEPS_PER_SECOND
_BEAM_STEPS_PER_STAGE = 2e5
_BEAM_STEPS_PER_CANDIDATE = 200
_EVALUATION_MICROSECONDS_PER_STAGE = 500
_EVALUATION_MICROSECONDS_PER_BATCH = 10

_TIE_MARGIN = 1 + 2 * TIE
"""A factor on the best time that is safely above every time which counts as equal to it."""


def iteration_time(instance: HeterogeneousTraining, plan: PipelinePlan) -> float:
    """Return the iteration time of a plan; infinite if it is infeasible."""
    evaluation = evaluate(instance, plan)
    value = evaluation.objective.value
    return math.inf if evaluation.violations or value is None else value


def evaluation_steps(view: View, plan: PipelinePlan) -> int:
    """Estimate the microseconds to evaluate a plan; this is not the unit of `STEPS_PER_SECOND`."""
    # With `sailor_fits`, the closed formula of the Sailor simulator replaces the simulation.
    simulated_batches = 0 if view.sailor_fits else view.batches(plan.data, plan.micro_batch)
    simulation = _EVALUATION_MICROSECONDS_PER_BATCH * simulated_batches
    return len(plan.stages) * (_EVALUATION_MICROSECONDS_PER_STAGE + simulation)


class ProfileSearch(PipelineSearch):
    """The best plan so far, and the lower bound of each configuration.

    From its base classes, it has the best plan as `solution` and its time as `objective`. Its
    `target` is that time less the permitted gap: a bound that reaches the target ends the search.
    Its `tick` raises `StoppedError` when the run is over, or at `soft_deadline` if a plan exists.

    Times that differ by less than the tiny share `TIE` count as equal. A contiguous plan wins such
    a tie against one that is not contiguous, since branch and bound can prove it optimal.
    """

    def __init__(self, instance: HeterogeneousTraining, run: Run) -> None:
        super().__init__(instance, run)
        self.is_contiguous = True
        """Whether the best plan has a contiguous placement."""
        self.pooled_bounds: dict[Configuration, float] = {}
        """Bounds from a relaxation that merges similar clusters. Each holds for a group of
        configurations that differ only in their DP degree and their number of stages."""
        self.configs: list[tuple[float, Configuration]] = []
        """Pairs of an initial lower bound and a configuration to search, the lowest first."""
        self.proved: dict[Configuration, float] = {}
        """The bounds that replace some of these initial ones, for contiguous placements only."""

        self.steps = 0.0
        """The effort so far, in steps of a few nanoseconds."""
        self.oversized_graphs = 0
        """How many stage graphs were too large to build."""
        self._graphs = StageGraphBuilder(self.view, self.tick)
        self.restart_clock()

    def run_stages(self, *phases: Callable[["ProfileSearch"], None]) -> None:
        """Run each phase of the search until it ends or its time is up."""
        for phase in phases:
            with contextlib.suppress(StoppedError):
                phase(self)

    def restart_clock(self) -> None:
        """Lift the deadline, and let later ones refer to the time that is left now."""
        self.soft_deadline = self.run  # A deadline is a `Run`: the whole run, or a `part` of it.
        self._began = self.run.elapsed()
        self.available_seconds = self.run.remaining()  # `None` without a time limit.

    def set_deadline(self, share: float) -> None:
        """Make `tick` stop the phases when a share of `available_seconds` has passed."""
        if self.available_seconds is not None:
            deadline = self._began + share * self.available_seconds
            self.soft_deadline = self.run.part(seconds=deadline - self.run.elapsed())

    @property
    def is_closed(self) -> bool:
        """Whether `bound`, which was rounded down, reaches the target."""
        return self.bound >= self.target / (1 + TIE)

    @property
    def cutoff(self) -> float:
        """The time that a contiguous plan must beat: `target`, raised if a tie would win."""
        if self.is_contiguous:
            return self.target
        return self.target * _TIE_MARGIN  # A tie with the best plan is enough to replace it.

    def submit(self, solution: PipelinePlan, objective: float) -> bool:
        """Keep and report a plan if it is the best so far; return whether it is."""
        is_clearly_slower = objective >= self.objective * _TIE_MARGIN
        if is_clearly_slower:
            return False

        # The base class accepts only faster plans, so the objective is cleared to let a contiguous
        # plan win a tie.
        is_contiguous = is_contiguous_placement(self.view, self.view.places(solution))
        if is_contiguous and not self.is_contiguous:
            self.objective = math.inf

        is_best = super().submit(solution, objective)
        if is_best:
            self.is_contiguous = is_contiguous
        return is_best

    def list_configs(self) -> None:
        """List the configurations, each with the stronger of its work bound and pooled bound."""
        # The work bound of a configuration divides the total work by the capacity of the GPUs.
        configs = bounded_configurations(self.view, self.tick)

        # An empty list proves infeasibility, which a certificate without a value claims.
        work_bound = min((bound for bound, _ in configs), default=math.inf)
        if work_bound >= self.bound:
            self.bound = work_bound
            self.certificate = WorkCertificate(value=work_bound if configs else None)

        self.configs = sorted(
            (max(bound, self.pooled_bounds.get(group_of(self.view, config), 0.0)), config)
            for bound, config in configs
        )

    def stage_graph(self, config: Configuration, cutoff: float, order: Order = None) -> StageGraph:
        """Return a graph of candidate stages, with a path for each contiguous plan below `cutoff`.

        Raises `SpentError` if the graph is too large.
        """
        try:
            graph = self._graphs.below(config, cutoff, order)
        except SpentError:
            self.steps += _OVERSIZED_GRAPH_STEPS
            self.oversized_graphs += 1
            raise

        self.steps += graph.steps
        if order is None and not graph.has_plans:  # No order of the clusters beats the cutoff.
            self.proved[config] = cutoff
        return graph

    def search_config(self, config: Configuration, cutoff: float, order: Order) -> None:
        """Look for a plan of one configuration, unless its stage graph is too large."""
        with contextlib.suppress(SpentError):
            graph = self.stage_graph(config, cutoff, order)
            if graph.has_plans:
                self.search_graph(graph)

    def search_graph(self, graph: StageGraph) -> None:
        """Simulate the plans that a beam search finds in a stage graph, and submit the best."""
        # `trail` encodes the plans found, as indices into the graph; `estimates` has one per plan.
        trail, estimates = beam_search(graph, self.tick)
        stage_steps = _BEAM_STEPS_PER_STAGE * graph.config.stages
        self.steps += stage_steps + _BEAM_STEPS_PER_CANDIDATE * graph.size
        if not len(estimates):
            return

        plan_costs = graph.suffixes(trail)  # The times of each plan's stages and boundaries.
        simulator = graph.paths
        times = simulator.times(plan_costs, self.tick)
        self.steps += simulator.steps(len(times), schedules=1)
        self.submit(graph.plan(trail, int(times.argmin())), float(times.min()))

    def contiguous_bound(self) -> float:
        """Return a time that no contiguous plan of the listed configurations beats."""
        bounds = (self.proved.get(config, bound) for bound, config in self.configs)
        return min([self.cutoff, *bounds])

    def certified_answer(self) -> Answer:
        """Return the best plan, with the strongest certificate that can be verified in time."""
        if not self.configs or not self.is_contiguous:
            return self.answer()  # There is no contiguous bound that covers the plan.
        return certify_bound(
            self.instance, self.answer(), self.bound, self.contiguous_bound(), self.run
        )
