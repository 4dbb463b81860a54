"""Diagnosis of an infeasible `model`: memory shortfall, broken framework rules, empty ranges.

The shortfall of a configuration is found by bisection on the memory added to every GPU, until a
relaxation of the stage placement can hold all layers. It is therefore a lower bound.
"""

import math
from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import product

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.input.frameworks import broken_rules
from planner.models.heterogeneous_training.proofs.layouts.period import fits_memory
from planner.models.heterogeneous_training.proofs.layouts.slots import (
    FINE,
    ConfigurationCosts,
    build_relaxation,
)
from planner.models.heterogeneous_training.proofs.layouts.table import FamilyTable
from planner.models.heterogeneous_training.search_space.families import (
    Configurations,
    candidates,
    variants,
)
from planner.models.heterogeneous_training.view import View

_MAX_BYTES = 2.0**53
_SAMPLED_FAMILIES = 300


def shortfalls(
    table: FamilyTable, configs: Configurations, precision: float, max_bytes: float = _MAX_BYTES
) -> tuple[Configurations, FloatArray]:
    """Return the configurations, reordered, and the shortfall of each in bytes per GPU.

    It is 0 where the model may fit, and infinite above `max_bytes`. `precision` is relative.
    """
    ordered, missing_bytes = [], [np.zeros(0)]
    for batch in table.batches(configs):
        inputs = table.costs(batch.family)
        fits = partial(_fits, table, batch, inputs)
        overflows, can_fit = ~fits(0.0), fits(max_bytes)
        low, high = np.ones(len(overflows)), np.full(len(overflows), max_bytes)
        while (overflows & can_fit & (high > low * (1 + precision))).any():
            middle = np.sqrt(low * high)
            is_enough = fits(middle)
            low, high = np.where(is_enough, low, middle), np.where(is_enough, middle, high)
        ordered.append(batch)
        missing_bytes.append(np.where(can_fit, np.where(overflows, low, 0), np.inf))
    return Configurations.concatenate(ordered), np.concatenate(missing_bytes)


def _fits(
    table: FamilyTable,
    configs: Configurations,
    inputs: ConfigurationCosts,
    extra_bytes: FloatArray | float,
) -> BoolArray:
    """Return whether each configuration may fit if every GPU has `extra_bytes` more memory."""
    larger = inputs._replace(costs=inputs.costs._replace(free=inputs.costs.free + extra_bytes))
    return fits_memory(build_relaxation(table.best_case, table.families, configs, larger, FINE))


def closest(table: FamilyTable) -> tuple[float, Degrees] | None:
    """Return the smallest shortfall and its configuration; `None` if none can run."""
    if table.closest is not None:
        return table.closest
    families = np.flatnonzero(np.isfinite(table.bounds))
    families = families[np.argsort(table.shortfall[families], kind="stable")]
    # A coarse pass over the likeliest families limits the precise pass over all of them.
    sample = table.configurations(families[:_SAMPLED_FAMILIES])
    _, sampled = shortfalls(table, sample, precision=0.02)
    max_bytes = min(1.03 * sampled.min(initial=math.inf) + 1, _MAX_BYTES)
    configs = table.configurations(families[table.shortfall[families] <= max_bytes])
    configs, shortfall = shortfalls(table, configs, math.inf, max_bytes)
    configs, shortfall = shortfalls(table, configs.take(np.isfinite(shortfall)), 1e-3, max_bytes)
    if len(shortfall):
        least = float(shortfall.min())
        table.closest = least, next(table.degrees(configs.take(shortfall == least)))
    return table.closest


def obstacles(view: View) -> list[tuple[str, str, int]]:
    """Return the field and text of the rules that most families break, and how many do.

    Where all break the same rule, the others do not matter.
    """
    counts, total = Counter[tuple[str, str]](), 0
    for style, families in candidates(view):
        total += len(families.data)
        layout = variants(view, style, families)[0]
        for rule in broken_rules(view.transformer, view.prices.sequence, layout):
            is_broken = np.broadcast_to(rule.is_broken, families.data.shape)
            counts[rule.field, rule.text] += int(is_broken.sum())
    min_count = total if total and total in counts.values() else 1
    return [(*rule, count) for rule, count in counts.most_common(3) if count >= min_count]


def out_of_range(view: View) -> Iterator[tuple[str, str]]:
    """Yield the fields whose every value is too large or indivisible, each with the reason."""
    ranges, stages, chunks = view.ranges, view.pipelines[0], view.interleaves[0]
    if not view.gpus:
        yield "clusters", "no cluster has a node"
        return
    gpus = view.tensors[0] * ranges.contexts[0] * view.datas[0] * stages
    if gpus > view.most_gpus:
        degrees = "the smallest TP, CP, DP and PP degrees"
        yield "search", f"{degrees} need {gpus:,} GPUs of {view.most_gpus:,}"
    if (gpus := ranges.experts[0] * ranges.expert_tensors[0]) > max(view.usable):
        yield "search.expert", f"the experts need {gpus:,} GPUs in one cluster"
    batches = product(view.datas, view.micro_batches)
    if all(view.indivisible(data, micro_batch, 1, 1) for data, micro_batch in batches):
        yield "training.global_batch", "no DP x micro-batch size divides the global batch"
    stages = max(stages, min(chunks, 2))
    empty_chunks = 2 if chunks > 1 else 0  # The embedding and the loss need no layers.
    if stages * chunks - empty_chunks > view.layers:
        field = "search.interleave" if chunks > 1 else "search.pipeline"
        yield field, f"{view.layers} layers are too few for {stages * chunks:,} chunks"
    if view.search.every_cluster and not view.may_mix and view.pipelines[-1] < len(view.alive):
        yield (
            "search.every_cluster",
            "there are fewer stages than clusters, and no stage spans clusters",
        )
