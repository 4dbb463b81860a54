"""Min-max pipeline partitioning of a layer graph, by bisection over a dynamic program.

The model is Piper's (Tarnawski et al. 2021). A stage holds the layers between two nested downsets
(cuts) of the graph. For a given cutoff on the stage time, the program keeps at each cut the Pareto
front of the devices and replicas that the later layers need.

The variants of a stage's layers are a multiple-choice knapsack within memory, solved by Pareto
fronts (Nemhauser and Ullmann 1969).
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
_MAX_FRONT = 2_000
_FAR = 1_000
"""Multiple of the work bound from which the cutoff becomes infinite."""
_GROWTH = 1.5
"""Factor by which the cutoff rises until there is a plan."""
_BISECTION_RATIO = 1.01
"""Ratio of upper to lower limit at which bisection ends."""
_STEP_GROWTH = 1.02
_COARSE = (8, 16, 32)
"""Blocks of consecutive layers that the first searches keep together."""


class _Label(NamedTuple):
    """The stages behind a cut, each as tensor degree, data degree, layers and their variants."""

    devices: int
    replicas: int
    time: float
    stages: tuple[tuple[int, int, Names, Names], ...]


class _CutProgram:
    """The dynamic program over cuts, with stage costs cached across cutoffs."""

    def __init__(self, graph: LayerGraph, run: Run) -> None:
        self.graph = graph
        self.run = run
        self.all = graph.cuts()
        self.tensors = sorted({tensor for _, tensor in graph.variants})
        self.work = {
            x.name: min(variant.time * variant.tensor for variant in x.variants)
            for x in graph.layers
        }
        self.leanest = {
            key: (
                min(x.memory for x in variants.values()),
                min(x.activations for x in variants.values()),
            )
            for key, variants in graph.variants.items()
        }
        """By layer and tensor degree: the least bytes held once, and per micro-batch in flight."""
        self.max_in_flight = functools.lru_cache(200_000)(self._max_in_flight)
        self.row = functools.lru_cache(20_000)(self._row)
        self.choices = functools.lru_cache(20_000)(self._choices)
        self.fastest = functools.lru_cache(200_000)(self._fastest)
        self.is_exact = True

    def _choices(
        self, names: Names, tensor: int
    ) -> tuple[float, list[list[tuple[float, Variant]]]]:
        """Return the least seconds of a stage, and the variants of each layer with theirs."""
        stage, neighbours = frozenset(names), self.graph.neighbours
        rows = [self.row(name, tensor, stage.intersection(neighbours[name])) for name in names]
        return sum(row[0][0] if row else math.inf for row in rows), rows

    def _row(self, name: str, tensor: int, beside: frozenset[str]) -> list[tuple[float, Variant]]:
        """Return a layer's variants, fastest first, if these neighbours are in its stage."""
        variants = self.graph.variants.get((name, tensor), {}).values()
        row = [(layer_seconds(self.graph, name, variant, beside), variant) for variant in variants]
        return sorted(row, key=itemgetter(0))

    def _fastest(self, names: Names, tensor: int, data: int, depth: int) -> tuple[float, Names]:
        """Return the least time of a stage that fits, with its variants."""
        per_byte, free = sync_seconds(self.graph, data), self.graph.memory_limit
        rows = [
            [
                (time + per_byte * x.weights, x.memory + depth * x.activations, x.name)
                for time, x in row
            ]
            for row in self.choices(names, tensor)[1]
        ]
        times, sizes, chosen = zip(*map(min, rows), strict=True)
        if sum(sizes) <= free:
            return sum(times) / data, chosen
        leanest = [min(size for _, size, _ in row) for row in rows]
        free -= sum(leanest)
        front: list[tuple[float, float, Names]] = [(0.0, 0.0, ())]
        for row, least in zip(rows, leanest, strict=True):
            self.run.check()
            longer = [
                (total + time, used + (size - least), (*picked, name))
                for time, size, name in row
                for total, used, picked in front
            ]
            front, smallest = [], math.inf
            for total, used, picked in sorted(longer, key=itemgetter(0, 1)):
                if used <= free and used < smallest:
                    front.append((total, used, picked))
                    smallest = used
            if not front:
                return math.inf, ()
            while len(front) > _MAX_FRONT:
                front, self.is_exact = front[::-2][::-1], False
        total, _, picked = front[0]
        return total / data, picked

    def _max_in_flight(self, names: Names, tensor: int) -> float:
        """Return a number of micro-batches in flight above which a stage cannot fit."""
        if any((name, tensor) not in self.leanest for name in names):
            return 0.0
        held, kept = map(sum, zip(*(self.leanest[name, tensor] for name in names), strict=True))
        return float((self.graph.memory_limit - held) / max(kept, 1e-30))

    def _prepend_stage(
        self, names: Names, suffixes: list[_Label], devices: float, cutoff: float
    ) -> Iterator[_Label]:
        """Yield labels with one more stage: for each tensor degree, with the fewest replicas."""
        work = sum(self.work[name] for name in names)
        suffixes = [suffix for suffix in suffixes if suffix.devices + work / cutoff <= devices]
        for tensor in self.tensors if suffixes else ():
            if (max_in_flight := self.max_in_flight(names, tensor)) < 1:
                continue
            least = self.choices(names, tensor)[0]
            datas = self.graph.datas[bisect_left(self.graph.datas, least / cutoff) :]
            for suffix in suffixes:
                for data in datas:
                    used = suffix.devices + data * tensor
                    replicas = suffix.replicas + data
                    if used > devices or replicas > self.graph.micro_batches:
                        break
                    if (depth := -(-replicas // data)) > max_in_flight:
                        continue
                    time, variants = self.fastest(names, tensor, data, depth)
                    if time < cutoff:
                        stages = (tensor, data, names, variants), *suffix.stages
                        yield _Label(used, replicas, max(time, suffix.time), stages)
                        break

    def searches(self) -> Iterator[tuple[Cuts, bool]]:
        """Yield the cuts of each search and whether it is quick; only the last one is exact.

        The work grows with the cube of the cuts, so a few of them give a plan almost at once.
        """
        names = list(self.work)
        for blocks in _COARSE:
            if blocks <= len(names) and 2 * blocks <= len(self.all):
                ends = (len(names) * block // blocks for block in range(blocks + 1))
                yield [frozenset(names[:end]) for end in ends], True
        yield self.all, True
        yield self.all, False

    def plan_below(self, cutoff: float, cuts: Cuts, *, is_quick: bool) -> _Label | None:
        """Return a plan with stages between `cuts` that all take less than the cutoff, if any.

        A quick search keeps three labels per cut, and may miss it.
        """
        labels = {cuts[-1]: [_Label(0, 0, 0.0, ())]}
        for start in cuts[-2::-1]:
            devices = self.graph.devices - sum(self.work[x] for x in start) / cutoff + 1e-9
            candidates, kept = list[_Label](), list[_Label]()
            for end in (x for x in labels if labels[x] and start < x):
                self.run.check()
                names = tuple(x for x in self.work if x in end and x not in start)
                candidates += self._prepend_stage(names, labels[end], devices, cutoff)
            for label in sorted(candidates):
                if not kept or label.replicas < kept[-1].replicas:
                    kept.append(label)
            is_thinned = is_quick and len(kept) > 3
            labels[start] = [kept[0], kept[len(kept) // 2], kept[-1]] if is_thinned else kept
        return min(labels[cuts[0]], key=lambda label: label.time, default=None)


def _plan(label: _Label) -> GraphPlan:
    stages = tuple(
        GraphStage(tensor=tensor, data=data, layers=dict(zip(names, variants, strict=True)))
        for tensor, data, names, variants in label.stages
    )
    return GraphPlan(stages=stages)


def _bisect(best: WorkBoundIncumbent, cuts: _CutProgram, allowed: Cuts, *, is_quick: bool) -> None:
    """Bisect on the time of the slowest stage, with boundaries at the `allowed` cuts."""
    low, step = best.bound, 1.0
    while (high := best.target) > (_BISECTION_RATIO if is_quick else 1) * low:
        if best.solution is None:
            # Low cutoffs are refuted quickly, and high ones give poor plans slowly.
            cutoff = _GROWTH * low if 0 < low < _FAR * best.work_bound else math.inf
        else:
            # The quick search leaves little to gain, so the exact one starts at its plan.
            middle = (low + high) / 2 if high > _BISECTION_RATIO * low else high
            cutoff = middle if is_quick else max(middle, high / step)
        # The first cutoff that all cuts refute is low, so it is a cheap early bound.
        is_early = best.bound == best.work_bound and cuts.is_exact
        is_full = allowed is cuts.all and (not is_quick or is_early)
        if label := cuts.plan_below(cutoff, allowed, is_quick=not is_full):
            best.submit(_plan(label), label.time)
            step *= _STEP_GROWTH
        else:
            low = cutoff
            if cuts.is_exact and is_full:
                best.bound = cutoff


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the plan whose slowest stage is fastest."""
    assert instance.graph is not None
    cuts, stopped_by = _CutProgram(instance.graph, run), None
    best = WorkBoundIncumbent(graph_bound(instance.graph), run, run.budget.gap - 1e-6, TIE)
    try:
        for allowed, is_quick in cuts.searches():
            _bisect(best, cuts, allowed, is_quick=is_quick)
    except StoppedError:
        stopped_by = run.stopping()
    answer = replace(best.answer(), stopped_by=stopped_by)
    return certify_bound(instance, answer, best.work_bound, min(best.bound, best.target), run)
