"""The PuLP model of `pl.formulate`, whose largest form is solved by the search for constraints."""

from dataclasses import replace
from typing import Any

from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.solvers.engines.outcome import Outcome
from planner.solvers.expert_placement.formulation import builder
from planner.solvers.formulation import Formulation


def _solve_partial(*arguments: Any) -> Outcome:
    # That module loads PuLP, which a refusal does not need.
    from planner.solvers.expert_placement.search.load.within_rules.added_rows import solve_partial

    return solve_partial(*arguments)


def _build(instance: ExpertPlacement, around: Placement | None = None) -> Formulation:
    return builder.linear_formulation(instance, around, _solve_partial)


LINEAR = replace(builder.LINEAR, build=_build)
