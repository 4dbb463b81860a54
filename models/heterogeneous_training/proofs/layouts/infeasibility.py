"""Diagnosis of an infeasible `model`: memory shortfall, broken framework rules, empty ranges.

The *shortfall* of a configuration is the memory that every GPU would need in addition. It is found
by bisection, until a relaxation of the stage placement can hold all layers, and is therefore a
lower bound.

`closest` finds the configuration with the smallest shortfall in a `FamilyTable`, which lists all
families with their costs. If no configuration can run at all, `out_of_range` and `obstacles` name
the input fields that are responsible.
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
from planner.models.heterogeneous_training.proofs.layouts.period.sweep import fits_memory
from planner.models.heterogeneous_training.proofs.layouts.slots.construction import build_relaxation
from planner.models.heterogeneous_training.proofs.layouts.slots.cost_arrays import (
    ConfigurationCosts,
)
from planner.models.heterogeneous_training.proofs.layouts.slots.positions import FINE
from planner.models.heterogeneous_training.proofs.layouts.table import FamilyTable
from planner.models.heterogeneous_training.search_space.families import (
    Configurations,
    candidates,
    variants,
)
from planner.models.heterogeneous_training.view import View

_MAX_BYTES = 2.0**53
"""The upper end of the bisection, far above any real shortfall."""
_SAMPLED_FAMILIES = 300
"""The number of families in the first, coarse pass of `closest`."""


def shortfalls(
    table: FamilyTable, configs: Configurations, precision: float, max_bytes: float = _MAX_BYTES
) -> tuple[Configurations, FloatArray]:
    """Return the configurations, reordered, and the shortfall of each in bytes per GPU.

    The shortfall is 0 where the model may fit, and infinite where it exceeds `max_bytes`.
    `precision` is relative; if it is infinite, only these two cases are detected.
    """
    batches = []
    batch_shortfalls = [np.zeros(0)]

    for batch in table.batches(configs):
        fits_with = partial(_fits, table, batch, table.costs(batch.family))
        overflows = ~fits_with(0.0)
        can_fit = fits_with(max_bytes)

        # The range covers many orders of magnitude, so it is split at its geometric mean.
        low = np.ones(len(overflows))
        high = np.full(len(overflows), max_bytes)
        while (overflows & can_fit & (high > low * (1 + precision))).any():
            middle = np.sqrt(low * high)
            is_enough = fits_with(middle)
            low = np.where(is_enough, low, middle)
            high = np.where(is_enough, middle, high)

        shortfall = np.where(overflows, low, 0)
        batches.append(batch)
        batch_shortfalls.append(np.where(can_fit, shortfall, np.inf))

    return Configurations.concatenate(batches), np.concatenate(batch_shortfalls)


def _fits(
    table: FamilyTable,
    configs: Configurations,
    inputs: ConfigurationCosts,
    extra_bytes: FloatArray | float,
) -> BoolArray:
    """Return whether each configuration may fit if every GPU has `extra_bytes` more memory."""
    costs = inputs.costs._replace(free_memory=inputs.costs.free_memory + extra_bytes)
    with_more_memory = inputs._replace(costs=costs)

    # The relaxation lets each stage have the best of any placement, so it rejects nothing that
    # fits. `FINE` is its tighter and slower resolution.
    relaxation = build_relaxation(
        table.best_case, table.families, configs, with_more_memory, FINE, forces_edges=False
    )
    return fits_memory(relaxation)


def closest(table: FamilyTable) -> tuple[float, Degrees] | None:
    """Return the smallest shortfall and its configuration; `None` if no configuration can run."""
    if table.closest is not None:  # The result of an earlier call.
        return table.closest

    # `table.bounds` bounds each family's time, and is finite if it can run, memory aside.
    families = np.flatnonzero(np.isfinite(table.bounds))
    # `table.shortfall` is a quick lower bound on each family's shortfall, without bisection.
    families = families[np.argsort(table.shortfall[families], kind="stable")]

    # A coarse pass over the likeliest families gives an upper limit on the smallest shortfall. The
    # margin of 3 % covers the precision of 2 %.
    sample = table.configurations(families[:_SAMPLED_FAMILIES])
    _, sampled_shortfall = shortfalls(table, sample, precision=0.02)
    max_bytes = min(1.03 * sampled_shortfall.min(initial=math.inf) + 1, _MAX_BYTES)

    # Discard the configurations above that limit, and bisect the others precisely.
    configs = table.configurations(families[table.shortfall[families] <= max_bytes])
    configs, shortfall = shortfalls(table, configs, precision=math.inf, max_bytes=max_bytes)
    configs = configs.take(np.isfinite(shortfall))
    configs, shortfall = shortfalls(table, configs, precision=1e-3, max_bytes=max_bytes)

    if len(shortfall):
        smallest = float(shortfall.min())
        table.closest = smallest, next(table.degrees(configs.take(shortfall == smallest)))
    return table.closest


def obstacles(view: View) -> list[tuple[str, str, int]]:
    """Return up to three framework rules that the most families break.

    Each is given by its input field, its text, and the number of families that break it.
    """
    breaking_families = Counter[tuple[str, str]]()
    family_count = 0

    # The families come in batches of one `style`, the choices that are not degrees (such as the
    # sharding). Each degree, such as `data`, is an array with one entry per family.
    for style, families in candidates(view):
        family_count += len(families.data)

        # Where stages may choose their own TP degree or recomputation, only the first is tested.
        layout = variants(view, style, families)[0]
        for rule in broken_rules(view.transformer, view.prices.sequence, layout):
            is_broken = np.broadcast_to(rule.is_broken, families.data.shape)
            breaking_families[rule.field, rule.text] += int(is_broken.sum())

    # If all families break the same rule, the rules that only some break do not matter.
    min_count = 1
    if family_count > 0 and family_count in breaking_families.values():
        min_count = family_count

    commonest = breaking_families.most_common(3)
    return [(field, text, count) for (field, text), count in commonest if count >= min_count]


def out_of_range(view: View) -> Iterator[tuple[str, str]]:
    """Yield the fields whose every value is too large or indivisible, each with the reason."""
    # The allowed values are sorted, so the first is the smallest.
    ranges = view.ranges
    stages = view.stage_counts[0]
    chunks = view.interleaves[0]

    if not view.gpus:
        yield "clusters", "no cluster has a node"
        return

    min_gpus = view.tensors[0] * ranges.contexts[0] * view.data_degrees[0] * stages
    if min_gpus > view.most_gpus:  # The most GPUs that the network lets one plan use.
        degrees = "the smallest TP, CP, DP and PP degrees"
        yield "search", f"{degrees} need {min_gpus:,} GPUs of {view.most_gpus:,}"

    min_expert_gpus = ranges.experts[0] * ranges.expert_tensors[0]
    if min_expert_gpus > max(view.usable):  # The GPUs of each cluster that one plan can use.
        yield "search.expert", f"the experts need {min_expert_gpus:,} GPUs in one cluster"

    # With one stage of one chunk, `indivisible` tests only the division of the batch.
    batch_splits = product(view.data_degrees, view.micro_batches)
    if all(view.indivisible(data, size, interleave=1, stages=1) for data, size in batch_splits):
        yield "training.global_batch", "no DP x micro-batch size divides the global batch"

    empty_chunks = 0
    if chunks > 1:
        stages = max(stages, 2)  # Interleaving needs a pipeline.
        empty_chunks = 2  # The embedding and the loss need no layers.
    if stages * chunks - empty_chunks > view.layers:
        field = "search.interleave" if chunks > 1 else "search.pipeline"
        yield field, f"{view.layers} layers are too few for {stages * chunks:,} chunks"

    # `every_cluster` requires a plan to use all clusters that have nodes. Unless a stage may span
    # clusters, that takes a stage for each.
    if (
        view.search.every_cluster
        and not view.may_mix
        and view.stage_counts[-1] < len(view.nonempty_clusters)
    ):
        reason = "there are fewer stages than clusters, and no stage spans clusters"
        yield "search.every_cluster", reason
