"""The PuLP model of `pl.formulate`, whose largest form is solved by the search for constraints."""

from dataclasses import replace
from functools import partial
from typing import Any

from planner.solvers.engines.outcome import Outcome
from planner.solvers.expert_placement.formulation import builder


def _solve_partial(*arguments: Any) -> Outcome:
    # That module loads PuLP, which a refusal does not need.
    from planner.solvers.expert_placement.search.load.within_rules.added_rows import solve_partial

    return solve_partial(*arguments)


LINEAR = replace(builder.LINEAR, build=partial(builder.LINEAR.build, solve_partial=_solve_partial))
