"""The min-max-load flow LP of a two-tier fabric, as sparse arrays for HiGHS.

x(pair, spine) is the share of a leaf pair's demand that takes a spine:

    minimise    t
    subject to  sum over spines of x(pair, spine) = 1                           (each pair)
                sum over pairs of demand * x / (rate * reference time) <= t     (each link)

The scaling keeps coefficients near one in any units. Without it, solvers return "optimal" values
that are wrong by several per cent.
"""

import functools
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.by_pair.items import SpineAmounts, path_widths

if TYPE_CHECKING:
    from scipy.sparse import csr_matrix

VERTEX_COLUMNS = 45_000
"""Up to this many variables the interior point is moved to a vertex, which splits few pairs."""
SIMPLEX_COLUMNS = 1_500
"""Up to this many variables the simplex method is faster from the start."""
_OPTIONS = {"primal_feasibility_tolerance": 1e-9, "dual_feasibility_tolerance": 1e-9}
_MIN_SHARE = 1e-9
"""Shares of a pair below this are rounding error of the solver."""


@dataclass(frozen=True, eq=False)
class LoadSolution:
    """A solution of the flow LP."""

    value: float
    """Highest load over rate; or, with links in use already, how far `reference` is exceeded."""
    amounts: SpineAmounts
    """Amounts per pair and spine; each pair's amounts sum to what it sends."""
    up_length: FloatArray
    """Non-negative dual length[leaf, spine] of the uplinks; rate * length sums to about one."""
    down_length: FloatArray
    backends: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, eq=False)
class LoadProblem:
    """The demands of leaf pairs and the link rates; leaves and spines may stand for classes."""

    source: IntArray
    """Leaf[pair] the traffic comes from."""
    target: IntArray
    """Leaf[pair] the traffic goes to."""
    amount: FloatArray
    """Amount[pair], above zero."""
    up: FloatArray
    """Rate[leaf, spine] upwards; 0 where there is no link."""
    down: FloatArray
    """Rate[leaf, spine] downwards."""

    @functools.cached_property
    def choices(self) -> tuple[IntArray, IntArray]:
        """Which spines each pair can use: (pair, spine) of every variable, by pair."""
        width = np.minimum(self.up[self.source], self.down[self.target])
        pair, spine = np.nonzero(width)
        return pair, spine

    @functools.cached_property
    def columns(self) -> int:
        """How many choices there are, without listing them."""
        is_up = (self.up > 0).astype(np.float64), (self.down > 0).astype(np.float64)
        return int(path_widths(self.source, self.target, *is_up).sum())

    def degree(self) -> float:
        """Return the degree bound: the largest demand over capacity of a leaf or a leaf pair."""
        leaves = len(self.up)
        times = [
            sum_by(end, self.amount, leaves) / np.maximum(rate.sum(axis=1), _TINY)
            for end, rate in ((self.source, self.up), (self.target, self.down))
        ]
        width = path_widths(self.source, self.target, self.up, self.down)
        times.append(self.amount / np.maximum(width, _TINY))
        return float(max(time.max(initial=0.0) for time in times))


_TINY = np.finfo(float).tiny


@dataclass(frozen=True, eq=False)
class LoadProgram:
    """The LP in arrays: minimise the last variable subject to `lower <= matrix x <= upper`."""

    matrix: "csr_matrix"
    lower: FloatArray
    upper: FloatArray
    lower_bound: float
    """Lower limit of the last variable, in units of `reference`."""
    reference: float
    """The time that scales the loads."""
    links: IntArray
    """Which link each capacity row stands for: uplinks [leaf, spine] flat, then downlinks."""


def build_load_lp(
    problem: LoadProblem,
    reference: float,
    *,
    lower_bound: float = 0.0,
    used: tuple[FloatArray, FloatArray] | None = None,
) -> LoadProgram:
    """Assemble the LP.

    Parameters
    ----------
    reference
        A time above zero in the order of magnitude of the optimum.
    lower_bound
        Times below this are as good as this one (the NIC bound, say).
    used
        Amounts already on the uplinks and downlinks. With them, the last variable is how far
        `reference` is exceeded (0: the rest fits); without, it is the highest load over rate.
    """
    from scipy.sparse import csr_matrix

    pair, spine = problem.choices
    count, spines = len(pair), problem.up.shape[1]
    rate = np.concatenate([problem.up.ravel(), problem.down.ravel()])
    up_link = problem.source[pair] * spines + spine
    down_link = problem.up.size + problem.target[pair] * spines + spine
    links, row = np.unique(np.concatenate([up_link, down_link]), return_inverse=True)
    share = np.tile(problem.amount[pair], 2) / (rate[links][row] * reference)
    pairs = len(problem.amount)
    rows = np.concatenate([pair, pairs + row, pairs + np.arange(len(links))])
    columns = np.concatenate([np.tile(np.arange(count), 3), np.full(len(links), count)])
    values = np.concatenate([np.ones(count), share, np.full(len(links), -1.0)])
    capacity = np.zeros(len(links))
    if used is not None:
        taken = np.concatenate([used[0].ravel(), used[1].ravel()])[links]
        capacity = np.maximum(1.0 - taken / (rate[links] * reference), 0.0)
    return LoadProgram(
        matrix=csr_matrix((values, (rows, columns)), shape=(pairs + len(links), count + 1)),
        lower=np.concatenate([np.ones(pairs), np.full(len(links), -np.inf)]),
        upper=np.concatenate([np.ones(pairs), capacity]),
        lower_bound=lower_bound / reference,
        reference=reference,
        links=links,
    )


def solve_load_lp(
    problem: LoadProblem,
    run: Run,
    *,
    lower_bound: float = 0.0,
    vertex: bool = True,
    used: tuple[FloatArray, FloatArray] | None = None,
    reference: float | None = None,
) -> LoadSolution | None:
    """Solve the LP, returning the amounts per pair and spine and the dual link lengths.

    `lower_bound`, `used` and `reference` as in `build_load_lp`; the degree bound is the reference
    if none is given. With `vertex`, an LP that is not too large is solved to a vertex. Every pair
    needs a spine with both links up. Returns `None` if the run had to stop before there was any
    solution.
    """
    from planner.solvers.engines.highs import solve_lp

    program = build_load_lp(
        problem, reference or problem.degree(), lower_bound=lower_bound, used=used
    )
    columns = program.matrix.shape[1]
    cost = np.zeros(columns)
    cost[-1] = 1.0
    low = np.zeros(columns)
    low[-1] = program.lower_bound
    outcome = solve_lp(
        cost,
        program.matrix,
        program.lower,
        program.upper,
        low,
        np.full(columns, np.inf),
        run=run,
        method="simplex" if columns <= SIMPLEX_COLUMNS else "ipm",
        crossover=vertex and columns <= VERTEX_COLUMNS,
        options=_OPTIONS,
    )
    if outcome.values is None:
        return None
    amounts = _amounts(problem, outcome.values[:-1])
    value = float(outcome.values[-1]) if used is not None else highest_load(problem, amounts)
    return LoadSolution(
        value, amounts, *_link_lengths(problem, program, outcome.duals), outcome.backends
    )


def highest_load(problem: LoadProblem, amounts: SpineAmounts) -> float:
    """Return the highest load over rate of amounts between leaves of the problem."""
    spines = problem.up.shape[1]
    times = [
        sum_by(leaf * spines + amounts.spine, amounts.size, rate.size)
        / np.where(rate.ravel() > 0, rate.ravel(), 1.0)
        for leaf, rate in ((amounts.source, problem.up), (amounts.target, problem.down))
    ]
    return float(max(time.max(initial=0.0) for time in times))


def _amounts(problem: LoadProblem, shares: FloatArray) -> SpineAmounts:
    """Convert shares to amounts, dropping negligible ones and renormalising each pair."""
    pair, spine = problem.choices
    shares = np.where(shares > _MIN_SHARE, shares, 0.0)
    # A pair of a few bytes beside gigabytes is below the solver's tolerance, and may get no share.
    omitted = np.flatnonzero(sum_by(pair, shares, len(problem.amount)) == 0)
    shares[np.searchsorted(pair, omitted)] = 1.0
    total = sum_by(pair, shares, len(problem.amount))
    used = np.flatnonzero(shares)
    pair, spine = pair[used], spine[used]
    size = shares[used] / total[pair] * problem.amount[pair]
    return SpineAmounts(problem.source[pair], problem.target[pair], spine, size)


def _link_lengths(
    problem: LoadProblem, program: LoadProgram, duals: FloatArray | None
) -> tuple[FloatArray, FloatArray]:
    """Return length[leaf, spine] of uplinks and downlinks from the duals of the capacity rows."""
    rate = np.concatenate([problem.up.ravel(), problem.down.ravel()])
    length = np.zeros(len(rate))
    if duals is not None:
        weight = np.maximum(-duals[len(problem.amount) :], 0.0)
        length[program.links] = weight / rate[program.links]
    up, down = np.split(length, 2)
    return up.reshape(problem.up.shape), down.reshape(problem.down.shape)
