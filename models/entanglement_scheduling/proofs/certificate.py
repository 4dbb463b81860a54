"""Certificates of bounds and of infeasibility, which `check` verifies without a solver.

A demand asks for entangled pairs between two nodes. If it is admitted, it runs one of its candidate
protocols once in each period; these periods are its windows. A pool is the communication qubits or
the storage qubits of one node. Demands, the P pools and the n nodes are numbered as in the view.

`value` is the proven bound of the objective: an upper bound where it is maximised, and a lower
bound of `latency`. Fields named `price` hold dual variables, and `crowds` are conflict sets.
"""

from typing import Literal

import numpy as np

from planner.models.base.arrays import Floats, FloatTable
from planner.models.base.artefacts import Certificate
from planner.models.base.record import Index


class UtilisationCertificate(Certificate):
    """Dual variables of qubit pools and cliques; any non-negative values give a bound.

    Each demand contributes its value minus the dual cost of its pool usage and its cliques, or zero
    if that is negative.
    """

    kind: Literal["utilisation"] = "utilisation"
    value: float
    price: Floats
    """(P,): dual variable of each pool, in objective units per fully used qubit."""
    cliques: tuple[tuple[Index, ...], ...] = ()
    """Sets of pairwise conflicting demands; at most one of each can be admitted."""
    clique_price: Floats
    """One per clique, in units of the objective."""


class BranchingCertificate(Certificate):
    """A branch-and-bound tree over admissions, with dual variables at each leaf.

    Each inner node branches on whether one demand is admitted. A leaf fixes those demands and
    bounds the rest as in `utilisation`; the weakest leaf gives the overall bound.
    """

    kind: Literal["branching"] = "branching"
    value: float
    admitted: tuple[tuple[Index, ...], ...]
    """Per leaf."""
    left_out: tuple[tuple[Index, ...], ...]
    """Per leaf."""
    price: FloatTable
    """(leaves, P): dual variable of each pool, in objective units per fully used qubit."""
    cliques: tuple[tuple[Index, ...], ...] = ()
    """Demands of which at most one can be admitted, for all leaves."""
    clique_price: FloatTable
    """(leaves, cliques): in units of the objective."""
    crowds: tuple[tuple[Index, ...], ...] = ()
    """Sets of demands that cannot all be admitted, shown by enumeration; for all leaves."""
    crowd_price: FloatTable = np.zeros((0, 0))
    """(leaves, crowds): in units of the objective."""


# Each group of pools is scheduled on its own, and the constraint that a demand starts once in each
# window is relaxed. Its multiplier is thus a cost to the demand and a gain to the group.
# The module `sequences` derives the bound.
class SequencesCertificate(Certificate):
    """Lagrange multipliers of time windows, at each leaf of a tree as in `branching`.

    Any non-negative values give a bound. A demand pays each group of pools that it uses for each of
    its windows. A group earns at most the value of its best conflict-free sequence of starts, which
    verification computes.
    """

    kind: Literal["sequences"] = "sequences"
    value: float
    groups: tuple[tuple[Index, ...], ...]
    """Groups of pools; protocols that use a group identically are merged within it."""
    admitted: tuple[tuple[Index, ...], ...]
    """Per leaf."""
    left_out: tuple[tuple[Index, ...], ...]
    """Per leaf."""
    price: FloatTable
    """(leaves, groups * windows): in units of the objective; by group, then demand, then time."""


class KnapsackCertificate(Certificate):
    """The knapsack bound of one pool; verification solves the knapsack again."""

    kind: Literal["knapsack"] = "knapsack"
    value: float
    pool: Index


class NodeUseCertificate(Certificate):
    """Dual variables of nodes, applied to the least qubit time of any protocol on any route."""

    kind: Literal["node_use"] = "node_use"
    value: float
    price: Floats
    """(n,): dual variable of each node, in objective units per fully used communication qubit."""


class ShortestCertificate(Certificate):
    """Latency: every demand takes at least as long as its shortest candidate protocol."""

    kind: Literal["shortest"] = "shortest"
    value: float


class ChainCertificate(Certificate):
    """Latency: the links of a route share the communication qubits of its nodes."""

    kind: Literal["chain"] = "chain"
    value: float


class EnumerationCertificate(Certificate):
    """All demands, protocols and starts were enumerated; verification repeats this."""

    kind: Literal["enumeration"] = "enumeration"
    value: float | None
    """The optimum; `None` if the instance is infeasible."""


class UnservedCertificate(Certificate):
    """A mandatory demand that no candidate protocol serves within its period."""

    kind: Literal["unserved"] = "unserved"
    demand: Index
    period: Index | None = None
    """Slots of that period; certificates of versions that rounded periods up omit it."""


class ConflictCertificate(Certificate):
    """Two mandatory demands that cannot both be admitted."""

    kind: Literal["conflict"] = "conflict"
    first: Index
    second: Index


class OverloadCertificate(Certificate):
    """Dual variables which show that the mandatory demands exceed the capacity of the pools."""

    kind: Literal["overload"] = "overload"
    price: Floats
    """(P,): not negative."""


# The columns are the binary variables of `reservations.Knapsack`: each demand is either rejected,
# or takes one of its candidate sets of reservations.
class MemoryCertificate(Certificate):
    """Standing reservations: a branch-and-bound tree with dual variables of the nodes' memories.

    Leaves fix columns: first the rejection of each demand, then the candidates of each demand. A
    negative `value` proves that the mandatory demands do not fit.
    """

    kind: Literal["memories"] = "memories"
    value: float
    admitted: tuple[tuple[Index, ...], ...]
    """Per leaf, the columns that are taken."""
    left_out: tuple[tuple[Index, ...], ...]
    """Per leaf, the columns that are not."""
    price: FloatTable
    """(leaves, nodes): in objective units per memory."""


CERTIFICATES = (
    UtilisationCertificate,
    BranchingCertificate,
    SequencesCertificate,
    KnapsackCertificate,
    NodeUseCertificate,
    ShortestCertificate,
    ChainCertificate,
    EnumerationCertificate,
    UnservedCertificate,
    ConflictCertificate,
    OverloadCertificate,
    MemoryCertificate,
)

EntanglementCertificate = (
    UtilisationCertificate
    | BranchingCertificate
    | SequencesCertificate
    | KnapsackCertificate
    | NodeUseCertificate
    | ShortestCertificate
    | ChainCertificate
    | EnumerationCertificate
    | UnservedCertificate
    | ConflictCertificate
    | OverloadCertificate
)
