"""The state of the layout search: its best plan, its lower bound and its effort.

The *period bound* comes from a relaxation, and holds for every placement. The *exhaustion*
enumerates plans and gives a stronger bound, but only for the plans *in scope*: those whose stages
take consecutive GPUs of one cluster after another. The search prefers such plans.

Times are seconds per iteration. Effort is counted in *steps*, so that answers do not depend on the
machine: the argument of `spend` estimates the microseconds of some work.
"""

import math
from dataclasses import replace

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
from planner.models.heterogeneous_training.search_space.pipeline import Candidate
from planner.models.heterogeneous_training.search_space.placements import (
    is_contiguous_placement,
    needs_quotas,
)
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.common.pipeline_search import PipelineSearch
from planner.solvers.heterogeneous_training.search.layouts import parameters


def _required_gain(plan: PipelinePlan, in_scope: bool) -> float:
    """Return the share by which a plan must beat one in scope, which has the stronger bound."""
    if in_scope:
        return 0.0
    return parameters.SPREAD_MARGIN if plan.spread else parameters.OUT_OF_SCOPE_MARGIN


class LayoutState(PipelineSearch):
    """The best plan so far, its bound, and the effort that has been spent.

    From its base classes, it has the best plan as `solution`, its time as `objective`, the lower
    `bound` with its `certificate`, and the relative `tolerance` within which two times tie.

    Parameters
    ----------
    cutoff
        The initial `objective`: only faster plans are wanted. The property of the same name is
        not this value, but follows the current `objective`.
    is_collecting
        If true, `record` leaves `objective` as it is, and only collects plans in `simulated`.
    """

    table: FamilyTable
    """All configurations and their lower bounds; the first phase of the search sets it."""

    def __init__(
        self,
        instance: HeterogeneousTraining,
        run: Run,
        cutoff: float = math.inf,
        *,
        is_collecting: bool = False,
    ) -> None:
        super().__init__(instance, run)
        self.objective = cutoff
        self.is_collecting = is_collecting
        self.cluster_count = max(len(self.view.nonempty_clusters), 1)
        """The number of clusters that have nodes, and at least 1."""
        self.factory = PipelineFactory(self.view)

        self.best_is_contiguous = True
        self.simulated: dict[Degrees, Candidate] = {}
        """The fastest simulated plan of each configuration."""
        self.measured = list(measured_plans(instance))
        """The time and plan of each feasible run that the user has measured."""

        self._period_certificate: PeriodCertificate | None = None
        """The last certificate that is valid for every placement."""
        self._steps = 0

    @property
    def cutoff(self) -> float:
        """The time from which no plan can replace the best one.

        It lies above `objective`, since a plan in scope may replace a slightly faster one outside.
        """
        return max(self.time_to_beat(), self.objective * (1 + parameters.OUT_OF_SCOPE_MARGIN))

    @property
    def steps(self) -> int:
        """The effort so far, including a fixed number of steps for each call of the cost model."""
        return self._steps + COST_MODEL_STEPS * self.factory.cost_model_calls

    @property
    def has_time_to_beat(self) -> bool:
        """Whether there is a time to beat: that of a plan, or one that the caller has set."""
        return self.objective < math.inf

    def spend(self, steps: int) -> None:
        """Count effort, and raise `StoppedError` if the search must stop."""
        self._steps += steps
        self.tick()

    def submit(self, solution: PipelinePlan, objective: float, *, in_scope: bool = True) -> bool:
        """Keep and report a plan if it is the best so far; return whether it is."""
        objective = self.corrected(solution, objective)
        time_to_beat = self.time_to_beat(_required_gain(solution, in_scope))
        if objective >= time_to_beat * (1 - self.tolerance / 2):
            return False

        self.solution = solution
        self.objective = objective
        self.best_is_contiguous = in_scope
        if not in_scope and self._period_certificate:
            # The exhaustion does not cover this plan, so fall back on the period bound.
            self.certify(self._period_certificate)
        self.report("search")
        return True

    def time_to_beat(self, margin: float = 0.0) -> float:
        """Return the time below which a plan with this required gain replaces the best one."""
        if self.solution is None:
            return self.objective
        own_margin = _required_gain(self.solution, self.best_is_contiguous)
        return self.objective * ((1 + own_margin) / (1 + margin))

    def corrected(self, plan: PipelinePlan, seconds: float) -> float:
        """Return the time that counts for a plan whose candidate took `seconds`.

        A candidate is always timed as an untried plan, but a plan that the user has run keeps its
        measured time. So if there are measured runs, the evaluator times the plan again.
        """
        has_measured_runs = bool(self.view.corrections.ran)
        return Iteration(self.view, plan).time if has_measured_runs else seconds

    def submit_measured(self) -> None:
        """Submit the plans that the user has measured."""
        for seconds, plan in self.measured:
            in_scope = is_contiguous_placement(self.view, self.view.places(plan))
            self.submit(plan, seconds, in_scope=in_scope)

    def certify(self, certificate: PeriodCertificate | ExhaustionCertificate) -> None:
        """Take the bound of a certificate; one without a value proves infeasibility."""
        if self.view.rules:
            certificate = certificate.model_copy(update={"rules": self.view.rules.names})
        self.certificate = certificate
        if isinstance(certificate, PeriodCertificate):
            self._period_certificate = certificate

        # A certificate covers predicted times only, and a measured plan may be faster.
        predicted_bound = math.inf if certificate.value is None else certificate.value
        self.bound = min([predicted_bound, *(seconds for seconds, _ in self.measured)])

    def answer(self) -> Answer:
        """Return the best plan so far, with a certificate that is made for its placement."""
        answer = super().answer()
        if self.solution is None or not isinstance(self.certificate, ExhaustionCertificate):
            return answer
        if not needs_quotas(self.view, self.view.places(self.solution)):
            return answer
        return replace(
            answer, certificate=self.certificate.model_copy(update={"fills_quotas": True})
        )

    def simulate(self, candidate: Candidate) -> Candidate:
        """Return a candidate with its simulated time in place of the estimate."""
        # A pipeline times batches of layer partitions, [partition, stage]; this batch has one.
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
