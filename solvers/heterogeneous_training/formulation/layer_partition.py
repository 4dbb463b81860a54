"""Integer linear program for the layer partition of a pipeline with fixed degrees and GPUs.

Each stage picks one *content*: the number of layers of each kind in each of its chunks. A content
fixes the stage's times, and has a binary only if it fits into memory. The layers must add up to the
model; where they differ, a unit flow over the cut points makes the chunks consecutive. `Schedule`
adds the 1F1B precedence constraints and minimises the iteration time.
"""

from collections import defaultdict
from itertools import product
from typing import Any

import numpy as np
import pulp

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.search_space.pipeline import Candidate, PlacedPipeline
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.heterogeneous_training.formulation.schedule import (
    QUICK,
    Detail,
    Duration,
    Pipeline,
    Schedule,
)
from planner.solvers.heterogeneous_training.search.layouts.partitioning import best_partition
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch

_SOLVER_STEPS = 30_000
"""The effort that the search counts for one ILP."""


class PartitionIlp:
    """The PuLP model for one placed pipeline."""

    def __init__(self, pipeline: PlacedPipeline, detail: Detail) -> None:
        self.problem = pulp.LpProblem("stages", pulp.LpMinimize)
        self.has_layers: list[dict[int, pulp.LpVariable]] = []
        """For each stage, a binary per number of layers that fits."""
        self.estimate: str | None = None
        """Why the times and memory of the stages are not exact, if they are not."""
        self._pipeline = pipeline
        self._binaries: list[list[Any]] = []
        """For each stage, one per content that fits."""
        contents, stage_costs = [], []
        for stage, (counts, kinds) in enumerate(self._contents(detail.contents)):
            costs = pipeline.chunk_costs(kinds[:, None].repeat(pipeline.stages, axis=1))
            fits = costs.overflow[stage] <= 0
            self._add_content_choice(stage, counts[fits].tolist())
            contents.append(kinds[:, fits])
            stage_costs.append(costs.take(fits))
        total = pulp.lpSum(
            count * pick for options in self.has_layers for count, pick in options.items()
        )
        self.problem += total == pipeline.view.layers, "all_layers"
        if pipeline.view.prices.kinds.any() and not self.estimate:
            self._add_layer_order(contents)
        chunks = list(np.ndindex(pipeline.chunks, pipeline.stages))
        chosen = self._binaries
        durations = Pipeline(
            forward=[
                Duration(stage_costs[stage].forward[turn, stage], chosen[stage])
                for turn, stage in chunks
            ],
            backward=[
                Duration(stage_costs[stage].backward[turn, stage], chosen[stage])
                for turn, stage in chunks
            ],
            busy=[Duration([pipeline.busy[stage]]) for _, stage in chunks[:-1]],
            delay=[Duration([pipeline.delay[stage]]) for _, stage in chunks[:-1]],
            closing=[
                Duration(options.closing[stage], chosen[stage])
                for stage, options in enumerate(stage_costs)
            ],
            depths=tuple(pipeline.depths.tolist()),
            batches=pipeline.batches,
            blocks_sends=pipeline.blocks_sends,
        )
        self.schedule = Schedule(self.problem, durations, detail)

    def layers(self) -> list[int]:
        """Return the layers of each stage in the current solution."""
        return [
            max((pick.value(), n) for n, pick in options.items())[1] for options in self.has_layers
        ]

    def _contents(self, max_contents: int) -> list[tuple[Any, FloatArray]]:
        """Return each stage's contents: layer totals, and counts as `[turn, content, kind]`."""
        pipeline = self._pipeline
        spare = max(pipeline.view.layers - pipeline.min_layers.sum(), 0)
        sizes = pipeline.chunk_sizes(pipeline.min_layers + np.arange(spare + 1)[:, None])
        sizes = sizes.transpose(1, 2, 0)  # `[stage, number of layers, turn]`
        windows = [np.unique(each, axis=0) for each in pipeline.windows]
        ways = np.array([len(each) for each in windows], float)
        if ways[sizes].prod(axis=2).sum() > max_contents and ways.max() > 1:
            mean_layer = pipeline.kind_prefix_sums[-1:] / pipeline.view.layers
            windows = [size * mean_layer for size in range(len(windows))]
            self.estimate = (
                "time and memory are those of the mean layer, as there are more than "
                f"{max_contents:,} ways to fill the stages with unequal layers"
            )
        contents = []
        for stage_sizes in sizes:
            kinds = np.array(
                [each for row in stage_sizes for each in product(*(windows[n] for n in row))]
            )
            contents.append((kinds.sum(axis=(1, 2)).round().astype(int), kinds.swapaxes(0, 1)))
        return contents

    def _binary(self, name: str) -> pulp.LpVariable:
        return self.problem.add_variable(name, cat="Binary")

    def _add_content_choice(self, stage: int, counts: list[int]) -> None:
        """Add a stage's choice of one content; `counts` are their layer totals, ascending."""
        picks, binaries = {}, []
        for layers, ways in zip(*np.unique(counts, return_counts=True), strict=True):
            pick = picks[int(layers)] = self._binary(f"has_layers({stage},{layers})")
            if ways == 1:
                binaries.append(pick)
                continue
            binaries += [self._binary(f"content({stage},{layers},{way})") for way in range(ways)]
            self.problem += pulp.lpSum(binaries[-ways:]) == pick, f"layer_kinds_{stage}_{layers}"
        self.problem += pulp.lpSum(picks.values()) == 1, f"one_choice_{stage}"
        self.has_layers.append(picks)
        self._binaries.append(binaries)

    def _add_layer_order(self, contents: list[FloatArray]) -> None:
        """Require consecutive layers in the chunks, by a unit flow over the model's cut points."""
        pipeline = self._pipeline
        arriving: dict[int, list[Any]] = {0: [1]}  # By the layer at which the next chunk starts.
        for chunk, (turn, stage) in enumerate(np.ndindex(pipeline.chunks, pipeline.stages)):
            balance = defaultdict(list)
            for kinds, binary in zip(contents[stage][turn], self._binaries[stage], strict=True):
                balance[tuple(kinds)].append(-binary)
            leaving = defaultdict(list)
            for start, inflow in arriving.items():
                runs = []
                for end in range(start, len(pipeline.kind_prefix_sums)):
                    held = tuple(pipeline.kind_prefix_sums[end] - pipeline.kind_prefix_sums[start])
                    if held in balance:
                        runs.append(self.problem.add_variable(f"run({chunk},{start},{end})", 0, 1))
                        balance[held].append(runs[-1])
                        leaving[end].append(runs[-1])
                self.problem += pulp.lpSum(runs) == pulp.lpSum(inflow), f"order_{chunk}_{start}"
            for index, terms in enumerate(balance.values()):
                self.problem += pulp.lpSum(terms) == 0, f"order_kinds_{chunk}_{index}"
            arriving = leaving


class IlpLayoutSearch(LayoutSearch):
    """The layout search with the ILP in place of local search on the layer partition."""

    version: str | None = None

    def improve_and_submit(self, candidate: Candidate, margin: float = 0.0) -> None:
        """Submit the candidate, and the ILP's partition if that can beat the best plan."""
        pipeline = candidate.pipeline
        self._record_if_fits(candidate)
        self.spend(_SOLVER_STEPS)
        ilp = PartitionIlp(pipeline, QUICK)
        ilp.schedule.limit(self.cutoff)
        if all(ilp.has_layers):
            outcome = solve_pulp(ilp.problem, run=self.run.part())
            self.version = outcome.version
            if outcome.has_solution:
                self._record_if_fits(best_partition(pipeline, np.array([ilp.layers()])))

    def _record_if_fits(self, candidate: Candidate) -> None:
        if candidate.fits:
            self.record(self.simulate(candidate))
