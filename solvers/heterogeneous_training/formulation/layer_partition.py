"""Integer linear program for the layer partition of a pipeline with fixed degrees and GPUs.

Layers of one *kind*, such as dense or MoE, cost the same. So a chunk is described by its *mix*, its
number of layers of each kind, and a stage by its *content*, the mix of each of its chunks. For
example, one content of a stage with 5 layers in two chunks is "1 dense and 2 MoE layers, then 2 MoE
layers".

The module `contents` enumerates and prices the contents, and this program chooses one for each
stage. Memory is no constraint, since a content that does not fit has no variable.

Sets       stages s; chunks c, in the order of the model; cut points i, j between its L layers
           contents k of stage s with n layers
Variables  x[s,n]     binary `has_layers`: stage s has n layers
           y[s,n,k]   binary `content`: it has content k; x[s,n] itself if there is only one
           r[c,i,j]   `run`, between 0 and 1: chunk c holds the layers from i to j

Minimise the iteration time T subject to

    (1) layer_kinds   sum_k y[s,n,k] = x[s,n]
    (2) one_choice    sum_n x[s,n] = 1                      for each stage
    (3) all_layers    sum_{s,n} n x[s,n] = L
    (4) order         sum_j r[c,i,j] = sum_h r[c-1,h,i]     1 for c = 0 and i = 0
        order_kinds   sum r[c,i,j] = sum y[s,n,k]           for each mix of kinds, over the runs
                                                            and contents that give it to chunk c

The constraints (4) make the chosen mixes agree with the order of the layers in the model: one unit
of flow leads from each chunk's end to the next chunk's start, along ranges with the chosen mixes.
They are needed only where layers differ. The module `schedule` adds the constraints `duration`,
`precedence` and `finish`, which derive T from the binaries y.
"""

from collections import Counter, defaultdict
from itertools import chain
from typing import Any, NamedTuple

import numpy as np

from planner.models.heterogeneous_training.search_space.pipeline import PlacedPipeline
from planner.solvers.engines.pulp_model import Problem, Variable, pulp
from planner.solvers.heterogeneous_training.formulation.contents import (
    Contents,
    content_durations,
    fitting_contents,
)
from planner.solvers.heterogeneous_training.formulation.schedule import (
    Detail,
    Schedule,
    add_schedule,
)


class PartitionIlp(NamedTuple):
    """The PuLP model for one placed pipeline."""

    problem: Problem
    has_layers: list[dict[int, Variable]]
    """For each stage, a binary per number of layers that fits."""
    schedule: Schedule
    """The objective: the variable of the iteration time, with its unit."""
    estimate: str | None
    """Why the times and memory of the stages are not exact, if they are not."""


class _Choice(NamedTuple):
    """The binaries x and y of one stage, by the number of layers."""

    has_layers: dict[int, Variable]
    contents: dict[int, list[Variable]]


def partition_ilp(pipeline: PlacedPipeline, detail: Detail) -> PartitionIlp:
    """Return the program that divides the layers among the stages of a pipeline.

    `detail` has the sizes up to which it is exact, such as the most `contents` to enumerate.
    """
    problem = Problem("stages")
    contents, inexact_reason = fitting_contents(pipeline, detail.contents)
    choices = [_variables(problem, stage, options) for stage, options in enumerate(contents)]
    has_layers = [choice.has_layers for choice in choices]
    # The binaries y as [stage][content], in the order in which `contents` lists them.
    binaries = [list(chain.from_iterable(choice.contents.values())) for choice in choices]

    for stage, choice in enumerate(choices):
        _layer_kinds(problem, stage, choice)
        _one_choice(problem, stage, choice)
    _all_layers(problem, has_layers, pipeline.view.layers)

    # If there are too many contents, every layer is priced as the mean layer, which makes the
    # program inexact. The order of the layers then does not matter.
    has_unequal_layers = pipeline.view.prices.kind_of_layer.any()
    if has_unequal_layers and not inexact_reason:
        _order(problem, pipeline, contents, binaries)

    schedule = add_schedule(problem, content_durations(pipeline, contents, binaries), detail)
    return PartitionIlp(problem, has_layers, schedule, inexact_reason)


def _variables(problem: Problem, stage: int, contents: Contents) -> _Choice:
    """Return the binaries x and y of a stage; `contents.layers` is n for each content, rising."""
    choice = _Choice(has_layers={}, contents={})
    for layers, ways in sorted(Counter(contents.layers.tolist()).items()):
        has_layers = problem.add_variable(f"has_layers({stage},{layers})", cat="Binary")
        choice.has_layers[layers] = has_layers
        if ways == 1:
            choice.contents[layers] = [has_layers]
        else:
            names = (f"content({stage},{layers},{way})" for way in range(ways))
            choice.contents[layers] = [problem.add_variable(name, cat="Binary") for name in names]
    return choice


def _layer_kinds(problem: Problem, stage: int, choice: _Choice) -> None:
    """(1) A stage with n layers has one of the contents with n layers."""
    for layers, binaries in choice.contents.items():
        if len(binaries) > 1:
            has_layers = choice.has_layers[layers]
            problem += pulp.lpSum(binaries) == has_layers, f"layer_kinds_{stage}_{layers}"


def _one_choice(problem: Problem, stage: int, choice: _Choice) -> None:
    """(2) A stage has one number of layers."""
    problem += pulp.lpSum(choice.has_layers.values()) == 1, f"one_choice_{stage}"


def _all_layers(problem: Problem, has_layers: list[dict[int, Variable]], layers: int) -> None:
    """(3) The stages hold all layers of the model."""
    total = pulp.lpSum(count * pick for options in has_layers for count, pick in options.items())
    problem += total == layers, "all_layers"


def _order(
    problem: Problem,
    pipeline: PlacedPipeline,
    contents: list[Contents],
    binaries: list[list[Variable]],
) -> None:
    """(4) The chunks hold consecutive layers: a unit flow over the model's cut points."""
    prefix_sums = pipeline.kind_prefix_sums  # The layers of each kind before each cut point.
    # The flow into each cut point at which the next chunk may start; one unit enters at point 0.
    arriving: dict[int, list[Any]] = {0: [1]}

    # The model's chunks go round the stages. Each stage has `pipeline.chunks` of them, which `turn`
    # numbers. `contents[stage].kinds` counts the layers as [turn, content, kind].
    for chunk, (turn, stage) in enumerate(np.ndindex(pipeline.chunks, pipeline.stages)):
        # For each mix of kinds, the terms of sum r - sum y = 0: first -y for each content that
        # gives this chunk the mix, and below +r for each range of layers that has the mix.
        balance = defaultdict(list)
        for counts, binary in zip(contents[stage].kinds[turn], binaries[stage], strict=True):
            balance[tuple(counts)].append(-binary)

        # The flow into each start goes on along the ranges whose mix the chunk can have.
        leaving = defaultdict(list)
        for start, inflow in arriving.items():
            runs = []
            for end in range(start, len(prefix_sums)):
                mix = tuple(prefix_sums[end] - prefix_sums[start])
                if mix in balance:
                    run = problem.add_variable(f"run({chunk},{start},{end})", 0, 1)
                    runs.append(run)
                    balance[mix].append(run)
                    leaving[end].append(run)
            problem += pulp.lpSum(runs) == pulp.lpSum(inflow), f"order_{chunk}_{start}"

        for index, terms in enumerate(balance.values()):
            problem += pulp.lpSum(terms) == 0, f"order_kinds_{chunk}_{index}"
        arriving = leaving
