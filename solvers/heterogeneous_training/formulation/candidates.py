"""The data of `stage_assignment`: the candidate stages and boundaries, and their durations."""

from collections.abc import Sequence
from itertools import product
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.heterogeneous_training.costs.recurrence import usual_depth
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import (
    Boundaries,
    StageGraph,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.tables import (
    Candidates,
    Edges,
)
from planner.solvers.heterogeneous_training.formulation.durations import Duration, Durations


def with_warmup(
    graph: StageGraph, extras: Sequence[int]
) -> tuple[list[IntArray], list[Candidates]]:
    """Return each stage's candidates with a given extra warm-up, after their rows in the graph."""
    rows = [
        np.flatnonzero(candidates.extra_warmup == extra)
        for candidates, extra in zip(graph.stages, extras, strict=True)
    ]
    stages = [
        Candidates._make(column[kept] for column in candidates)
        for candidates, kept in zip(graph.stages, rows, strict=True)
    ]
    return rows, stages


def wraparound(graph: StageGraph, stages: list[Candidates]) -> Boundaries:
    """Return the boundaries from the last stage to the first, which interleaving crosses."""
    pairs = product(np.unique(stages[-1].state).tolist(), np.unique(stages[0].state).tolist())
    rows = np.array([(*pair, *graph.tables.placements.send(*pair)) for pair in pairs])
    edges = Edges.from_rows(rows[np.isfinite(rows).all(axis=1)])

    layers = np.full(len(edges.source), graph.tables.view.layers)
    busy, delay = graph.paths.boundary(len(stages) - 1, edges, layers)
    return Boundaries(edges.source, edges.target, busy, delay)


def candidate_durations(
    graph: StageGraph,
    stages: list[tuple[Candidates, list[Any]]],
    boundaries: list[tuple[Boundaries, list[Any]]],
    extras: Sequence[int],
) -> Durations:
    """Return the durations of passes and transfers; each candidate comes with its binary."""
    tables, chunks = graph.tables, graph.config.interleave
    forward, backward = [], []
    starts = [candidates.start for candidates, _ in stages]
    for turn in range(chunks):
        for index, (candidates, picks) in enumerate(stages):
            # Only equal layers are interleaved, so a chunk costs the same wherever it lies.
            layers = candidates.end - candidates.start
            end = starts[index] + (layers + chunks - 1 - turn) // chunks
            forward_times, backward_times, *_ = tables.seconds(
                candidates.recompute, tables.placements.kind[candidates.state], starts[index], end
            )
            forward.append(Duration(forward_times.tolist(), picks))
            backward.append(Duration(backward_times.tolist(), picks))
            starts[index] = end

    if chunks > 1:
        boundaries = (boundaries * chunks)[:-1]
    depths = usual_depth(np.arange(len(extras)), len(extras), chunks) + extras
    return Durations(
        forward=forward,
        backward=backward,
        busy=[Duration(arcs.busy.tolist(), joins) for arcs, joins in boundaries],
        delay=[Duration(arcs.delay.tolist(), joins) for arcs, joins in boundaries],
        closing=[
            Duration((candidates.sync + candidates.update).tolist(), picks)
            for candidates, picks in stages
        ],
        depths=tuple(depths.tolist()),
        batches=tables.batches,
        blocks_sends=tables.view.blocks_sends(chunks),
    )
