"""Stage assignment as an integer program: a unit flow through the graph of candidate stages.

A binary selects the GPUs and layers of each stage, and another each boundary; flow conservation
joins them into a pipeline. The objective is the 1F1B iteration time of `schedule`. The method `ilp`
solves one program per configuration.
"""

import contextlib
import math
from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise, product
from typing import Any

import numpy as np
import pulp

from planner.models.base.arrays import IntArray
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.costs.recurrence import usual_depth
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import (
    Boundaries,
    StageGraph,
    label,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.tables import Candidates
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.heterogeneous_training.formulation.schedule import (
    QUICK,
    Detail,
    Duration,
    Pipeline,
    Schedule,
)
from planner.solvers.heterogeneous_training.search.profiles.contiguous_stages import (
    PROOF_STEPS,
    exhaust_configs,
    search_configs,
)
from planner.solvers.heterogeneous_training.search.profiles.state import ProfileSearch


class StageAssignmentIlp:
    """The program of one stage graph.

    `extras` is the extra warm-up of each stage, which fixes the order of its passes.
    """

    def __init__(self, graph: StageGraph, extras: Sequence[int], detail: Detail) -> None:
        self.problem = pulp.LpProblem("stages", pulp.LpMinimize)
        self._graph = graph
        self._rows = [
            np.flatnonzero(candidates.extra == extra)
            for candidates, extra in zip(graph.stages, extras, strict=True)
        ]
        self.stages = [
            Candidates._make(column[rows] for column in candidates)
            for candidates, rows in zip(graph.stages, self._rows, strict=True)
        ]
        """The candidates with that warm-up; `picks` has a binary for each."""
        self.picks = [self._binaries(f"pick_{index}", len(x)) for index, x in enumerate(self._rows)]
        self.problem += pulp.lpSum(self.picks[0]) == 1, "one_choice_0"
        self._joins = [
            self._add_boundaries(
                index, label(one.state, one.end), label(other.state, other.start), crossings
            )
            for index, ((one, other), crossings) in enumerate(
                zip(pairwise(self.stages), graph.crossings, strict=False)
            )
        ]
        self.schedule = Schedule(self.problem, self._pipeline(extras), detail)

    def trail(self) -> IntArray:
        """Return the values of the variables, as a trail of one plan."""
        taken = [np.argmax([x.value() for x in row]) for row in self.picks + self._joins]
        candidates = [rows[index] for rows, index in zip(self._rows, taken, strict=False)]
        return np.array([*candidates, *taken[len(candidates) :], 0]).reshape(2, -1, 1)

    def _binaries(self, name: str, count: int) -> list[Any]:
        return [
            self.problem.add_variable(f"{name}_{index}", cat="Binary") for index in range(count)
        ]

    def _add_boundaries(
        self, stage: int, ends: IntArray, starts: IntArray, arcs: Boundaries
    ) -> list[Any]:
        """Add a binary per boundary after a stage, with flow conservation at both its ends."""
        joins = self._binaries(f"join_{stage}", len(arcs.busy))
        for side, labels, picks, endpoints in (
            ("out", ends, self.picks[stage], arcs.source),
            ("in", starts, self.picks[(stage + 1) % len(self.picks)], arcs.target),
        ):
            balance = defaultdict(list)
            for node, term in zip(
                [*labels, *endpoints], [*picks, *(-x for x in joins)], strict=True
            ):
                balance[node].append(term)
            for node, terms in balance.items():
                self.problem += pulp.lpSum(terms) == 0, f"boundary_{side}_{stage}_{node}"
        return joins

    def _add_wraparound(self) -> tuple[Boundaries, list[Any]]:
        """Add the boundary from the last stage to the first, which interleaving crosses."""
        graph, last, first = self._graph, self.stages[-1].state, self.stages[0].state
        pairs = product(np.unique(last).tolist(), np.unique(first).tolist())
        edges = np.array([(*pair, *graph.tables.graph.send(*pair)) for pair in pairs])
        edges = edges[np.isfinite(edges).all(axis=1)]
        stage = len(self.stages) - 1
        layers = np.full(len(edges), graph.tables.view.layers)
        source, target = edges[:, :2].astype(np.int64).T
        arcs = Boundaries(source, target, *graph.paths.boundary(stage, edges, layers))
        return arcs, self._add_boundaries(stage, last, first, arcs)

    def _pipeline(self, extras: Sequence[int]) -> Pipeline:
        """Return the durations of passes and transfers, as functions of the binaries."""
        tables, chunks = self._graph.tables, self._graph.config.interleave
        forward, backward = [], []
        starts = [candidates.start for candidates in self.stages]
        for turn in range(chunks):
            for index, (candidates, picks) in enumerate(zip(self.stages, self.picks, strict=True)):
                # Only equal layers are interleaved, so a chunk costs the same wherever it lies.
                layers = candidates.end - candidates.start
                end = starts[index] + (layers + chunks - 1 - turn) // chunks
                forward_times, backward_times, *_ = tables.seconds(
                    candidates.recompute, tables.graph.kind[candidates.state], starts[index], end
                )
                forward.append(Duration(forward_times.tolist(), picks))
                backward.append(Duration(backward_times.tolist(), picks))
                starts[index] = end
        boundaries = list(zip(self._graph.crossings, self._joins, strict=False))
        if chunks > 1:
            boundaries = ([*boundaries, self._add_wraparound()] * chunks)[:-1]
        depths = usual_depth(np.arange(len(extras)), len(extras), chunks) + extras
        return Pipeline(
            forward=forward,
            backward=backward,
            busy=[Duration(arcs.busy.tolist(), joins) for arcs, joins in boundaries],
            delay=[Duration(arcs.delay.tolist(), joins) for arcs, joins in boundaries],
            closing=[
                Duration((candidates.sync + candidates.update).tolist(), picks)
                for candidates, picks in zip(self.stages, self.picks, strict=True)
            ],
            depths=tuple(depths.tolist()),
            batches=tables.batches,
            blocks_sends=tables.view.blocks_sends(chunks),
        )


class _IlpSearch(ProfileSearch):
    """A search that solves each stage graph with HiGHS instead of a beam search."""

    version: str | None = None

    def search_graph(self, graph: StageGraph) -> None:
        """Solve one program for each extra warm-up that all stages but the last can have."""
        earlier_stages = graph.config.stages - 1
        for extra in range(graph.tables.extra + 1 if earlier_stages else 1):
            program = StageAssignmentIlp(graph, [extra] * earlier_stages + [0], QUICK)
            program.schedule.limit(self.objective)
            if not all(program.picks):
                continue
            outcome = solve_pulp(program.problem, run=self.run.part())
            self.version = outcome.version
            if outcome.has_solution:
                trail = program.trail()
                time = graph.paths.times(graph.suffixes(trail), lambda: None)[0]
                self.submit(graph.plan(trail, 0), float(time))


def solve(instance: HeterogeneousTraining, run: Run) -> tuple[Answer, str | None]:
    """Return the best plan of any program with the stage graphs' bound, and HiGHS's version."""
    search = _IlpSearch(instance, run)
    with contextlib.suppress(StoppedError):
        search.list_configs()
        search_configs(search, [None], math.inf)
        if search.solution is None:
            exhaust_configs(search, PROOF_STEPS)
    return search.certified_answer(), search.version
