"""Stage assignment as an integer programme, one per setting: the formulation to read.

A binary chooses the GPUs and layers of each stage, and a flow of one joins them. The objective is
the round trip, plus m - 1 periods, plus the synchronisation that outlasts the pipeline. It is close
to the time of 1F1B and no bound on it, so the plan is timed exactly and the solver's word dropped.
"""

import contextlib
from collections import defaultdict
from dataclasses import replace
from itertools import combinations
from typing import Any

import numpy as np
import pulp

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.heterogeneous_training.chains.chain import Chain, label
from planner.solvers.heterogeneous_training.layouts.method import run_phases
from planner.solvers.heterogeneous_training.layouts.programme import ByProgramme
from planner.solvers.heterogeneous_training.search import PROOF_STEPS, Search

Variables = list[list[Any]]


def _path(problem: Any, chain: Chain) -> tuple[Variables, Variables]:
    """Add a binary per candidate and boundary; what ends at a label goes on there."""
    picks = [
        [problem.add_variable(f"pick_{i}_{k}", cat="Binary") for k in range(len(x.work))]
        for i, x in enumerate(chain.stages)
    ]
    joins = [
        [problem.add_variable(f"join_{i}_{k}", cat="Binary") for k in range(len(x.busy))]
        for i, x in enumerate(chain.crossings[:-1])
    ]
    problem += pulp.lpSum(picks[0]) == 1
    for i, crossing in enumerate(chain.crossings[:-1]):
        one, other = chain.stages[i : i + 2]
        for labels, chosen, ends in (
            (label(one.state, one.end), picks[i], crossing.source),
            (label(other.state, other.start), picks[i + 1], crossing.target),
        ):
            balance = defaultdict(list)
            for at, term in zip([*labels, *ends], [*chosen, *(-x for x in joins[i])], strict=True):
                balance[at].append(term)
            for terms in balance.values():
                problem += pulp.lpSum(terms) == 0
        problem += pulp.lpDot(one.extra.tolist(), picks[i]) >= pulp.lpDot(
            other.extra.tolist(), picks[i + 1]
        )
    return picks, joins


def _objective(problem: Any, chain: Chain, picks: Variables, joins: Variables) -> float:
    """Add the period and the tail, in units of the longest stage; return that unit in seconds."""
    unit, chunks = max(x.work.max() for x in chain.stages) or 1.0, chain.setting.interleave

    def chosen(figures: list[FloatArray], variables: Variables) -> list[Any]:
        return [
            pulp.lpDot((x / unit).tolist(), y) for x, y in zip(figures, variables, strict=False)
        ]

    work = chosen([x.work for x in chain.stages], picks)
    back = chosen([x.lead - x.lead_forward for x in chain.stages], picks)
    sync = chosen([x.sync + x.update for x in chain.stages], picks)
    way = chosen([x.busy + x.delay for x in chain.crossings], joins)
    period, tail = problem.add_variable("period", 0), problem.add_variable("tail", 0)
    for seconds in work + chosen([x.busy * chunks for x in chain.crossings], joins):
        problem += period >= seconds
    for i, j in combinations(range(len(work)), 2) if chunks == 1 else ():
        problem += (j - i + 1) * period >= pulp.lpSum(work[i : j + 1]) + 2 * pulp.lpSum(way[i:j])
    for i, seconds in enumerate(sync):
        problem += tail >= seconds - pulp.lpSum(back[:i] + way[:i])
    problem += (
        pulp.lpSum(work) / chunks
        + 2 * pulp.lpSum(way)
        + (chain.tables.batches - 1 / chunks) * period
        + tail
    )
    return float(unit)


class Programme:
    """The programme of one chain; its objective is in units of `unit` seconds."""

    def __init__(self, chain: Chain) -> None:
        self.problem = pulp.LpProblem("stages", pulp.LpMinimize)
        self.picks, self.joins = _path(self.problem, chain)
        self.unit = _objective(self.problem, chain, self.picks, self.joins)

    def trail(self) -> IntArray:
        """Return the solution that stands in the variables, as a trail of one plan."""
        taken = [np.argmax([x.value() for x in row]) for row in self.picks + self.joins]
        return np.array([*taken, 0]).reshape(2, -1, 1)


class _ByProgramme(Search):
    version: str | None = None

    def improve(self, chain: Chain) -> None:
        programme = Programme(chain)
        outcome = solve_pulp(programme.problem, run=self.run.part())
        self.version = outcome.version
        if outcome.has_solution:
            trail = programme.trail()
            self.offer(
                float(chain.paths.times(chain.ending(trail), lambda: None)[0]), chain.plan(trail, 0)
            )


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best of the programmes' plans, with the bound that the chains give."""
    if instance.view.has_layouts:
        layouts = ByProgramme(instance, run)
        answer, version = run_phases(layouts), layouts.version
    else:
        search = _ByProgramme(instance, run)
        with contextlib.suppress(StoppedError):
            search.start()
            search.find([None])
            if search.plan is None:
                search.prove(PROOF_STEPS)
        answer, version = search.certified(), search.version
    return replace(answer, backends={"highs": version} if version else {})
