"""The method `ilp` for a `model`: the layout search, with one ILP for each stage placement."""

import numpy as np

from planner.models.heterogeneous_training.search_space.pipeline import Candidate
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.heterogeneous_training.formulation.decoding import chosen_layers
from planner.solvers.heterogeneous_training.formulation.layer_partition import partition_ilp
from planner.solvers.heterogeneous_training.formulation.schedule import (
    QUICK,
)
from planner.solvers.heterogeneous_training.search.layouts.partitioning import best_partition
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch

_SOLVER_STEPS = 30_000
"""The effort that the search counts for one ILP."""


class IlpLayoutSearch(LayoutSearch):
    """The layout search with the ILP in place of local search on the layer partition."""

    version: str | None = None
    """The version of the solver, once it has been called."""

    def improve_and_submit(self, candidate: Candidate, margin: float = 0.0) -> None:
        """Submit the candidate, and the ILP's partition if that can beat the best plan."""
        pipeline = candidate.pipeline
        self._record_if_fits(candidate)

        self.spend(_SOLVER_STEPS)
        ilp = partition_ilp(pipeline, QUICK)
        ilp.schedule.limit(self.cutoff)
        if not all(ilp.has_layers):
            return  # On some stage, no number of layers fits into memory.

        outcome = solve_pulp(ilp.problem, run=self.run.part())
        self.version = outcome.version
        if outcome.has_solution:
            self._record_if_fits(best_partition(pipeline, np.array([chosen_layers(ilp)])))

    def _record_if_fits(self, candidate: Candidate) -> None:
        if candidate.fits:
            self.record(self.simulate(candidate))
