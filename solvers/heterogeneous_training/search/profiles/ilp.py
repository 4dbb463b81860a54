"""The method `ilp` for per-layer costs: one integer program for each configuration.

A configuration fixes the parallelism degrees and the number of stages. Its stage graph lists the
possible GPUs and layers of each stage, and the program chooses one path through that graph.
"""

import contextlib
import math

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import (
    StageGraph,
)
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.heterogeneous_training.formulation.decoding import chosen_trail
from planner.solvers.heterogeneous_training.formulation.schedule import (
    QUICK,
)
from planner.solvers.heterogeneous_training.formulation.stage_assignment import stage_assignment_ilp
from planner.solvers.heterogeneous_training.search.profiles.contiguous_stages import (
    PROOF_STEPS,
    exhaust_configs,
    search_configs,
)
from planner.solvers.heterogeneous_training.search.profiles.state import ProfileSearch


class _IlpSearch(ProfileSearch):
    """A search that solves each stage graph with HiGHS instead of a beam search."""

    version: str | None = None
    """The version of HiGHS, once it has been called."""

    def search_graph(self, graph: StageGraph) -> None:
        """Solve one program for each extra warm-up that all stages but the last can have."""
        earlier_stages = graph.config.stages - 1
        max_extra_warmup = graph.tables.max_extra_warmup if earlier_stages else 0
        for extra in range(max_extra_warmup + 1):
            program = stage_assignment_ilp(graph, [extra] * earlier_stages + [0], QUICK)
            program.schedule.limit(self.objective)
            if not all(program.picks):
                continue  # Some stage has no candidate with this warm-up.

            outcome = solve_pulp(program.problem, run=self.run.part())
            self.version = outcome.version
            if outcome.has_solution:
                # The program's objective may be approximate, so its plan is simulated.
                trail = chosen_trail(program)
                time = graph.paths.times(graph.suffixes(trail), lambda: None)[0]
                self.submit(graph.plan(trail, 0), float(time))


def solve(instance: HeterogeneousTraining, run: Run) -> tuple[Answer, str | None]:
    """Return the best plan of any program with the stage graphs' bound, and HiGHS's version."""
    search = _IlpSearch(instance, run)
    with contextlib.suppress(StoppedError):
        search.list_configs()
        search_configs(search, [None], math.inf)
        if search.solution is None:  # Branch and bound may still find a plan, or rule one out.
            exhaust_configs(search, PROOF_STEPS)
    return search.certified_answer(), search.version
