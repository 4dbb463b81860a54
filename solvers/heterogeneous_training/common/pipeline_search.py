"""The incumbent and the stopping rule that the layout search and the profile search share."""

import math

from planner.models.base.artefacts import Certificate
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.solvers.contract import Answer, Budget, Run, StopReason
from planner.solvers.heterogeneous_training.common.proof import TIE
from planner.solvers.incumbent import Incumbent


class PipelineSearch(Incumbent[PipelinePlan]):
    """The fastest pipeline so far, and the certificate of `bound`."""

    def __init__(self, instance: HeterogeneousTraining, run: Run) -> None:
        # Aim just inside a requested gap, since the verified bound is rounded down, and at the
        # exact optimum under the default gap.
        gap = 0.999 * run.budget.gap if run.budget.gap > Budget().gap else 0.0
        super().__init__(gap=gap, tolerance=TIE, report=self.report)

        self.instance = instance
        self.view = instance.view
        self.run = run
        self.certificate: Certificate | None = None
        self.stopped_by: StopReason | None = None
        self.soft_deadline = run
        """The part of the run after which the search stops as soon as it has a plan."""

    def tick(self) -> None:
        """Raise `StoppedError` if the run is over, or if a plan exists at the soft deadline."""
        reason = self.run.stopping()
        if reason or (self.solution and self.soft_deadline.stopping()):
            self.stopped_by = reason or "time"
            raise StoppedError

    def answer(self) -> Answer:
        """Return the best plan and certificate so far."""
        return Answer(
            plan=self.solution,
            objective=self.objective if self.solution else None,
            certificate=self.certificate,
            infeasible=self.certificate is not None and self.bound == math.inf,
            stopped_by=self.stopped_by,
        )

    def report(self, phase: str = "search") -> None:
        """Pass the best plan and bound to the run, which keeps them if it is interrupted."""
        bound = self.bound if 0 < self.bound < math.inf else None
        self.run.report(phase, answer=self.answer(), bound=bound)
