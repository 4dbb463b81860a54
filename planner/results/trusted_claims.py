"""The claims of a stored result that verification cannot recompute.

A bound or an infeasibility that only a solver has reported is taken on trust if the result names
that solver, and is a violation otherwise. A result stores a solver's bound in one of two places:

- in `bound`, with `bound_source` set to `solver`, if the result relies on it;
- in `solver_bound`, with the solver's name in `solver_bound_by`, beside a weaker proven bound.

Throughout, `checked` is what the result's certificate proves, or `None` if there is none.
"""

from collections.abc import Iterator

from planner.models.base.evaluation import CheckedBound, Violation
from planner.results.result import Result
from planner.results.verification import PERFORMANCE, UNDIGESTED_INPUT


def _is_unproved_infeasible(result: Result, checked: CheckedBound | None) -> bool:
    """Return whether a result says, without a proof, that there is no plan."""
    return result.status == "infeasible" and (checked is None or not checked.infeasible)


def relies_on_solver(result: Result, checked: CheckedBound | None) -> bool:
    """Return whether only a solver vouches for the bound or for the infeasibility."""
    return result.bound_source == "solver" or _is_unproved_infeasible(result, checked)


def unsupported_claims(result: Result, checked: CheckedBound | None) -> Iterator[Violation]:
    """Yield the claims that have neither a certificate nor a named solver."""
    where = "neither a certificate nor a solver stands for it"

    # A tighter solver bound and the name of its solver must be stored together.
    name = result.solver_bound_by
    is_paired = name is None if result.solver_bound is None else bool(name)
    if not is_paired:
        yield Violation(code="bound-unproved", constraint="solver_bound", where=where)

    if result.provenance.solver:
        return
    if result.bound_source == "solver":
        yield Violation(code="bound-unproved", constraint="bound", where=where)
    if _is_unproved_infeasible(result, checked):
        yield Violation(code="infeasible-unproved", constraint="certificate", where=where)


def trusted_claims(result: Result, checked: CheckedBound | None) -> Iterator[str]:
    """Yield the claims that cannot be recomputed."""
    solver = result.provenance.solver or "no named solver"
    if result.bound_source == "solver":
        yield f"the bound, reported by {solver}"
    if result.solver_bound is not None:
        yield f"the tighter bound {result.solver_bound!r}, reported by {result.solver_bound_by}"
    if _is_unproved_infeasible(result, checked):
        yield f"infeasibility, reported by {solver}"

    if result.why and (checked is None or not checked.infeasible):
        yield "the reasons, which have no proof"

    if result.is_extended:
        yield "the changes to the model, which are not stored"
    if result.baselines:
        yield "the values of the baselines, whose plans are not stored"
    if result.stored_performance is not None:
        yield PERFORMANCE

    # `written` is the user's input before expansion; older results have no digest of it.
    if result.instance.written is not None and result.instance.written_sha256 is None:
        yield UNDIGESTED_INPUT
