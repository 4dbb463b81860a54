"""MATCHA: optimal activation probabilities of fixed matchings, by a log-barrier method.

maximise    lambda_2(sum_j p_j L_j)
such that   sum_j p_j <= C_b M,   0 <= p_j <= 1                 (Wang et al. 2019, arXiv 1905.09435)

L_j is the Laplacian of matching j, and C_b the communication budget. The M matchings come from an
edge colouring or from the user. The barrier method maximises a level s <= lambda_2, with damped
Newton steps for each weight of the objective.
"""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import InputError, refuse
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import components, dense_laplacian, edge_gram
from planner.models.gossip_rates.plan import MatchingPlan, RatesPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.baselines.mixing_bound import mixing_certificate
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.limits import scale_to_limits
from planner.solvers.gossip_rates.common.matchings.edge_colouring import colours_of, matching_plan
from planner.solvers.gossip_rates.common.refusals import refuses_clocks, refuses_objective

MAX_EDGES = 2_500
OPTIONS = {
    "share": "Communication budget C_b: the share of matchings active per round (default 0.5).",
    "matchings": "The matchings, as `a,b c,d; e,f` with node names (default: edge colouring).",
}

CENTRING_TOLERANCE = 1e-9
"""Squared Newton decrement at which a point counts as centred."""
MAX_STEPS = 60
RELATIVE_GAP = 1e-8
WEIGHT_GROWTH = 20
"""Factor on the objective's weight between two centrings."""
ARMIJO_FRACTION, MIN_STEP = 0.1, 1e-9


def refuses(instance: GossipRates) -> str | None:
    """Return why MATCHA does not apply to an instance, or `None`."""
    view = instance.view
    if (refusal := refuses_objective(view.objective) or refuses_clocks(view)) is not None:
        return refusal
    if view.edges > MAX_EDGES:
        return (
            f"there are {view.edges:,} edges, more than {MAX_EDGES:,}; `uniform` has no such limit"
        )
    return None


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the rates that the best activation probabilities give, brought to the limits.

    Raises `InputError` (`option-value`) for a budget or matchings that cannot be used.
    """
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    view, share = instance.view, _budget_option(run)
    listed = run.options.get("matchings")
    colour = colours_of(view) if listed is None else _given_matchings(instance, str(listed))
    probability = probabilities(view, colour, share, run)
    plan: RatesPlan | MatchingPlan
    if view.is_matching:
        plan = matching_plan(view, colour, probability / float(probability.sum()))
    else:
        shape = np.where(colour >= 0, probability[colour], 0.0)
        plan = RatesPlan(rate=scale_to_limits(view, shape), dropped=np.flatnonzero(colour < 0))
    shown = ", ".join(f"{p:.4f}" for p in probability[:12]) + (
        ", ..." if len(probability) > 12 else ""
    )
    note = f"{len(probability)} matchings, activated with probability {shown}."
    return Answer(
        plan=plan,
        certificate=mixing_certificate(instance, run),
        stopped_by=run.stopping(),
        notes=(note,),
    )


def probabilities(view: NetworkView, colour: IntArray, share: float, run: Run) -> FloatArray:
    """Return the activation probability of each matching, shape (M,).

    `colour` gives the matching of each edge, -1 for edges that are not used; `share` is C_b.
    """
    barrier = _LogBarrier(view, colour, share)
    point = barrier.start()
    weight = 1 / float(point[-1])
    while run.stopping() is None:
        point = _centre(barrier, point, weight, lambda: run.stopping() is not None)
        if barrier.constraints / weight <= RELATIVE_GAP * float(point[-1]):
            break
        weight *= WEIGHT_GROWTH
    probability = point[:-1]
    # Scale up until the budget is exhausted or a probability reaches 1.
    factor = min(barrier.budget / float(probability.sum()), 1 / float(probability.max()))
    scaled: FloatArray = probability * factor
    return scaled


@dataclass(frozen=True, slots=True)
class _Derivatives:
    """Gradient and Hessian of the barrier at a point."""

    gradient: FloatArray
    hessian: FloatArray


class _LogBarrier:
    """A self-concordant barrier over points (p, s), shape (M + 1,), less `weight` times s."""

    def __init__(self, view: NetworkView, colour: IntArray, share: float) -> None:
        self.nodes, self.count = view.nodes, int(colour.max()) + 1
        self.used = np.flatnonzero(colour >= 0)
        self.ends, self.colour = view.ends[self.used], colour[self.used]
        self.budget = share * self.count
        self.constraints = view.nodes + 2 * self.count
        if components(view.nodes, self.ends).max() > 0:
            raise refuse(
                "option-value",
                "option `matchings`: together they leave the network disconnected",
                "Give matchings that cover a connected network.",
                path="matchings",
            )

    def start(self) -> FloatArray:
        probability = np.full(self.count, 0.5 * min(1.0, self.budget / self.count))
        connectivity = float(np.linalg.eigvalsh(self._laplacian(probability))[1])
        return np.append(probability, connectivity / 2)

    def value(self, point: FloatArray, weight: float) -> float:
        probability, level = point[:-1], float(point[-1])
        slack = self.budget - float(probability.sum())
        if (point <= 0).any() or (probability >= 1).any() or slack <= 0:
            return np.inf
        try:
            factor = np.linalg.cholesky(self._shifted(probability, level))
        except np.linalg.LinAlgError:
            return np.inf
        log_det = 2 * float(np.log(factor.diagonal()).sum()) - np.log(level)
        log_slacks = float(np.log(probability).sum() + np.log1p(-probability).sum() + np.log(slack))
        return float(-weight * level - log_det - log_slacks)

    def derivatives(self, point: FloatArray, weight: float) -> _Derivatives:
        probability, level, count = point[:-1], float(point[-1]), self.count
        full = np.linalg.inv(self._shifted(probability, level))
        inverse = (full + full.T) / 2 - 1 / (level * self.nodes)
        gram = edge_gram(inverse, self.ends)
        rows = inverse[self.ends[:, 0]] - inverse[self.ends[:, 1]]
        inverse_slack = 1 / (self.budget - float(probability.sum()))
        low, high = 1 / probability, 1 / (1 - probability)
        gradient, hessian = np.empty(count + 1), np.empty((count + 1, count + 1))
        gradient[:count] = -self._sum(gram.diagonal()) - low + high + inverse_slack
        gradient[count] = np.trace(inverse) - weight
        table = np.array([self._sum(row) for row in self._sum_rows(gram * gram)])
        hessian[:count, :count] = table + inverse_slack * inverse_slack
        hessian[range(count), range(count)] += low**2 + high**2
        hessian[:count, count] = hessian[count, :count] = -self._sum((rows * rows).sum(axis=1))
        hessian[count, count] = float((inverse * inverse).sum())
        return _Derivatives(gradient, hessian)

    def _sum(self, values: FloatArray) -> FloatArray:
        """Add up what belongs to the edges of each matching, shape (M,)."""
        sums: FloatArray = np.bincount(self.colour, values, self.count).astype(np.float64)
        return sums

    def _sum_rows(self, table: FloatArray) -> FloatArray:
        sums = np.zeros((self.count, table.shape[1]))
        np.add.at(sums, self.colour, table)
        return sums

    def _laplacian(self, probability: FloatArray) -> FloatArray:
        return dense_laplacian(self.nodes, self.ends, probability[self.colour])

    def _shifted(self, probability: FloatArray, level: float) -> FloatArray:
        # The constant vector gets the eigenvalue s instead of -s.
        matrix = self._laplacian(probability)
        matrix[np.diag_indices_from(matrix)] -= level
        return matrix + 2 * level / self.nodes


def _budget_option(run: Run) -> float:
    given = run.options.get("share", 0.5)
    try:
        share = 0.0 if isinstance(given, bool) else float(given)
    except (TypeError, ValueError):
        share = 0.0
    if not 0 < share <= 1:
        raise refuse(
            "option-value",
            f"option `share` of `matcha`: `{given}` is not usable here",
            "Write a share above 0, and 1 at most.",
            path="share",
        )
    return share


def _given_matchings(instance: GossipRates, text: str) -> IntArray:
    """Return the number of the matching of each edge, -1 for edges in none, shape (m,).

    Spaces separate edges, and semicolons matchings. Raises `InputError` (`option-value`) for an
    unusable or repeated edge, and for adjacent edges within a matching.
    """
    view, names = instance.view, instance.topology.names()
    edge_of = {(a, b): index for index, (a, b) in enumerate(view.ends.tolist())}
    colour = np.full(view.edges, -1, dtype=np.int64)
    groups = [words for group in text.split(";") if (words := group.split())]
    if not groups:
        raise _matchings_error("there are none")
    for number, words in enumerate(groups):
        covered: set[int] = set()
        for word in words:
            first, _, second = word.partition(",")
            a, b = names.find(first), names.find(second)
            pair = (-1, -1) if a is None or b is None else (min(a, b), max(a, b))
            edge = edge_of.get(pair)
            if edge is None or not view.usable[edge]:
                raise _matchings_error(f"`{word}` is not a usable edge")
            if colour[edge] >= 0:
                raise _matchings_error(f"`{word}` is listed twice")
            if covered & set(pair):
                raise _matchings_error(f"`{word}` shares a node with another edge of its matching")
            covered |= set(pair)
            colour[edge] = number
    return colour


def _matchings_error(message: str) -> InputError:
    return refuse(
        "option-value",
        f"option `matchings` of `matcha`: {message}",
        "Write pairs of node names: spaces between edges, semicolons between matchings.",
        path="matchings",
    )


def _centre(
    barrier: _LogBarrier, point: FloatArray, weight: float, stop: Callable[[], bool]
) -> FloatArray:
    """Return the minimiser for one weight, as exactly as floating point lets it be found.

    Steps are scaled by the point itself, whose entries are positive and of very different size.
    """
    value = barrier.value(point, weight)
    for _ in range(MAX_STEPS):
        if stop():
            break
        derivatives = barrier.derivatives(point, weight)
        scaled = derivatives.hessian * point[:, None] * point
        direction = -_solve_newton_system(scaled, derivatives.gradient * point)
        decrement = -float((derivatives.gradient * point) @ direction)
        if decrement < CENTRING_TOLERANCE:
            break
        accepted = _backtrack(barrier, point, direction, weight, value, decrement)
        if accepted is None:
            break
        point, value = accepted
    return point


def _backtrack(
    barrier: _LogBarrier,
    point: FloatArray,
    direction: FloatArray,
    weight: float,
    value: float,
    decrement: float,
) -> tuple[FloatArray, float] | None:
    """Halve the step until the Armijo condition holds, up to the rounding error of the value."""
    step, noise = 1.0, 1e-12 * abs(value)
    while step > MIN_STEP:
        trial = point * (1 + step * direction)
        trial_value = barrier.value(trial, weight)
        if trial_value <= value - ARMIJO_FRACTION * step * decrement + noise:
            return trial, trial_value
        step /= 2
    return None


def _solve_newton_system(matrix: FloatArray, right: FloatArray) -> FloatArray:
    from scipy.linalg import LinAlgError, cho_factor, cho_solve

    try:
        result: FloatArray = cho_solve(cho_factor(matrix), right)
    except LinAlgError:
        ridge = 1e-14 * float(np.trace(matrix))
        solution = np.linalg.lstsq(matrix + ridge * np.eye(len(matrix)), right, rcond=None)[0]
        result = np.asarray(solution, dtype=np.float64)
    return result
