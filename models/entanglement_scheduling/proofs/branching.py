"""Verification of a branch-and-bound tree over admissions: its leaves' bounds and completeness."""

from collections.abc import Sequence

from planner.models.entanglement_scheduling.proofs.certificate import (
    BranchingCertificate,
    MemoryCertificate,
    SequencesCertificate,
)
from planner.models.entanglement_scheduling.proofs.utilisation import alternatives_of, dual_bound
from planner.models.entanglement_scheduling.view import View

Fixings = dict[int, bool]
"""The branching decisions of a node: demand -> whether it is admitted."""


def tree_bound(view: View, certificate: BranchingCertificate) -> float:
    """Return the weakest LP dual bound among the leaves of a well-formed certificate."""
    table = alternatives_of(view)
    # A table without columns may have lost its number of rows in serialisation.
    leaves = len(certificate.admitted)
    clique_duals = certificate.clique_price.reshape(leaves, -1)
    conflict_duals = certificate.crowd_price.reshape(leaves, -1)
    return max(
        dual_bound(
            view,
            certificate.price[leaf],
            certificate.cliques,
            clique_duals[leaf],
            table,
            conflict_sets=certificate.crowds,
            conflict_duals=conflict_duals[leaf],
            admitted=certificate.admitted[leaf],
            left_out=certificate.left_out[leaf],
        )
        for leaf in range(leaves)
    )


def leaf_fixings(
    certificate: BranchingCertificate | SequencesCertificate | MemoryCertificate,
) -> list[Fixings] | None:
    """Return the branching decisions of each leaf, or `None` if a leaf contradicts itself."""
    leaves = []
    for admitted, left_out in zip(certificate.admitted, certificate.left_out, strict=True):
        if set(admitted) & set(left_out):
            return None
        leaves.append(dict.fromkeys(admitted, True) | dict.fromkeys(left_out, False))
    return leaves


def covers_all_admissions(leaves: Sequence[Fixings]) -> bool:
    """Return whether every set of admitted demands belongs to some leaf.

    The tree is rebuilt by splitting recursively on a demand that all leaves of a group fix. The
    leaves of a tree always have such a demand; other complete covers may be refused.
    """
    stack = [list(leaves)]
    while stack:
        group = stack.pop()
        if any(not fixings for fixings in group):
            continue
        common = set.intersection(*(set(fixings) for fixings in group)) if group else set()
        if not common:
            return False
        demand = min(common)
        for side in (True, False):
            stack.append(
                [
                    {
                        other: is_admitted
                        for other, is_admitted in fixings.items()
                        if other != demand
                    }
                    for fixings in group
                    if fixings[demand] is side
                ]
            )
    return True
