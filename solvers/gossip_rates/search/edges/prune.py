"""Multi-start add/drop local search for the subgraph with the lowest communication cost.

The cost of accelerated gossip grows with the largest effective resistance of any edge, even a
nearly unused one, so removing edges can lower it. Each candidate subgraph is scored by optimising
its rates with the interior-point method. The lower bound, from Foster's theorem, is valid for all
subgraphs.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.evaluation.slow_links import subgraph
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import components, pseudo_inverse
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate
from planner.models.gossip_rates.proofs.check import with_bound
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Budget, Run
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.exact.programs import rates_model

MAX_EDGES = 400
RANDOM_TREES = 4
MIN_IMPROVEMENT = 1e-7
"""Relative improvement below which a change is rounding."""
BOUND_TIME_SHARE = 0.3
"""Share of the remaining time that the lower bound may take."""
COMPARISON_GAP = 1e-4
"""Relative gap at which two sets of edges are compared."""

Mask = np.ndarray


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
    theta: FloatArray
    """Multipliers of the resistance constraints, shape (m,)."""


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the best set of edges found, its rates, and the bound for every set."""
    view = instance.view
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    certificate, mixing_rate = _lower_bound(view, run)
    best = _optimise_support(view, view.usable.copy(), run)
    _report(run, view, best, certificate)
    for kept in _starts(view, best, mixing_rate, run):
        if run.stopping() is not None or _is_proved(best, certificate, run):
            break
        candidate = _descend(
            view, _optimise_support(view, kept, run, COMPARISON_GAP), run, certificate
        )
        if candidate.messages < best.messages * (1 - MIN_IMPROVEMENT):
            best = min(
                candidate,
                _optimise_support(view, candidate.kept, run),
                key=lambda support: support.messages,
            )
            _report(run, view, best, certificate)
    return replace(_answer(view, best, certificate), stopped_by=run.stopping())


def _sub_run(run: Run, share: float, gap: float) -> Run:
    """Return a part of the run that stops at its own gap."""
    part = run.part(share)
    part.budget = replace(part.budget, gap=gap)
    return part


def _lower_bound(view: NetworkView, run: Run) -> tuple[EmbeddingCertificate | None, FloatArray]:
    """Return the bound for every set of edges, and the rates that mix fastest."""
    mixing = replace(view, objective="fastest_mixing")
    model = rates_model(mixing)
    assert model is not None
    solution = newton.optimise(
        mixing, model, _sub_run(run, BOUND_TIME_SHARE, Budget().gap), quiet=True
    )
    if not isinstance(solution.proof, EmbeddingCertificate):
        return None, solution.rate
    return with_bound(view, solution.proof), solution.rate


def _optimise_support(view: NetworkView, kept: Mask, run: Run, gap: float = 1e-6) -> Support:
    """Return the best rates on a connected set of edges."""
    support = subgraph(view, ~kept)
    model = rates_model(support)
    assert model is not None
    assert model.resistance is not None
    solution = newton.optimise(
        support, model, _sub_run(run, 1.0, gap), quiet=True, prove=gap < COMPARISON_GAP
    )
    theta = np.zeros(view.edges)
    theta[model.used] = model.resistance.dual
    return Support(kept, solution.rate, solution.objective, theta)


def _starts(view: NetworkView, best: Support, mixing: FloatArray, run: Run) -> Iterator[Mask]:
    """Yield all edges, the support of fastest mixing, breadth-first trees and random trees."""
    yield best.kept
    yield (mixing > 1e-6 * mixing.max()) & view.usable
    for centre in _centres(view):
        yield _spanning_tree(view, centre)
    rng = run.rng("prune")
    for _ in range(RANDOM_TREES):
        yield _spanning_tree(view, None, rng.random(view.edges) * (1e-3 + best.rate))


def _centres(view: NetworkView) -> list[int]:
    degree = np.bincount(view.ends[view.usable].ravel(), minlength=view.nodes)
    return [int(node) for node in np.argsort(-degree, kind="stable")[:2]]


def _spanning_tree(view: NetworkView, centre: int | None, weight: FloatArray | None = None) -> Mask:
    """Return a spanning tree: breadth first from a centre, or heaviest edges first."""
    from scipy.sparse import csgraph, csr_array

    used = np.flatnonzero(view.usable)
    i, j = view.ends[used].T
    length = np.ones(len(used)) if weight is None else 2 - weight[used]
    graph = csr_array((length, (i, j)), shape=(view.nodes, view.nodes))
    if centre is None:
        tree = csgraph.minimum_spanning_tree(graph)
    else:
        tree = csgraph.breadth_first_tree(graph, centre, directed=False)
    pairs = {
        tuple(sorted(pair)) for pair in zip(*(x.tolist() for x in tree.nonzero()), strict=True)
    }
    kept = np.zeros(view.edges, dtype=bool)
    kept[used] = [pair in pairs for pair in zip(i.tolist(), j.tolist(), strict=True)]
    return kept


def _descend(
    view: NetworkView, start: Support, run: Run, certificate: EmbeddingCertificate | None
) -> Support:
    """Drop, then add edges while that helps; the most promising changes are tried first."""
    current, moved = start, True
    while moved and not _is_proved(current, certificate, run):
        moved = False
        for order in (_to_drop(view, current), _to_add(view, current)):
            for edge in order:
                if run.stopping() is not None:
                    return current
                kept = current.kept.copy()
                kept[edge] = not kept[edge]
                if components(view.nodes, view.ends[kept]).max() > 0:
                    continue
                candidate = _optimise_support(view, kept, run, COMPARISON_GAP)
                if candidate.messages < current.messages * (1 - COMPARISON_GAP):
                    current, moved = candidate, True
    return current


def _to_drop(view: NetworkView, current: Support) -> list[int]:
    """Return the kept edges, by decreasing excess of their multiplier over their cost."""
    used = np.flatnonzero(current.kept)
    score = current.theta[used] / current.theta.sum() - current.rate[used] * view.cost[used]
    result: list[int] = used[np.argsort(-score, kind="stable")].tolist()
    return result


def _to_add(view: NetworkView, current: Support) -> list[int]:
    """Return the dropped edges, by decreasing effective resistance per unit of cost."""
    out = np.flatnonzero(view.usable & ~current.kept)
    inverse = pseudo_inverse(view.nodes, view.ends, np.where(current.kept, current.rate, 0.0))
    i, j = view.ends[out].T
    resistance = (inverse[i, i] + inverse[j, j] - 2 * inverse[i, j]) / view.cost[out]
    result: list[int] = out[np.argsort(-resistance, kind="stable")].tolist()
    return result


def _is_proved(candidate: Support, certificate: EmbeddingCertificate | None, run: Run) -> bool:
    return certificate is not None and candidate.messages <= certificate.value * (
        1 + run.budget.gap
    )


def _answer(
    view: NetworkView, candidate: Support, certificate: EmbeddingCertificate | None
) -> Answer:
    """Return the plan; edges that are forbidden anyway are not called dropped."""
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
