"""Min-max pipeline partitioning of a layer graph, by bisection over a dynamic program.

The model is Piper's (Tarnawski et al. 2021). The layers form a directed acyclic graph. Each
pipeline stage has its own tensor degree and number of replicas (data degree), and each layer has
*variants* that trade time for memory. The objective is the time per micro-batch of the slowest
stage. A *cut* is a set of layers that contains all their inputs, and a stage holds the layers
between two nested cuts.

The search has three levels:

1. `_bisect` varies a cutoff on the time of a stage.
2. `_CutProgram.plan_below` looks for a plan below that cutoff, from the last cut to the first.
3. `_CutProgram._fastest_variants` chooses the variants of a stage within memory. This is a
   multiple-choice knapsack, solved by Pareto fronts (Nemhauser and Ullmann 1969).

Several *quick* searches, which may miss plans, come before one *exact* search.
"""

import functools
import math
from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import replace
from operator import itemgetter
from typing import NamedTuple

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.costs.graph import (
    graph_bound,
    layer_seconds,
    sync_seconds,
)
from planner.models.heterogeneous_training.input.graph_fields import LayerGraph, Variant
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import GraphPlan, GraphStage
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.common.proof import (
    TIE,
    WorkBoundIncumbent,
    certify_bound,
)

Names = tuple[str, ...]
Cuts = list[frozenset[str]]
TimedVariants = list[tuple[float, Variant]]
"""The variants of a layer, each after its seconds per micro-batch, the fastest first."""

# All of these are tuning values.
_MAX_FRONT = 2_000
"""A larger Pareto front of the knapsack is thinned, after which the search proves no bound."""
_MAX_CUTOFF_RATIO = 1_000
"""Multiple of the first lower bound from which the cutoff becomes infinite."""
_CUTOFF_GROWTH = 1.5
"""Factor by which the cutoff rises until there is a plan."""
_BISECTION_RATIO = 1.01
"""Ratio of upper to lower limit at which bisection ends."""
_STEP_GROWTH = 1.02
"""After each better plan, the exact search aims lower by this further factor."""
_COARSE_BLOCKS = (8, 16, 32)
"""The first searches divide the layers into this many blocks, and cut only between blocks."""


class _Label(NamedTuple):
    """A partial plan: the stages after a cut, their totals, and the time of the slowest.

    The total of replicas matters since it increases the micro-batches in flight, and so the memory,
    of the stages before the cut.
    """

    devices: int
    replicas: int
    time: float
    stages: tuple[tuple[int, int, Names, Names], ...]
    """The tensor degree, data degree, layers and chosen variants of each stage."""


def _undominated(labels: list[_Label]) -> list[_Label]:
    """Return the Pareto front of devices and replicas, in order of rising devices."""
    front: list[_Label] = []
    for label in sorted(labels):
        if not front or label.replicas < front[-1].replicas:
            front.append(label)
    return front


class _CutProgram:
    """The dynamic program over cuts, with stage costs cached across cutoffs."""

    def __init__(self, graph: LayerGraph, run: Run) -> None:
        self.graph = graph
        self.run = run
        self.all_cuts = graph.cuts()
        self.tensors = sorted({tensor for _, tensor in graph.variants})
        self.has_thinned = False
        """Whether a knapsack's Pareto front has been thinned, which may have lost a plan."""

        self.work = {
            layer.name: min(variant.time * variant.tensor for variant in layer.variants)
            for layer in graph.layers
        }
        """The *work* of each layer, in topological order: its least device seconds."""
        self.min_bytes = {
            key: (
                min(variant.memory for variant in variants.values()),
                min(variant.activations for variant in variants.values()),
            )
            for key, variants in graph.variants.items()
        }
        """By layer and tensor degree: the least fixed bytes, and activations per micro-batch."""

        self.max_in_flight = functools.lru_cache(200_000)(self._max_in_flight)
        self.layer_variants = functools.lru_cache(20_000)(self._layer_variants)
        self.stage_variants = functools.lru_cache(20_000)(self._stage_variants)
        self.fastest_variants = functools.lru_cache(200_000)(self._fastest_variants)

    def searches(self) -> Iterator[tuple[Cuts, bool]]:
        """Yield the cuts of each search and whether it is quick; only the last one is exact.

        The effort grows with the cube of the cuts, so a few of them give a plan almost at once.
        """
        names = list(self.work)
        for blocks in _COARSE_BLOCKS:
            if blocks <= len(names) and 2 * blocks <= len(self.all_cuts):
                ends = (len(names) * block // blocks for block in range(blocks + 1))
                yield [frozenset(names[:end]) for end in ends], True

        yield self.all_cuts, True
        yield self.all_cuts, False

    def plan_below(self, cutoff: float, cuts: Cuts, *, keeps_all_labels: bool) -> _Label | None:
        """Return a plan whose stages all take less than `cutoff` seconds, or `None`.

        Stages begin and end at `cuts`, which run from the empty set to all layers. Each cut keeps
        all its undominated labels, or else only three, which may miss a plan.
        """
        labels = {cuts[-1]: [_Label(0, 0, 0.0, ())]}
        for start in cuts[-2::-1]:
            # To stay below the cutoff, the layers before this cut need at least work / cutoff
            # devices. The stages after the cut can have only the rest.
            earlier_work = sum(self.work[name] for name in start)
            max_devices = self.graph.devices - earlier_work / cutoff + 1e-9

            candidates: list[_Label] = []
            for end, suffixes in labels.items():
                if suffixes and start < end:  # A proper subset.
                    self.run.check()
                    names = tuple(name for name in self.work if name in end and name not in start)
                    candidates += self._prepend_stage(names, suffixes, max_devices, cutoff)

            front = _undominated(candidates)
            if not keeps_all_labels and len(front) > 3:
                front = [front[0], front[len(front) // 2], front[-1]]
            labels[start] = front

        return min(labels[cuts[0]], key=lambda label: label.time, default=None)

    def _prepend_stage(
        self, names: Names, suffixes: list[_Label], max_devices: float, cutoff: float
    ) -> Iterator[_Label]:
        """Yield the labels that put a stage with these layers before one of the `suffixes`.

        For each suffix and tensor degree, the stage gets the fewest replicas that beat the cutoff.
        """
        work = sum(self.work[name] for name in names)
        suffixes = [suffix for suffix in suffixes if suffix.devices + work / cutoff <= max_devices]
        if not suffixes:
            return

        for tensor in self.tensors:
            max_in_flight = self.max_in_flight(names, tensor)
            if max_in_flight < 1:
                continue

            # Replicas divide the time, so fewer than min_seconds / cutoff are too slow.
            min_seconds, _ = self.stage_variants(names, tensor)
            data_degrees = self.graph.datas[bisect_left(self.graph.datas, min_seconds / cutoff) :]
            for suffix in suffixes:
                for data in data_degrees:
                    devices = suffix.devices + data * tensor
                    replicas = suffix.replicas + data
                    if devices > max_devices or replicas > self.graph.micro_batches:
                        break

                    # The stage holds a micro-batch for each of its own and the later replicas, and
                    # divides these among its `data` replicas.
                    in_flight = -(-replicas // data)  # Rounded up.
                    if in_flight > max_in_flight:
                        continue

                    time, variants = self.fastest_variants(names, tensor, data, in_flight)
                    if time < cutoff:
                        stages = (tensor, data, names, variants), *suffix.stages
                        yield _Label(devices, replicas, max(time, suffix.time), stages)
                        break

    def _max_in_flight(self, names: Names, tensor: int) -> float:
        """Return a number of micro-batches in flight above which a stage cannot fit."""
        if any((name, tensor) not in self.min_bytes for name in names):
            return 0.0

        fixed, activations = zip(*(self.min_bytes[name, tensor] for name in names), strict=True)
        free_bytes = self.graph.memory_limit - sum(fixed)
        bytes_per_batch = max(sum(activations), 1e-30)  # This avoids a division by zero.
        return float(free_bytes / bytes_per_batch)

    def _stage_variants(self, names: Names, tensor: int) -> tuple[float, list[TimedVariants]]:
        """Return the seconds of a stage with its fastest variants, and all variants by layer."""
        stage = frozenset(names)
        neighbours = self.graph.neighbours
        by_layer = [
            self.layer_variants(name, tensor, stage.intersection(neighbours[name]))
            for name in names
        ]
        min_seconds = sum(variants[0][0] if variants else math.inf for variants in by_layer)
        return min_seconds, by_layer

    def _layer_variants(self, name: str, tensor: int, same_stage: frozenset[str]) -> TimedVariants:
        """Return a layer's variants; edges to the neighbours in `same_stage` need no transfer."""
        variants = self.graph.variants.get((name, tensor), {}).values()
        timed = [
            (layer_seconds(self.graph, name, variant, same_stage), variant) for variant in variants
        ]
        return sorted(timed, key=itemgetter(0))

    def _fastest_variants(
        self, names: Names, tensor: int, data: int, in_flight: int
    ) -> tuple[float, Names]:
        """Return the least seconds per micro-batch of a stage that fits, and each layer's variant.

        The seconds are infinite if no choice of variants fits into memory.
        """
        sync_per_byte = sync_seconds(self.graph, data)
        _, variants_by_layer = self.stage_variants(names, tensor)

        # An option is a variant as (seconds, bytes, name).
        options_by_layer = [
            [
                (
                    time + sync_per_byte * variant.weights,
                    variant.memory + in_flight * variant.activations,
                    variant.name,
                )
                for time, variant in variants
            ]
            for variants in variants_by_layer
        ]

        # No knapsack is needed if the fastest variants of all layers fit together.
        fastest_options = [min(options) for options in options_by_layer]
        times, sizes, variant_names = zip(*fastest_options, strict=True)
        if sum(sizes) <= self.graph.memory_limit:
            return sum(times) / data, variant_names

        seconds, chosen = self._knapsack(options_by_layer)
        return seconds / data, chosen

    def _knapsack(
        self, options_by_layer: list[list[tuple[float, float, str]]]
    ) -> tuple[float, Names]:
        """Choose one (seconds, bytes, name) per layer, for the least total seconds within memory.

        Returns those seconds and the names; infinity and no names if nothing fits.
        """
        # Bytes are counted above each layer's smallest option, so that a partial choice is
        # rejected as soon as the later layers cannot fit.
        min_sizes = [min(size for _, size, _ in options) for options in options_by_layer]
        capacity = self.graph.memory_limit - sum(min_sizes)

        # Undominated (seconds, bytes, names) of the layers so far: seconds rise as bytes fall.
        front: list[tuple[float, float, Names]] = [(0.0, 0.0, ())]
        for options, min_size in zip(options_by_layer, min_sizes, strict=True):
            self.run.check()
            extended = [
                (seconds + time, used + (size - min_size), (*chosen, name))
                for time, size, name in options
                for seconds, used, chosen in front
            ]

            front = []
            min_used = math.inf
            for seconds, used, chosen in sorted(extended, key=itemgetter(0, 1)):
                if used <= capacity and used < min_used:
                    front.append((seconds, used, chosen))
                    min_used = used
            if not front:
                return math.inf, ()

            # Keep every second entry, counted from the last, which is the smallest in bytes.
            while len(front) > _MAX_FRONT:
                first_kept = (len(front) - 1) % 2
                front = front[first_kept::2]
                self.has_thinned = True

        seconds, _, chosen = front[0]
        return seconds, chosen


def _plan(label: _Label) -> GraphPlan:
    stages = tuple(
        GraphStage(tensor=tensor, data=data, layers=dict(zip(names, variants, strict=True)))
        for tensor, data, names, variants in label.stages
    )
    return GraphPlan(stages=stages)


def _bisect(best: WorkBoundIncumbent, program: _CutProgram, cuts: Cuts, *, is_quick: bool) -> None:
    """Bisect on the time of the slowest stage, and store better plans and bounds in `best`.

    `best.bound` is the proved lower bound. It starts at `best.work_bound`, the total work divided
    by all devices. `best.target` is the time to beat: that of the best plan, less the accepted gap.
    """
    low = best.bound  # No plan has been found below this time.
    max_speedup = 1.0  # The exact search aims at most this factor below the target.
    final_ratio = _BISECTION_RATIO if is_quick else 1
    while best.target > final_ratio * low:
        if best.solution is None:
            cutoff = _cutoff_without_plan(low, best.work_bound)
        elif is_quick:
            cutoff = _bisection_point(low, best.target)
        else:
            # The quick searches leave little to gain, so the exact one stays near their plan.
            cutoff = max(_bisection_point(low, best.target), best.target / max_speedup)

        is_exhaustive = cuts is program.all_cuts and (not is_quick or _seeks_bound(best, program))
        label = program.plan_below(cutoff, cuts, keeps_all_labels=is_exhaustive)
        if label is not None:
            best.submit(_plan(label), label.time)
            max_speedup *= _STEP_GROWTH
            continue

        # The failure proves a bound only if the search cannot have missed a plan.
        low = cutoff
        if is_exhaustive and not program.has_thinned:
            best.bound = cutoff


def _cutoff_without_plan(low: float, work_bound: float) -> float:
    """Return the next cutoff while there is no plan, and so no upper limit.

    It grows from below, since a low cutoff is quick to refute, whereas a high one takes long and
    gives a poor plan.
    """
    if 0 < low < _MAX_CUTOFF_RATIO * work_bound:
        return _CUTOFF_GROWTH * low
    return math.inf


def _bisection_point(low: float, high: float) -> float:
    """Return the midpoint of two limits, or the upper one once they are close."""
    return (low + high) / 2 if high > _BISECTION_RATIO * low else high


def _seeks_bound(best: WorkBoundIncumbent, program: _CutProgram) -> bool:
    """Return whether even a quick search keeps all labels, to prove more than the work bound."""
    return best.bound == best.work_bound and not program.has_thinned


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the plan whose slowest stage is fastest, with a certified lower bound."""
    assert instance.graph is not None
    program = _CutProgram(instance.graph, run)
    # Aim just inside the requested gap, so that rounding cannot exceed it.
    gap = run.budget.gap - 1e-6
    best = WorkBoundIncumbent(graph_bound(instance.graph), run, gap, tolerance=TIE)

    stopped_by = None
    try:
        for cuts, is_quick in program.searches():
            _bisect(best, program, cuts, is_quick=is_quick)
    except StoppedError:
        stopped_by = run.stopping()

    answer = replace(best.answer(), stopped_by=stopped_by)
    return certify_bound(instance, answer, best.work_bound, min(best.bound, best.target), run)
