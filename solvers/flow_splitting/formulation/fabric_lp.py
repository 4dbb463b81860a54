"""The LP of splittable flows on a leaf-spine fabric, as sparse arrays for HiGHS.

Sets
    f   flows between leaves, of size D[f] (`problem.amount`); one for each pair of leaves
    k   spines with working links to both leaves of a flow
    e   uplinks and downlinks, of rate c[e]; parallel links count as one

Variables
    share[f, k] >= 0   the fraction of flow f on spine k
    step_time          in units of a reference time R

Objective
    minimise step_time

Constraints
    (1) assignment   sum over k of share[f, k] = 1                                     for each f
    (2) capacity     sum over (f, k) on e of D[f] share[f, k] / (c[e] R) <= step_time  for each e

R keeps the coefficients near one in any units. Without it, solvers return "optimal" values that are
wrong by several per cent.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.solvers.flow_splitting.common.two_tier.load_problem import LoadProblem

if TYPE_CHECKING:
    from scipy.sparse import csr_matrix


@dataclass(frozen=True, eq=False)
class FabricLp:
    """The LP in arrays: minimise the last variable subject to `lower <= matrix x <= upper`."""

    matrix: "csr_matrix"
    lower: FloatArray
    upper: FloatArray
    lower_bound: float
    """Lower limit of the last variable, in units of `reference`."""
    reference: float
    """The reference time R."""
    links: IntArray
    """Which link each capacity row stands for: uplinks [leaf, spine] flat, then downlinks."""


class _Rows(NamedTuple):
    """One family of constraints: the entries of its matrix, and the limits of its rows."""

    row: IntArray
    column: IntArray
    value: FloatArray
    lower: FloatArray
    upper: FloatArray


def build_fabric_lp(
    problem: LoadProblem, reference: float, *, lower_bound: float = 0.0
) -> FabricLp:
    """Assemble the LP. Its columns are the shares, and then the step time.

    Parameters
    ----------
    problem
        Its `source` and `target` are the leaves of each flow, and `up` and `down` the link rates
        by [leaf, spine]. `choices` is two arrays: the flow and the spine of each share.
    reference
        R, a time above zero in the order of magnitude of the optimum.
    lower_bound
        A time that the step takes in any case, such as that of the busiest NIC.
    """
    from scipy.sparse import csr_matrix

    assignment = assignment_rows(problem)
    capacity, links = capacity_rows(problem, reference)

    # Stack the capacity rows below the assignment rows, by joining them field by field.
    capacity = capacity._replace(row=capacity.row + len(assignment.lower))
    rows = _Rows._make(map(np.append, assignment, capacity))
    shape = len(rows.lower), len(assignment.column) + 1
    return FabricLp(
        matrix=csr_matrix((rows.value, (rows.row, rows.column)), shape=shape),
        lower=rows.lower,
        upper=rows.upper,
        lower_bound=lower_bound / reference,
        reference=reference,
        links=links,
    )


def assignment_rows(problem: LoadProblem) -> _Rows:
    """(1) The shares of a flow sum to one."""
    flow, _ = problem.choices
    one = np.ones(len(problem.amount))
    return _Rows(flow, np.arange(len(flow)), np.ones(len(flow)), lower=one, upper=one)


def capacity_rows(problem: LoadProblem, reference: float) -> tuple[_Rows, IntArray]:
    """(2) No link is busy for longer than the step; also return the link of each row."""
    flow, spine = problem.choices
    share_count = len(flow)
    spines = problem.up.shape[1]

    # Number the two links of each share as in `FabricLp.links`. Only these links get a row. `row`
    # and `busy_time` have an entry for the uplink of every share, and then for every downlink.
    up_link = problem.source[flow] * spines + spine
    down_link = problem.up.size + problem.target[flow] * spines + spine
    links, row = np.unique(np.concatenate([up_link, down_link]), return_inverse=True)
    rate = np.concatenate([problem.up.ravel(), problem.down.ravel()])[links]
    busy_time = np.tile(problem.amount[flow], 2) / (rate[row] * reference)

    # A row is: busy time - step time <= 0, in units of `reference`. Each share is in the rows of
    # its two links, and the step time is in every row.
    rows = _Rows(
        row=np.concatenate([row, np.arange(len(links))]),
        column=np.concatenate(
            [np.tile(np.arange(share_count), 2), np.full(len(links), share_count)]
        ),
        value=np.concatenate([busy_time, np.full(len(links), -1.0)]),
        lower=np.full(len(links), -np.inf),
        upper=np.zeros(len(links)),
    )
    return rows, links
