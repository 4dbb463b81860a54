"""Methods of expert placement; importing them loads no solver.

Start with `methods`, the table of methods, and `answers`, the wrapper around each. The algorithms
are in `load/` (load balancing) and `traffic/` (communication costs); both use `symmetry` and
`pins`. `baselines`, `formulation` and `headline` come last. The notation is that of
`planner.models.expert_placement`.
"""

from planner.solvers.expert_placement.methods import METHODS, verification_seconds
from planner.solvers.expert_placement.reporting import headline
from planner.solvers.problem_solver import ProblemSolver

recheck_seconds = verification_seconds  # Released name.

SOLVER = ProblemSolver(
    methods=METHODS,
    verification_seconds=verification_seconds,
    headline=headline.headline,
    figures=headline.figures,
)
