"""Turns a balanced placement into an answer, allowing for moves and for uneven shares."""

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import answer_of
from planner.solvers.expert_placement.common.symmetry import relabelled
from planner.solvers.expert_placement.search.load.migration import plan_migration
from planner.solvers.rebalancing.policy import preserve_slots
from planner.solvers.rebalancing.search import THOROUGH, Effort


def finish_answer(
    view: View, placed: IntArray, proof: PeakCertificate, run: Run, depth: Effort = THOROUGH
) -> Answer:
    """Return the answer for a placement that was planned without regard to moves.

    If moves have a price or a limit, a descent of the given `depth` from the current placement
    competes with it. The answer has no plan if neither of them meets the limits.
    """
    migrated = with_few_moves(view, placed, run, depth)
    if migrated is None:
        return Answer(certificate=proof, notes=(_too_few_moves_note(view),))
    return with_shares(view, migrated, proof, run)


def with_few_moves(view: View, placed: IntArray, run: Run, depth: Effort) -> IntArray | None:
    """Return the placement after allowing for moves; `None` if none meets their limits."""
    # Renumber interchangeable GPUs so that the placement needs as few moves as possible.
    placed = relabelled(view, placed)
    if not view.counts_moves:
        return placed

    migrated = plan_migration(view, placed, run, depth=depth)
    if migrated is None:
        return None
    assert view.current is not None
    # An expert that stays on its GPU also keeps its slot there.
    return preserve_slots(migrated, view.current)


def _too_few_moves_note(view: View) -> str:
    """Return the note that names the requirement which could not be met within the move limit."""
    if view.pin_mask is not None:
        requirement = "`pin`"
    elif view.confined_groups:
        requirement = "the groups on their nodes"
    else:
        requirement = "every expert"
    limit = "moves" if view.fields.limits.moves_per_gpu is None else "moves_per_gpu"
    return f"No plan was found that keeps {requirement} within `limits.{limit}`."


def with_shares(view: View, placed: IntArray, proof: PeakCertificate | None, run: Run) -> Answer:
    """Return the answer for a placement, with the best shares where they may be uneven."""
    if view.fields.split != "uneven":
        return answer_of(view, placed, proof)

    from planner.solvers.expert_placement.common.shares import best_shares

    return answer_of(view, placed, proof, best_shares(view, placed, run))
