"""The default search under `constraints`, for a plan without them that violates one.

It is the layout search on the *ruled* instance, whose view has the rules. If that proves that no
plan exists, a deletion filter finds the rules in conflict.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

import numpy as np

from planner.models.base.errors import StoppedError
from planner.models.constraints.rule import Rule
from planner.models.heterogeneous_training.costs.constraints.integer_rows import IntegerRows
from planner.models.heterogeneous_training.costs.constraints.quantities import GPUS
from planner.models.heterogeneous_training.costs.constraints.stage_limits import is_coupled
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.certificate import PeriodCertificate
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.placements import SCOPE
from planner.solvers.conflict import Conflict, conflict_reason
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import Status
from planner.solvers.heterogeneous_training.search.layouts.method import run_phases
from planner.solvers.heterogeneous_training.search.layouts.narrowing import narrowed
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch
from planner.solvers.heterogeneous_training.search.pipeline import best_layout, with_hints

_UNIFORM_TIME_SHARE = 0.4
"""The share of a time limit for the plans whose stages have one TP degree."""
_NOT_FOUND = "No plan within the constraints was found, but the search tries only some placements."


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found within the rules and its bound, or the rules in conflict."""
    ruled = instance.ruled
    rules = ruled.view.rules
    assert rules is not None

    if rules.limits and _has_no_integer_solution(ruled, run):
        conflict = _conflict(instance, rules.names, _has_no_integer_solution, run)
        reason = conflict_reason(conflict, field="constraints")
        return Answer(infeasible=True, solver="highs", reasons=(reason,))

    search = LayoutSearch(ruled, run)
    if "tensor" in instance.search.per_stage:
        _try_uniform_tensor(search)
    answer = best_layout(search)

    if answer.infeasible and isinstance(answer.certificate, PeriodCertificate):
        conflict = _conflict(instance, rules.names, _has_no_open_configuration, run)
        return replace(answer, certificate=PeriodCertificate(value=None, rules=conflict.labels))
    if answer.plan is None and not answer.infeasible and not answer.stopped_by:
        return replace(answer, notes=(_NOT_FOUND,))
    return with_hints(instance, answer)


def _try_uniform_tensor(search: LayoutSearch) -> None:
    """Submit the best plan with one TP degree, which weak bounds on mixed degrees may hide."""
    per_stage = tuple(name for name in search.view.search.per_stage if name != "tensor")
    uniform = narrowed(search.instance, {"per_stage": per_stage})
    plan = run_phases(LayoutSearch(uniform, search.run.part(_UNIFORM_TIME_SHARE)), scales=(1,)).plan
    if not isinstance(plan, PipelinePlan):
        return

    evaluation = evaluate(search.instance, plan)
    if not evaluation.violations and evaluation.objective.value is not None:
        search.submit(plan, evaluation.objective.value, in_scope=evaluation.scope == SCOPE)


def _has_no_integer_solution(ruled: HeterogeneousTraining, run: Run) -> bool:
    """Return whether the rows on `layers` or on `gpus` fail for every number of stages."""
    rules = ruled.view.rules
    assert rules is not None
    for limits in rules.limits.values():
        if not any(map(_needs_integer_program, limits.rules)):
            return False
        if not any(_is_infeasible(rows, run) for rows in (limits.layers, limits.gpus)):
            return False
    return True


def _needs_integer_program(rule: Rule) -> bool:
    """Return whether a rule is neither a limit on single entries nor a quota, as bounds cover."""
    is_quota = rule.quantity.name == GPUS and rule.lower <= 0 and (rule.matrix.data >= 0).all()
    return is_coupled(rule) and not is_quota


def _is_infeasible(rows: IntegerRows, run: Run) -> bool:
    from planner.solvers.engines.highs import solve_lp

    outcome = solve_lp(
        np.zeros(len(rows.low)),
        rows.matrix.tocsc(),
        np.full(len(rows.limit), -np.inf),
        rows.limit,
        rows.low,
        rows.high,
        run=run.part(),
        integrality=np.ones(len(rows.low), dtype=bool),
    )
    return outcome.status is Status.INFEASIBLE


def _has_no_open_configuration(ruled: HeterogeneousTraining, run: Run) -> bool:
    """Return whether the period bound refutes every plan, as verification will test it."""
    table = table_of(ruled.view, run.check).for_all_placements
    return not len(table.open_configurations(math.inf, run.check).bound)


def _conflict(
    instance: HeterogeneousTraining,
    names: Sequence[str],
    is_refuted: Callable[[HeterogeneousTraining, Run], bool],
    run: Run,
) -> Conflict:
    """Return the rules that a refutation needs, by a deletion filter."""
    needed = tuple(names)
    with suppress(StoppedError):
        for name in names:
            run.check()
            others = tuple(other for other in needed if other != name)
            if others and is_refuted(instance.ruled_by(others), run):
                needed = others
        return Conflict(needed, is_minimal=True)
    return Conflict(needed, is_minimal=False, stopped_by=run.stopping())
