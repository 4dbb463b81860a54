"""Runners-up to a training plan, and the simplest plan that is nearly as fast.

Configurations are grouped into kinds by TP, PP, EP and the use of FSDP. Branch and bound ranks the
kinds by estimated time, and the best get a brief search of their own. For the simplest plan,
configurations are simulated in the order of their number of parallelisms until one is fast enough.
The searches raise `StoppedError` when their run is over.
"""

import heapq
import math
from dataclasses import replace
from functools import partial
from itertools import groupby
from typing import NamedTuple, Self

import numpy as np

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.costs.degrees import Degrees, Kind
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.effort import STEPS_PER_SECOND
from planner.models.heterogeneous_training.reporting.hints import idle_gpus
from planner.models.heterogeneous_training.search_space.pipeline import Candidate
from planner.models.heterogeneous_training.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.search.layouts.method import (
    collecting_search,
    search_within,
)
from planner.solvers.heterogeneous_training.search.layouts.narrowing import narrowed
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch, by_time

RUNNERS_UP = 3
RUNNER_UP_MARGIN = 0.25
"""Share by which a runner-up may be slower than the fastest plan."""
SIMPLICITY_MARGIN = 0.02
"""Share by which the simplest plan may usually be slower; far below the error of a prediction."""
KEPT_MEASURED = "This plan has run, and no untried one is clearly faster (`search.untried_margin`)."

_FIRST_MARGIN = 0.08
"""Most runners-up lie within this margin, for which far fewer configurations need a bound."""
_KIND_GAP = 0.005
"""The gap at which the search within a kind stops."""
_TIME_SHARE = 0.5
"""Of the time that the main search has left; verification needs the rest."""
_KINDS_SEARCHED = 2 * RUNNERS_UP
_STEPS = STEPS_PER_SECOND / 4
"""Effort per cluster of each pass over the configurations."""


class TimedPlan(NamedTuple):
    """A plan that fits, and the seconds of its iteration."""

    time: float
    plan: PipelinePlan


def parallelism_count(view: View, degrees: Degrees) -> int:
    """Return how many of TP, PP, interleaving, CP, EP and FSDP a configuration uses."""
    tensor = max(*degrees.tensors, degrees.expert_tensor)
    sizes = tensor, degrees.stages, degrees.interleave, degrees.context, degrees.expert
    return [*(size > 1 for size in sizes), Kind.of(view.given, degrees).is_fsdp].count(True)


class Complexity(NamedTuple):
    """Orders plans, the simplest first."""

    parallelisms: int
    has_idle_gpus: bool

    @classmethod
    def of(cls, instance: HeterogeneousTraining, plan: PipelinePlan) -> Self:
        """Return the complexity of a plan."""
        has_idle_gpus = bool(idle_gpus(instance, plan))
        parallelisms = parallelism_count(instance.view, Degrees.of(plan))
        return cls(parallelisms, has_idle_gpus)


class Alternatives:
    """The plans that are not much slower than a given one."""

    def __init__(
        self, instance: HeterogeneousTraining, given: TimedPlan, run: Run, *, is_optimal: bool
    ) -> None:
        self.instance, self.view, self.run = instance, instance.view, run.part()
        self.run.budget = replace(self.run.budget, gap=_KIND_GAP)
        self.found = [given]
        """Every plan that was simulated."""
        self._shortlist(_FIRST_MARGIN)
        self.found += map(TimedPlan._make, self._search.measured)
        self._effort = _STEPS * min(self._search.cluster_count, 4)
        self._candidate_cache: dict[Degrees, list[Candidate]] = {}
        self._best_of_kind: dict[Kind, TimedPlan | None] = {}
        if is_optimal:
            self._best_of_kind[Kind.of(self.view.given, Degrees.of(given.plan))] = given

    @property
    def fastest(self) -> TimedPlan:
        """The fastest plan so far."""
        return min(self.found, key=by_time)

    def runners_up(self, *shown: PipelinePlan) -> list[TimedPlan]:
        """Return the best plans of the fastest kinds other than those of `shown`, in order."""
        taken = {Kind.of(self.view.given, Degrees.of(plan)) for plan in shown}
        best: list[TimedPlan] = []
        measured = [Kind.of(self.view.given, Degrees.of(plan)) for _, plan in self._search.measured]
        for kind in dict.fromkeys(x for x in measured if x not in taken):
            taken.add(kind)
            best = self._ranked(best, kind, None)
        for _ in range(_KINDS_SEARCHED):
            cutoff = best[-1].time if len(best) == RUNNERS_UP else math.inf
            leader = self._leader(taken, cutoff)
            may_be_unlisted = cutoff > self._cutoff and self._margin < RUNNER_UP_MARGIN
            if leader is None and may_be_unlisted:
                self._shortlist(RUNNER_UP_MARGIN)
                leader = self._leader(taken, cutoff)
            if leader is None:
                break
            kind = Kind.of(self.view.given, leader.pipeline.degrees)
            taken.add(kind)
            best = self._ranked(best, kind, leader)
        return best

    def simplest(self, margin: float = SIMPLICITY_MARGIN) -> TimedPlan:
        """Return the plan of the least `Complexity` within a share `margin` of the fastest."""
        if margin > self._margin:
            self._shortlist(RUNNER_UP_MARGIN)
        cutoff = self.fastest.time * (1 + margin)
        count_of = partial(parallelism_count, self.view)
        max_count = count_of(Degrees.of(self.fastest.plan))
        close = [x for x, bound in self._bounds.items() if bound < cutoff]
        for count, configs in groupby(sorted(close, key=count_of), count_of):
            if count > max_count or self._simulate_simplest(list(configs), cutoff):
                break
        cutoff = self.fastest.time * (1 + margin)
        close_plans = [each for each in self.found if each.time <= cutoff]
        return min(
            close_plans, key=lambda each: (Complexity.of(self.instance, each.plan), each.time)
        )

    def _shortlist(self, margin: float) -> None:
        """List the configurations that may be within a margin of the given plan."""
        self._margin = margin
        # The search and the evaluator differ in the last digits, but should share a shortlist.
        self._cutoff = float(f"{self.found[0].time * (1 + margin):.9g}")
        may_spread = bool(self.found[0].plan.spread)
        search = collecting_search(
            self.instance, self.run.part(), self._cutoff, may_spread=may_spread
        )
        self._search = search
        self._bounds = dict(search.by_bound(search.shortlist))
        self._kinds = {
            x: Kind.of(self.view.given, x) for x in search.table.degrees(search.shortlist)
        }
        self._ranking_steps = 0

    def _candidates(self, degrees: Degrees) -> list[Candidate]:
        """Return a configuration's candidates that fit into memory, one per stage placement."""
        if degrees not in self._candidate_cache:
            candidates = self._search.candidates(degrees, self._bounds[degrees])
            self._candidate_cache[degrees] = [x for x in candidates if x.fits]
        return self._candidate_cache[degrees]

    def _leader(self, taken: set[Kind], cutoff: float) -> Candidate | None:
        """Return the best candidate below a cutoff outside some kinds, by branch and bound."""
        search, leader = self._search, None
        can_widen = self._margin < RUNNER_UP_MARGIN
        for degrees, bound in self._bounds.items():
            to_beat = min(cutoff, self._cutoff)
            if bound * (1 + _KIND_GAP) >= to_beat or self._kinds[degrees] in taken:
                continue
            may_stop = self._ranking_steps > self._effort and (can_widen or cutoff < math.inf)
            if may_stop and degrees not in self._candidate_cache:
                continue
            begin = search.steps
            candidate = min(self._candidates(degrees), key=by_time, default=None)
            self._ranking_steps += search.steps - begin
            if candidate and candidate.time < to_beat:
                leader, cutoff = candidate, candidate.time
        return leader

    def _ranked(
        self, best: list[TimedPlan], kind: Kind, start: Candidate | None
    ) -> list[TimedPlan]:
        """Return the runners-up with the best plan of a further kind, if that is fast enough."""
        if kind not in self._best_of_kind:
            self._best_of_kind[kind] = self._search_kind(kind, start)
        found = self._best_of_kind[kind]
        if found and found.time <= self.fastest.time * (1 + RUNNER_UP_MARGIN):
            return heapq.nsmallest(RUNNERS_UP, [*best, found], key=by_time)
        return best

    def _search_kind(self, kind: Kind, leader: Candidate | None) -> TimedPlan | None:
        """Return the best plan that a brief search finds within a kind."""
        fields = kind.search_fields(self.view.training, self.view.ranges.shardings)
        instance = narrowed(self.instance, fields)
        search = LayoutSearch(instance, self.run.part(), may_spread=self._search.may_spread)
        search.submit_measured()
        if leader:
            search.improve_and_submit(leader)
        is_of_kind = np.array([x == kind for x in self._kinds.values()], bool)
        search_within(search, self._search, is_of_kind)

        plan = search.solution
        if plan is None or Kind.of(self.view.given, Degrees.of(plan)) != kind:
            return None
        self.found.append(TimedPlan(search.objective, plan))
        return self.found[-1]

    def _simulate_simplest(self, configs: list[Degrees], cutoff: float) -> bool:
        """Simulate candidates, the simplest first; return whether one meets the cutoff."""
        search, end = self._search, self._search.steps + self._effort
        promising = []
        for degrees in configs:
            if search.steps > end:
                break
            promising += [x for x in self._candidates(degrees) if x.time < cutoff * (1 + _KIND_GAP)]
        promising.sort(key=lambda x: (Complexity.of(self.instance, x.plan()), x.time))
        search.objective, end = cutoff, search.steps + 2 * self._effort
        for candidate in promising:
            if search.steps > end:
                break
            search.simulated.clear()
            search.improve_and_submit(candidate)
            best = search.simulated.get(candidate.pipeline.degrees)
            if best and best.time <= cutoff:
                self.found.append(TimedPlan(best.time, best.plan()))
                return True
        return False


def choose_plan(search: LayoutSearch) -> Answer:
    """Return the answer of a finished search, with the plan that `simplest_within` asks for."""
    margin = search.view.search.simplest_within
    if search.solution is None or not margin:
        return search.answer()
    fastest = TimedPlan(search.objective, search.solution)
    run = search.run.part(_TIME_SHARE)
    try:
        time, plan = Alternatives(search.instance, fastest, run, is_optimal=False).simplest(margin)
    except StoppedError:
        search.stopped_by = search.run.stopping() or "time"
        return search.answer()
    return replace(search.answer(), plan=plan, objective=time)


def prefer_measured(search: LayoutSearch, answer: Answer) -> Answer:
    """Return the answer with a plan that ran, if its own is not faster by `untried_margin`."""
    if not isinstance(answer.plan, PipelinePlan) or answer.objective is None:
        return answer
    time, plan = search.view.corrections.preferred((answer.objective, answer.plan), search.measured)
    notes = [KEPT_MEASURED] * (time > answer.objective)
    return replace(answer, plan=plan, objective=time, notes=(*answer.notes, *notes))
