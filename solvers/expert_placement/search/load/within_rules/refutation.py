"""Proves that no placement of a layer meets the rules, and finds the rules in conflict.

An *elastic* LP minimises the total violation of the rules' rows. If that is positive, its dual
variables are a Farkas certificate. Otherwise the conflict is only solver-reported, by the ILP.
"""

from collections.abc import Sequence

import numpy as np
from scipy import sparse

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.evaluation.quantities import expert_rules
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.proofs.certificate import ConflictCertificate
from planner.models.expert_placement.proofs.infeasibility import shortage
from planner.models.expert_placement.proofs.rule_conflicts import (
    BUILT_IN,
    LayerRows,
    layer_rows,
    rule_conflict,
)
from planner.models.expert_placement.view import View
from planner.solvers.conflict import Conflict, conflict_reason, deletion_filter
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.highs import solve_lp
from planner.solvers.engines.outcome import Status
from planner.solvers.expert_placement.search.load.within_rules.repair import (
    UnrepairedLayerError,
    integer_solution,
)

_DUAL_DECIMALS = 12
"""Smaller dual variables are the solver's noise."""


def refute(instance: ExpertPlacement, run: Run) -> Answer:
    """Try to refute the layer with the most terms of rules; most rules treat all layers alike."""
    view = instance.view
    if shortage(view) is not None:  # The rules are not the cause.
        return Answer()

    rules = expert_rules(instance)
    entries = np.concatenate([rule.matrix.indices for rule in rules])
    terms = np.bincount(entries // (view.gpus * view.experts), minlength=view.layers)
    return _certified(view, rules, int(terms.argmax()), run) or Answer()


def answer_without_plan(
    view: View, rules: Sequence[Rule], error: UnrepairedLayerError, run: Run
) -> Answer:
    """Return the answer for a layer that was not repaired, with the best proof if it cannot be."""
    outcome = error.outcome
    if outcome.status is not Status.INFEASIBLE:
        return Answer(stopped_by=outcome.stopped_by)
    if certified := _certified(view, rules, error.layer, run):
        return certified

    rows = layer_rows(view, rules, error.layer)

    def are_in_conflict(owners: list[int]) -> bool:
        reduced = integer_solution(_only(rows, owners), np.zeros(len(rows.most)), run)
        return reduced.status is Status.INFEASIBLE

    needed = deletion_filter(_rules_among(rows.owner), are_in_conflict)
    stopped_by = run.stopping()
    conflict = Conflict(tuple(rules[owner].name for owner in needed), not stopped_by, stopped_by)
    reason = conflict_reason(conflict, field="constraints")
    reason = reason.model_copy(update={"where": f"MoE layer {error.layer}"})
    return Answer(infeasible=True, solver=outcome.backend, reasons=(reason,))


def _certified(view: View, rules: Sequence[Rule], layer: int, run: Run) -> Answer | None:
    """Return an answer whose certificate needs each of its rules; `None` if the LP is feasible."""
    rows = layer_rows(view, rules, layer)
    proofs: list[FloatArray] = []

    def are_in_conflict(owners: list[int]) -> bool:
        multipliers = _elastic_duals(_only(rows, owners), run)
        if multipliers is None or rule_conflict(rules, layer, rows, multipliers) is None:
            return False
        proofs.append(multipliers)
        return True

    if not are_in_conflict(list(range(len(rules)))):
        return None
    deletion_filter(_rules_among(rows.owner[proofs[0] != 0]), are_in_conflict)
    certificate = ConflictCertificate(layer=layer, multipliers=proofs[-1])
    return Answer(infeasible=True, certificate=certificate)


def _rules_among(owners: IntArray) -> list[int]:
    """Return the distinct rules among the `owners` of some rows."""
    rules: list[int] = np.setdiff1d(owners, BUILT_IN).tolist()
    return rules


def _only(rows: LayerRows, owners: list[int]) -> LayerRows:
    """Return the rows without the limits of any other rule."""
    is_kept = np.isin(rows.owner, [BUILT_IN, *owners])
    return rows._replace(
        lower=np.where(is_kept, rows.lower, -np.inf), upper=np.where(is_kept, rows.upper, np.inf)
    )


def _elastic_duals(rows: LayerRows, run: Run) -> FloatArray | None:
    """Return the dual variable of each row, if the elastic LP was solved."""
    slack = sparse.eye_array(len(rows.owner), format="csc")[:, rows.owner != BUILT_IN]
    slack_count = 2 * slack.shape[1]
    cost = np.repeat([0.0, 1.0], [len(rows.most), slack_count])
    outcome = solve_lp(
        cost=cost,
        matrix=sparse.hstack([rows.matrix, slack, -slack], format="csc"),
        row_lower=rows.lower,
        row_upper=rows.upper,
        col_lower=np.zeros(len(cost)),
        col_upper=np.append(rows.most, np.full(slack_count, np.inf)),
        run=run,
    )
    if outcome.duals is None:
        return None

    # Within its tolerance, the solver may give a dual variable the sign of a limit that is absent.
    duals = outcome.duals.round(_DUAL_DECIMALS)
    has_limit = np.isfinite(np.where(duals > 0, rows.lower, rows.upper))
    return np.where(has_limit, duals, 0.0)
