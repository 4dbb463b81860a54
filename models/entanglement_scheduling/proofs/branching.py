"""Verification of a branch-and-bound tree over admissions: its leaves' bounds and completeness.

Each inner node of the tree branches on whether one demand is admitted. A certificate stores only
the leaves: for each, the demands that it admits, those that it leaves out, and dual variables. If
the leaves cover all sets of admitted demands, the largest of their upper bounds holds for every
schedule.
"""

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
    alternatives = alternatives_of(
        view
    )  # The ways to serve each demand, which the LP chooses from.
    leaves = len(certificate.admitted)

    # The certificate stores dual variables as "prices" [leaf, constraint], for three constraints:
    # - `price`: the capacity of a pool of qubits;
    # - `clique_price`: a clique, which is a set of demands of which at most one is admitted;
    # - `crowd_price`: a conflict set ("crowd"), whose demands cannot all be admitted.
    # An array without columns may have lost its number of rows in serialisation, so it is reshaped.
    clique_duals = certificate.clique_price.reshape(leaves, -1)
    conflict_duals = certificate.crowd_price.reshape(leaves, -1)

    return max(
        dual_bound(
            view,
            certificate.price[leaf],
            certificate.cliques,
            clique_duals[leaf],
            alternatives,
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
        if not group:  # No leaf lies in this branch.
            return False
        if any(not fixings for fixings in group):  # A leaf with no further decisions covers it.
            continue

        fixed_by_all = set.intersection(*(set(fixings) for fixings in group))
        if not fixed_by_all:
            return False
        demand = min(fixed_by_all)
        stack.append(_branch(group, demand, is_admitted=True))
        stack.append(_branch(group, demand, is_admitted=False))
    return True


def _branch(leaves: list[Fixings], demand: int, *, is_admitted: bool) -> list[Fixings]:
    """Return the leaves on one side of the decision about a demand, without that decision."""
    branch = []
    for fixings in leaves:
        if fixings[demand] is is_admitted:
            remaining = dict(fixings)
            del remaining[demand]
            branch.append(remaining)
    return branch
