"""Runs a method on the network with and without its slow links, and keeps the best plan.

Every subgraph is first solved roughly. Only those whose bound can still win are solved in full.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.gossip_rates.evaluation.slow_links import slow_sets, subgraph
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import NO_EDGES, RatesPlan
from planner.models.gossip_rates.proofs.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    SubgraphCertificate,
)
from planner.models.gossip_rates.proofs.check import with_bound
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.initial_plan import is_quick
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.exact.by_sdp import solve as solve_sdp
from planner.solvers.gossip_rates.search.large import unfolding

SCREENING_GAP = 0.05
MIN_GAIN = 1.001
"""Factor by which leaving links out must raise the objective."""

Solve = Callable[[GossipRates, Run], Answer]


@dataclass
class _Candidate:
    """A set of dropped edges, with its best answer so far."""

    dropped: IntArray
    answer: Answer = field(default_factory=Answer)

    def score(self, value: float | None) -> float:
        """Return an objective or a bound as it compares with those of other candidates."""
        return (value or 0.0) / (MIN_GAIN if len(self.dropped) else 1)

    @property
    def lower(self) -> float:
        return self.score(self.answer.objective)

    @property
    def upper(self) -> float:
        return self.score(getattr(self.answer.certificate, "value", math.inf))


def best_subgraph(solve: Solve, instance: GossipRates, run: Run) -> Answer:
    """Return the best answer of a method, with a bound for the edges that its plan keeps."""
    sets = slow_sets(instance.view)
    if not sets or prove_infeasible(instance) is not None:
        return solve(instance, run)
    candidates = [_Candidate(dropped) for dropped in (NO_EDGES, *map(np.flatnonzero, sets))]
    search = _Search(instance, run, candidates)
    # Reweighting reaches a rough gap much sooner than an interior-point method.
    screen = solve if is_quick(instance) or unfolding.refuses(instance) else unfolding.solve
    for candidate in candidates:
        if search.best.answer.plan is None or run.stopping() is None:
            search.improve(candidate, screen, SCREENING_GAP, 1 / len(candidates))
    for candidate in sorted(candidates, key=lambda each: -each.lower):
        if search.may_gain(candidate) and run.stopping() is None:
            search.improve(candidate, solve, run.budget.gap, 1.0)
    stops = (
        run.stopping() or each.answer.stopped_by for each in filter(search.may_gain, candidates)
    )
    return replace(search.best.answer, objective=None, stopped_by=next(filter(None, stops), None))


@dataclass
class _Search:
    instance: GossipRates
    run: Run
    candidates: list[_Candidate]

    @property
    def best(self) -> _Candidate:
        return max(self.candidates, key=lambda each: each.lower)

    def may_gain(self, candidate: _Candidate) -> bool:
        return candidate.upper > self.best.lower * (1 + self.run.budget.gap)

    def improve(self, candidate: _Candidate, solve: Solve, gap: float, time_share: float) -> None:
        """Solve a candidate's subgraph to a gap, within a share of the time left."""
        view, part = subgraph(self.instance.view, candidate.dropped), self.run.part(time_share)
        part.budget, part.options = replace(part.budget, gap=gap), self.run.options
        part.listener = lambda progress, found: self._submit(candidate, found, progress.objective)
        answer = solve(self.instance.model_copy(update={"view": view}), part)
        if isinstance(answer.plan, RatesPlan):
            if answer.stopped_by is None:
                candidate.answer = Answer()  # The final plan is rounded, and replaces the iterates.
            self._submit(candidate, answer, newton.objective_of(view, answer.plan.rate))
        candidate.answer = replace(candidate.answer, stopped_by=answer.stopped_by)

    def _submit(self, candidate: _Candidate, answer: Answer | None, value: float | None) -> None:
        if answer is not None and candidate.score(value) >= candidate.lower:
            answer = _on_whole_network(self.instance, candidate.dropped, answer)
            candidate.answer = replace(answer, objective=value)
            if candidate is self.best:
                # Its bound is not passed on, since another subgraph may exceed it.
                self.run.report("slow links", answer=candidate.answer)


def _on_whole_network(instance: GossipRates, dropped: IntArray, answer: Answer) -> Answer:
    """Return an answer for a subgraph, with the dropped edges in its plan and its certificate."""
    if not len(dropped):
        return answer
    plan, proof = answer.plan, answer.certificate
    if isinstance(proof, MessagesCertificate):
        proof = SubgraphCertificate(**dict(proof) | {"kind": "subgraph", "dropped": dropped})
    elif isinstance(proof, EmbeddingCertificate):
        proof = with_bound(instance.view, proof)
    plan = plan and plan.model_copy(update={"dropped": dropped})
    return replace(answer, plan=plan, certificate=proof)


by_newton = partial(best_subgraph, newton.solve)
by_unfolding = partial(best_subgraph, unfolding.solve)
by_sdp = partial(best_subgraph, solve_sdp)
