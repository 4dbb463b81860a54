"""Enumeration of the parallelism configurations that `search` allows, as columns of arrays.

There may be millions, so they are built as filtered Cartesian products, in three levels:

- A *style* fixes the categorical choices, so that one vectorised call gives all its costs.
- A *family* adds the degrees and the micro-batch size: all that a layer's costs depend on.
- A *configuration* adds the number of pipeline stages and of chunks per stage.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple, Self

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.costs.layout import FSDP, Layout, Recompute, Sharding, Values
from planner.models.heterogeneous_training.costs.degrees import Degrees, with_loss_chunks
from planner.models.heterogeneous_training.input.frameworks import broken_rules
from planner.models.heterogeneous_training.view import View


class Style(NamedTuple):
    """The categorical choices of a family."""

    sharding: Sharding
    is_hybrid: bool
    recomputes: tuple[Recompute, ...]
    has_pipeline: bool
    is_interleaved: bool
    loss_chunks: int | None


class Families(NamedTuple):
    """A table with one row per family."""

    style: IntArray
    """Index into `styles`."""
    tensor: IntArray
    """The TP degree; the smallest one if each stage chooses its own."""
    data: IntArray
    context: IntArray
    expert: IntArray
    expert_tensor: IntArray
    shard_group: IntArray
    """All replicas, unless the style is hybrid."""
    micro_batch: IntArray

    def take(self, which: IntArray | BoolArray | slice) -> "Families":
        """Return some of the families."""
        return Families._make(column[which] for column in self)

    @property
    def stage_gpus(self) -> IntArray:
        """GPUs of a stage."""
        return self.tensor * self.context * self.data


class Configurations(NamedTuple):
    """A table with one row per configuration."""

    family: IntArray
    stages: IntArray
    interleave: IntArray
    bound: FloatArray
    """Lower bound on the iteration time, in seconds."""

    def take(self, which: IntArray | BoolArray | slice) -> "Configurations":
        """Return some of the configurations."""
        return Configurations._make(column[which] for column in self)

    def by_bound(self) -> "Configurations":
        """Return the configurations in ascending order of their bounds."""
        return self.take(np.argsort(self.bound, kind="stable"))

    def doubling_batches(self, size: int) -> Iterator["Configurations"]:
        """Yield batches of `size`, 2 `size`, 4 `size`, ..., the lowest bounds first."""
        order = np.argsort(self.bound, kind="stable")
        while len(order):
            yield self.take(order[:size])
            order, size = order[size:], 2 * size

    @classmethod
    def concatenate(cls, parts: Sequence["Configurations"]) -> Self:
        """Return the rows of all tables."""
        none = np.zeros(0, np.int64)
        empty = cls(none, none, none, np.zeros(0))
        return cls._make(map(np.concatenate, zip(empty, *parts, strict=True)))


def styles(view: View) -> list[Style]:
    """Return the styles that `search` offers."""
    schedules = []  # Pairs of `has_pipeline` and `is_interleaved`.
    if 1 in view.interleaves and 1 in view.pipelines:
        schedules.append((False, False))
    if 1 in view.interleaves and view.pipelines[-1] > 1:
        schedules.append((True, False))
    if view.interleaves[-1] > 1 and view.pipelines[-1] > 1:
        schedules.append((True, True))
    is_per_stage = "recompute" in view.search.per_stage
    recomputes = [tuple(view.recomputes)] if is_per_stage else [(x,) for x in view.recomputes]
    return [
        Style(sharding, is_hybrid, recompute, *schedule, loss_chunks)
        for sharding in view.ranges.shardings
        for is_hybrid in ((False, True) if sharding in FSDP else (False,))
        for recompute in recomputes
        for schedule in schedules
        for loss_chunks in view.ranges.loss_chunks
    ]


def variants(view: View, style: Style, families: Families) -> list[Layout]:
    """Return the layouts among which a stage of these families chooses; degrees are arrays."""
    tensors: list[Values] = [families.tensor]
    if "tensor" in view.search.per_stage:
        tensors = [np.full_like(families.tensor, tensor) for tensor in view.tensors]
    degrees: dict[str, Values] = families._asdict()
    del degrees["style"]
    degrees["micro_batches"] = view.batches(families.data, families.micro_batch)
    if not style.is_hybrid:
        degrees["shard_group"] = None
    return [
        Layout(
            recipe=with_loss_chunks(view.training, style.loss_chunks),
            **degrees | {"tensor": tensor},
            # A layer's costs depend only on whether there are several stages or chunks.
            pipeline=2 if style.has_pipeline else 1,
            interleave=2 if style.is_interleaved else 1,
            sharding=style.sharding,
            recompute=recompute,
        )
        for tensor, recompute in product(tensors, style.recomputes)
    ]


def is_runnable(view: View, layout: Layout) -> BoolArray:
    """Return for each entry of a vectorised layout whether the framework supports it."""
    is_broken = np.zeros(np.shape(layout.tensor), bool)
    for rule in broken_rules(view.transformer, view.prices.sequence, layout):
        is_broken |= rule.is_broken
    return ~is_broken


def _max_stage_gpus(view: View) -> int:
    """Return the maximum number of GPUs in one stage."""
    return view.most_gpus if view.may_mix else max(view.usable)


def _cross_join(columns: dict[str, IntArray], **values: Sequence[int]) -> dict[str, IntArray]:
    """Return the Cartesian product of a table's rows with new columns of values."""
    rows = len(next(iter(columns.values()), [0]))
    old, *new = np.indices((rows, *map(len, values.values()))).reshape(len(values) + 1, -1)
    added = {name: np.array(x)[index] for (name, x), index in zip(values.items(), new, strict=True)}
    return _rows(columns, old) | added


def _rows(columns: dict[str, IntArray], which: IntArray | BoolArray) -> dict[str, IntArray]:
    return {name: column[which] for name, column in columns.items()}


def _stage_shapes(view: View) -> dict[str, IntArray]:
    """Return the combinations of TP, CP and DP for which there are enough GPUs."""
    tensors = view.tensors[:1] if "tensor" in view.search.per_stage else view.tensors
    table = _cross_join({}, tensor=tensors, context=view.ranges.contexts, data=view.datas)
    gpus = table["tensor"] * table["context"] * table["data"]
    return _rows(table, gpus <= _max_stage_gpus(view))


def count_families(view: View) -> int:
    """Estimate the number of families without listing them."""
    ranges = view.ranges
    expert_tensors = len(view.search.expert_tensor or ranges.expert_tensors[:2])
    others = len(view.micro_batches), len(ranges.experts), expert_tensors, len(view.recomputes)
    return len(_stage_shapes(view)["data"]) * math.prod(others)


def _degree_combinations(view: View) -> dict[str, IntArray]:
    """Return the degrees that suit the batch and the GPUs, without a shard group."""
    ranges = view.ranges
    table = _cross_join(_stage_shapes(view), micro_batch=view.micro_batches)
    if not view.training.pad:
        samples = table["data"] * table["micro_batch"]
        table = _rows(table, view.training.global_batch % samples == 0)
    table = _cross_join(table, expert=ranges.experts, expert_tensor=ranges.expert_tensors)
    widest = view.tensors[-1] if "tensor" in view.search.per_stage else table["tensor"]
    fits = table["expert"] * table["expert_tensor"] <= widest * table["context"] * table["data"]
    return _rows(table, fits & ranges.offers_expert_tensor(table["expert_tensor"], table["tensor"]))


def candidates(view: View) -> Iterator[tuple[Style, Families]]:
    """Yield the families of each style, whether or not the framework can run them."""
    ranges, degrees = view.ranges, _degree_combinations(view)
    fully_sharded = degrees | {"shard_group": degrees["data"] * degrees["context"]}
    hybrid = _cross_join(degrees, shard_group=ranges.shard_groups)
    group, replicas = hybrid["shard_group"], hybrid["data"] * hybrid["context"]
    is_offered = ranges.offers_hybrid(group, hybrid["tensor"])
    hybrid = _rows(hybrid, is_offered & (group < replicas) & (replicas % group == 0))
    for style_index, style in enumerate(styles(view)):
        columns = hybrid if style.is_hybrid else fully_sharded
        families = Families(style=np.full_like(columns["data"], style_index), **columns)
        min_stages = 2 if style.has_pipeline else 1
        keep = families.stage_gpus * min_stages <= view.most_gpus
        if style.sharding in FSDP and not style.is_hybrid:
            keep &= ranges.offers_full_sharding(families.shard_group)
        yield style, families.take(keep)


def configurations_of(
    view: View, families: Families, which: IntArray, bounds: FloatArray
) -> Configurations:
    """Return the configurations of some families that batch, layers and GPUs allow."""
    selected, all_styles = families.take(which), styles(view)
    batches = view.batches(selected.data, selected.micro_batch)
    has_pipeline = np.array([x.has_pipeline for x in all_styles], bool)[selected.style, None]
    is_interleaved = np.array([x.is_interleaved for x in all_styles], bool)[selected.style, None]
    stages = np.array([count for count in view.pipelines if count <= view.layers], np.int64)
    is_possible = selected.stage_gpus[:, None] * stages <= view.most_gpus
    is_possible &= has_pipeline == (stages > 1)
    is_possible &= ~is_interleaved | (batches[:, None] % stages == 0)
    if view.search.every_cluster:  # Each cluster needs a stage, or a replica of a mixed one.
        parts = (selected.data if view.may_mix else np.ones_like(selected.data))[:, None] * stages
        is_possible &= parts >= len(view.alive)
    if view.costs.needs_full_pipeline:
        is_possible &= batches[:, None] >= stages
    row, column = np.nonzero(is_possible)
    chunks = np.array(view.interleaves)
    # With interleaving, the embedding and the loss may each be a chunk without layers.
    needed = stages[column, None] * chunks - np.where(chunks > 1, 2, 0)
    pair, chunk = np.nonzero((is_interleaved[row] == (chunks > 1)) & (needed <= view.layers))
    return Configurations(which[row[pair]], stages[column[pair]], chunks[chunk], bounds[row[pair]])


def degrees_of(view: View, families: Families, configs: Configurations) -> Iterator[Degrees]:
    """Yield the degrees of each configuration."""
    all_styles, is_per_stage = styles(view), "tensor" in view.search.per_stage
    rows = zip(*(column.tolist() for column in families.take(configs.family)), strict=True)
    schedules = zip(configs.stages.tolist(), configs.interleave.tolist(), strict=True)
    for row, (stages, interleave) in zip(rows, schedules, strict=True):
        style_index, tensor, data, context, expert, expert_tensor, shard_group, micro_batch = row
        yield Degrees(
            tensors=tuple(view.tensors) if is_per_stage else (tensor,),
            recomputes=all_styles[style_index].recomputes,
            data=data,
            context=context,
            expert=expert,
            expert_tensor=expert_tensor,
            sharding=all_styles[style_index].sharding,
            shard_group=shard_group if all_styles[style_index].is_hybrid else None,
            micro_batch=micro_batch,
            interleave=interleave,
            stages=stages,
            loss_chunks=all_styles[style_index].loss_chunks,
        )
