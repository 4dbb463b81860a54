"""Integer linear program for the GPUs and layers of each stage: a unit flow through a stage graph.

A *node* of the graph is a placement of a stage on GPUs, together with the layer at which that stage
begins or ends. A plan is a path on which two kinds of arc alternate: a *candidate* for a stage
advances the layer, and a *boundary* between two stages changes the GPUs.

Sets       stages s; nodes v
           candidates k of stage s: a range of layers on contiguously placed GPUs
           boundaries b after stage s
Variables  x[s,k]   binary `stage`: stage s is candidate k
           z[s,b]   binary `join`: boundary b follows stage s

Minimise the iteration time T subject to

    (1) one_choice     sum_k x[0,k] = 1
    (2) boundary_out   sum_{k ends at v} x[s,k] = sum_{b leaves v} z[s,b]
        boundary_in    sum_{k begins at v} x[s+1,k] = sum_{b enters v} z[s,b]

and the constraints `duration`, `precedence` and `finish` of `add_schedule`, which time the passes
and so give T.

The parallelism degrees and the number of stages are fixed. The `StageGraph` lists and prices the
candidates, all of which fit into memory.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from planner.models.base.arrays import IntArray
from planner.models.heterogeneous_training.proofs.profiles.contiguous.nodes import label
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import StageGraph
from planner.models.heterogeneous_training.proofs.profiles.contiguous.tables import Candidates
from planner.solvers.engines.pulp_model import Problem, pulp
from planner.solvers.heterogeneous_training.formulation.candidates import (
    candidate_durations,
    with_warmup,
)
from planner.solvers.heterogeneous_training.formulation.schedule import (
    Detail,
    Schedule,
    add_schedule,
)


class StageAssignmentIlp(NamedTuple):
    """The PuLP model for one stage graph."""

    problem: Problem
    stages: list[Candidates]
    """For each stage, the table of its candidates."""
    rows: list[IntArray]
    """The index of each of these candidates in the stage graph."""
    picks: list[list[Any]]
    """For each stage, the binary x of each candidate."""
    joins: list[list[Any]]
    """For each stage but the last, the binary z of each boundary."""
    schedule: Schedule


def stage_assignment_ilp(
    graph: StageGraph, extra_warmup: Sequence[int], detail: Detail
) -> StageAssignmentIlp:
    """Return the program that chooses one path through a stage graph.

    `extra_warmup` has each stage's warm-up passes beyond standard 1F1B, and so fixes the order of
    the passes. `detail` limits how many passes are modelled exactly.
    """
    problem = Problem("stages")
    rows, stages = with_warmup(graph, extra_warmup)  # Only the candidates with that warm-up.
    last = len(stages) - 1
    boundaries = list(graph.boundaries[:last])

    picks = [
        _binaries(problem, f"pick_{stage}", len(indices)) for stage, indices in enumerate(rows)
    ]
    joins = [
        _binaries(problem, f"join_{stage}", len(table.link_time))
        for stage, table in enumerate(boundaries)
    ]

    _one_choice(problem, picks[0])
    for stage, (table, binaries) in enumerate(zip(boundaries, joins, strict=True)):
        following = stage + 1
        ends, starts = _nodes(stages[stage], stages[following])
        _boundary(problem, f"out_{stage}", ends, picks[stage], table.source, binaries)
        _boundary(problem, f"in_{stage}", starts, picks[following], table.target, binaries)

    durations = candidate_durations(
        graph,
        stages=list(zip(stages, picks, strict=True)),
        boundaries=list(zip(boundaries, joins, strict=True)),
        extra_warmup=extra_warmup,
    )
    schedule = add_schedule(problem, durations, detail)
    return StageAssignmentIlp(problem, stages, rows, picks, joins, schedule)


def _binaries(problem: Problem, name: str, count: int) -> list[Any]:
    return [problem.add_variable(f"{name}_{index}", cat="Binary") for index in range(count)]


def _nodes(before: Candidates, after: Candidates) -> tuple[IntArray, IntArray]:
    """Return the nodes at which the candidates before a boundary end, and those after it begin."""
    # Each candidate has the number `state` of its placement, and the layers from `start` to `end`.
    # `label` packs a placement and a layer into the number of a node.
    return label(before.state, before.end), label(after.state, after.start)


def _one_choice(problem: Problem, picks: list[Any]) -> None:
    """(1) The first stage is one of its candidates; by (2), so is every other."""
    problem += pulp.lpSum(picks) == 1, "one_choice_0"


def _boundary(
    problem: Problem,
    side: str,
    pick_nodes: IntArray,
    picks: list[Any],
    join_nodes: IntArray,
    joins: list[Any],
) -> None:
    """(2) Flow is conserved at each node on one side of a boundary.

    `picks` are the binaries x and `joins` the binaries z. `pick_nodes` and `join_nodes` give the
    node of each on this side.
    """
    balance = defaultdict(list)
    for node, pick in zip(pick_nodes, picks, strict=True):
        balance[node].append(pick)
    for node, join in zip(join_nodes, joins, strict=True):
        balance[node].append(-join)

    for node, terms in balance.items():
        problem += pulp.lpSum(terms) == 0, f"boundary_{side}_{node}"
