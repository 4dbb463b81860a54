"""Multi-start add/drop local search for the subgraph with the lowest communication cost.

The objective `fewest_messages` is the total cost of the rates times sqrt(R / lambda_2), where R is
the largest effective resistance of any edge and lambda_2 the algebraic connectivity. Even a nearly
unused edge counts in R, so removing edges can lower the objective.

A support is a connected subset of the edges. Each one is scored by optimising its rates with the
interior-point method. From several starting supports, the search drops and adds single edges while
that helps.

The lower bound is valid for all supports. It combines Foster's theorem, which bounds R from below,
with a dual solution of maximising lambda_2 (an embedding of the nodes), which bounds that from
above.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.evaluation.slow_links import subgraph
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import components, edge_forms, pseudo_inverse
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate
from planner.models.gossip_rates.proofs.check import with_bound
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Budget, Run
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.search.exact import iterates
from planner.solvers.gossip_rates.search.exact.programs import rates_model

MAX_EDGES = 400
"""Size limit, since every move is evaluated by a full optimisation of the rates."""
RANDOM_TREES = 4
"""Number of random spanning trees among the starts."""
MIN_IMPROVEMENT = 1e-7
"""Relative improvement below which a change is rounding."""
BOUND_TIME_SHARE = 0.3
"""Share of the remaining time that the lower bound may take."""
COMPARISON_GAP = 1e-4
"""Relative gap to which the rates are optimised when two supports are compared."""

Mask = np.ndarray
"""A boolean for each of the m edges. The mask `view.usable` has those that the instance allows."""


def refuses(instance: GossipRates) -> str | None:
    """Return why pruning does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective == "gradient_rate":
        return "`auto` drops slow links; dropping others raises this objective, not training speed"
    if view.objective != "fewest_messages":
        return f"dropping edges does not help `{view.objective}`"
    if view.edges > MAX_EDGES:
        return f"there are {view.edges:,} edges, more than {MAX_EDGES:,}"
    return None


@dataclass(frozen=True, slots=True)
class Support:
    """A set of edges with its best rates."""

    kept: Mask
    rate: FloatArray
    messages: float
    """The objective at these rates."""
    theta: FloatArray
    """The Lagrange multiplier of each edge's constraint `resistance <= R`; 0 for dropped edges."""


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the best support found, its rates, and a bound that holds for every support."""
    view = instance.view
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible

    certificate, mixing_rate = _lower_bound(view, run)
    best = _optimise_support(view, view.usable.copy(), run)
    _report(run, view, best, certificate)

    for kept in _starts(view, best, mixing_rate, run):
        if run.stopping() is not None or _is_proved(best, certificate, run):
            break
        start = _optimise_support(view, kept, run, COMPARISON_GAP)
        candidate = _descend(view, start, run, certificate)

        if candidate.messages < best.messages * (1 - MIN_IMPROVEMENT):
            # The precise rates can be worse than the rough ones if the time runs out.
            precise = _optimise_support(view, candidate.kept, run)
            best = min(candidate, precise, key=lambda support: support.messages)
            _report(run, view, best, certificate)
    return replace(_answer(view, best, certificate), stopped_by=run.stopping())


def _sub_run(run: Run, share: float, gap: float) -> Run:
    """Return a run with a `share` of the remaining time, and its own target gap."""
    sub_run = run.part(share)
    sub_run.budget = replace(sub_run.budget, gap=gap)
    return sub_run


def _lower_bound(view: NetworkView, run: Run) -> tuple[EmbeddingCertificate | None, FloatArray]:
    """Return the certificate of the lower bound, if any, and the rates that maximise lambda_2."""
    mixing = replace(view, objective="fastest_mixing")  # This objective is lambda_2.
    model = rates_model(mixing)
    assert model is not None

    bound_run = _sub_run(run, BOUND_TIME_SHARE, Budget().gap)
    solution = iterates.optimise(mixing, model, bound_run, quiet=True)
    if not isinstance(solution.proof, EmbeddingCertificate):
        return None, solution.rate

    # The embedding was found for lambda_2; `with_bound` computes its bound on the messages.
    return with_bound(view, solution.proof), solution.rate


def _optimise_support(view: NetworkView, kept: Mask, run: Run, gap: float = 1e-6) -> Support:
    """Return the best rates on a connected set of edges, to within the relative `gap`."""
    restricted = subgraph(view, dropped=~kept)  # The edges keep their numbers.
    model = rates_model(restricted)
    assert model is not None
    assert model.resistance is not None

    # A rough solve for a comparison builds no certificate, and stops by its own duality gap.
    is_precise = gap < COMPARISON_GAP
    solve_run = _sub_run(run, 1.0, gap)
    solution = iterates.optimise(restricted, model, solve_run, quiet=True, prove=is_precise)

    # The program has a resistance constraint for each of the edges in `model.used`.
    theta = np.zeros(view.edges)
    theta[model.used] = model.resistance.dual
    return Support(kept, solution.rate, solution.objective, theta)


def _starts(
    view: NetworkView, all_edges: Support, mixing_rate: FloatArray, run: Run
) -> Iterator[Mask]:
    """Yield the starting supports: two from given solutions, and then spanning trees."""
    yield all_edges.kept

    # The edges with more than a negligible rate when lambda_2 is maximised.
    yield (mixing_rate > 1e-6 * mixing_rate.max()) & view.usable

    for centre in _centres(view):
        yield _spanning_tree(view, centre)

    # The random trees prefer edges that have a high rate in the whole network. The constant gives
    # the other edges a chance too.
    rng = run.rng("prune")
    for _ in range(RANDOM_TREES):
        yield _spanning_tree(view, None, rng.random(view.edges) * (1e-3 + all_edges.rate))


def _centres(view: NetworkView) -> list[int]:
    """Return the two nodes of highest degree."""
    degree = np.bincount(view.ends[view.usable].ravel(), minlength=view.nodes)
    return [int(node) for node in np.argsort(-degree, kind="stable")[:2]]


def _spanning_tree(view: NetworkView, centre: int | None, weight: FloatArray | None = None) -> Mask:
    """Return a breadth-first tree from `centre`, or without one the tree of maximum `weight`."""
    from scipy.sparse import csgraph, csr_array

    used = np.flatnonzero(view.usable)
    i, j = view.ends[used].T
    # The shortest spanning tree under the lengths 2 - weight is the one of maximum weight, since
    # all spanning trees have equally many edges.
    length = np.ones(len(used)) if weight is None else 2 - weight[used]
    graph = csr_array((length, (i, j)), shape=(view.nodes, view.nodes))
    if centre is None:
        tree = csgraph.minimum_spanning_tree(graph)
    else:
        tree = csgraph.breadth_first_tree(graph, centre, directed=False)

    # The view lists the smaller end of each edge first.
    tails, heads = tree.nonzero()
    pairs = {tuple(sorted(pair)) for pair in zip(tails.tolist(), heads.tolist(), strict=True)}
    kept = np.zeros(view.edges, dtype=bool)
    kept[used] = [pair in pairs for pair in zip(i.tolist(), j.tolist(), strict=True)]
    return kept


def _descend(
    view: NetworkView, start: Support, run: Run, certificate: EmbeddingCertificate | None
) -> Support:
    """Return a local optimum. Each pass tries to drop every kept edge, then to add every other."""
    current = start
    has_improved = True
    while has_improved and not _is_proved(current, certificate, run):
        has_improved = False
        for edge in _to_drop(view, current) + _to_add(view, current):
            if run.stopping() is not None:
                return current

            kept = current.kept.copy()
            kept[edge] = not kept[edge]
            is_disconnected = components(view.nodes, view.ends[kept]).max() > 0
            if is_disconnected:
                continue

            candidate = _optimise_support(view, kept, run, COMPARISON_GAP)
            if candidate.messages < current.messages * (1 - COMPARISON_GAP):
                current = candidate
                has_improved = True
    return current


def _to_drop(view: NetworkView, current: Support) -> list[int]:
    """Return the kept edges, the most promising to drop first.

    An edge is promising if its resistance limits the objective, which shows as a large share of the
    multipliers theta, and if little of the budget is spent on it.
    """
    used = np.flatnonzero(current.kept)
    theta_share = current.theta[used] / current.theta.sum()
    spent = current.rate[used] * view.positive_cost[used]
    score = theta_share - spent
    result: list[int] = used[np.argsort(-score, kind="stable")].tolist()
    return result


def _to_add(view: NetworkView, current: Support) -> list[int]:
    """Return the dropped edges, by decreasing effective resistance per unit of cost."""
    dropped = np.flatnonzero(view.usable & ~current.kept)
    kept_rate = np.where(current.kept, current.rate, 0.0)
    inverse = pseudo_inverse(view.nodes, view.ends, kept_rate)  # L^+ of the Laplacian L.
    # `edge_forms` gives (e_i - e_j)^T L^+ (e_i - e_j), the effective resistance of each pair.
    resistance_per_cost = edge_forms(inverse, view.ends[dropped]) / view.positive_cost[dropped]
    result: list[int] = dropped[np.argsort(-resistance_per_cost, kind="stable")].tolist()
    return result


def _is_proved(candidate: Support, certificate: EmbeddingCertificate | None, run: Run) -> bool:
    """Return whether a support is within the target gap of the lower bound."""
    if certificate is None:
        return False
    return candidate.messages <= certificate.value * (1 + run.budget.gap)


def _answer(
    view: NetworkView, candidate: Support, certificate: EmbeddingCertificate | None
) -> Answer:
    """Return a support as an answer; edges that the instance forbids do not count as dropped."""
    dropped: IntArray = np.flatnonzero(view.usable & ~candidate.kept)
    plan = RatesPlan(rate=np.where(candidate.kept, candidate.rate, 0.0), dropped=dropped)
    note = f"{len(dropped)} of {int(view.usable.sum())} edges are left out of the network."
    return Answer(plan=plan, certificate=certificate, notes=(note,))


def _report(
    run: Run, view: NetworkView, candidate: Support, certificate: EmbeddingCertificate | None
) -> None:
    bound = None if certificate is None else certificate.value
    run.report(
        "prune",
        answer=_answer(view, candidate, certificate),
        objective=candidate.messages,
        bound=bound,
    )
