"""Methods of expert placement; importing them loads no solver.

They put the experts of each MoE layer, and replicas of busy ones, into the slots of GPUs. The load
objectives are min-max bin packing, solved by local search from EPLB's placement, or by an ILP for
small layers. The traffic objectives are graph partitioning, solved by annealing, or exactly in
special cases. The notation is that of `planner.models.expert_placement`.

Read in this order:

1. `formulation/load_ilp.py` and `formulation/affinity_ilp.py`: the mathematics.
2. `methods.py`: which instance goes to which method. `common/answers.py` wraps each of them.
3. `search/load/balance.py`, the default search, and `search/traffic/search.py`.
   `search/load/within_rules/` fits a plan to the user's `constraints`.
4. `baselines/`, and `reporting/`, which compares a plan with them.
"""

from planner.solvers.expert_placement.methods import (
    FITTING,
    METHODS,
    REFUTING,
    needs_fitting,
    verification_seconds,
)
from planner.solvers.expert_placement.reporting import headline
from planner.solvers.expert_placement.reporting.figures import figures
from planner.solvers.expert_placement.reporting.rivals import replaces_previous
from planner.solvers.problem_solver import ProblemSolver

SOLVER = ProblemSolver(
    methods=METHODS,
    fitting=FITTING,
    refuting=REFUTING,
    needs_fitting=needs_fitting,
    verification_seconds=verification_seconds,
    replaces_previous=replaces_previous,
    headline=headline.headline,
    figures=figures,
)
