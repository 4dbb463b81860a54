"""Enumeration of the parallelism configurations that `search` allows, as columns of arrays.

There may be millions, so they are built as filtered Cartesian products, in three levels:

- A *style* fixes the categorical choices, so that one vectorised call gives all its costs.
- A *family* adds the degrees and the micro-batch size, which determine the costs of a layer.
- A *configuration* adds the number of pipeline stages and of chunks (virtual stages) per stage.

`candidates` yields the families of each style. `configurations_of` expands some families into
configurations, and `degrees_of` converts these from table rows into `Degrees` objects.
"""

from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple, Self

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.costs.layout import FSDP, Layout, Recompute, Sharding, Values
from planner.models.heterogeneous_training.costs.degrees import Degrees, with_loss_chunks
from planner.models.heterogeneous_training.input.frameworks import broken_rules
from planner.models.heterogeneous_training.search_space.combinations import (
    cross_join,
    degree_combinations,
    select_rows,
)
from planner.models.heterogeneous_training.view import View


class Style(NamedTuple):
    """The categorical choices of a family."""

    sharding: Sharding
    is_hybrid: bool
    """Whether FSDP shards over a subgroup of the replicas only (HSDP)."""
    recomputes: tuple[Recompute, ...]
    """The recomputation modes among which each stage chooses."""
    has_pipeline: bool
    """Whether there is more than one stage."""
    is_interleaved: bool
    loss_chunks: int | None
    """The number of pieces in which the loss is computed; `None` if that is not searched."""


class Families(NamedTuple):
    """A table with one row per family, and a column for each degree."""

    style: IntArray
    """Index into `styles`."""
    tensor: IntArray
    """The TP degree; the smallest one if each stage chooses its own."""
    data: IntArray
    context: IntArray
    """The context-parallel degree. A stage has `data` x `context` replicas."""
    expert: IntArray
    expert_tensor: IntArray
    """The TP degree within the experts."""
    shard_group: IntArray
    """The number of replicas that share the sharded state: all, unless the style is hybrid."""
    micro_batch: IntArray

    def take(self, rows: IntArray | BoolArray | slice) -> "Families":
        """Return the table of the given rows."""
        return Families._make(column[rows] for column in self)

    @property
    def stage_gpus(self) -> IntArray:
        """The number of GPUs of one stage."""
        return self.tensor * self.context * self.data


class Configurations(NamedTuple):
    """A table with one row per configuration."""

    family: IntArray
    """The row of the configuration's family in `Families`."""
    stages: IntArray
    interleave: IntArray
    """The number of chunks per stage."""
    bound: FloatArray
    """Lower bound on the iteration time, in seconds."""

    def take(self, rows: IntArray | BoolArray | slice) -> "Configurations":
        """Return the table of the given rows."""
        return Configurations._make(column[rows] for column in self)

    def by_bound(self) -> "Configurations":
        """Return the configurations in ascending order of their bounds."""
        return self.take(np.argsort(self.bound, kind="stable"))

    def doubling_batches(self, size: int) -> Iterator["Configurations"]:
        """Yield batches of `size`, 2 `size`, 4 `size`, ..., the lowest bounds first."""
        remaining = np.argsort(self.bound, kind="stable")
        while len(remaining):
            yield self.take(remaining[:size])
            remaining = remaining[size:]
            size *= 2

    @classmethod
    def concatenate(cls, tables: Sequence["Configurations"]) -> Self:
        """Return the rows of all tables, of which there may be none."""
        no_rows = np.zeros(0, np.int64)
        empty = cls(no_rows, no_rows, no_rows, np.zeros(0))
        return cls._make(map(np.concatenate, zip(empty, *tables, strict=True)))


def styles(view: View) -> list[Style]:
    """Return the styles that `search` offers."""
    schedules = []  # Pairs of `has_pipeline` and `is_interleaved`.
    if 1 in view.interleaves and 1 in view.stage_counts:
        schedules.append((False, False))
    if 1 in view.interleaves and view.stage_counts[-1] > 1:
        schedules.append((True, False))
    if view.interleaves[-1] > 1 and view.stage_counts[-1] > 1:
        schedules.append((True, True))

    # `per_stage` names the choices that may differ between stages. For these, a style holds all
    # options, instead of there being a style for each.
    if "recompute" in view.search.per_stage:
        recompute_choices = [tuple(view.recomputes)]
    else:
        recompute_choices = [(recompute,) for recompute in view.recomputes]

    offered = []
    for sharding in view.ranges.shardings:
        hybrid_choices = [False, True] if sharding in FSDP else [False]
        choices = product(hybrid_choices, recompute_choices, schedules, view.ranges.loss_chunks)
        for is_hybrid, recomputes, schedule, loss_chunks in choices:
            offered.append(Style(sharding, is_hybrid, recomputes, *schedule, loss_chunks))
    return offered


def variants(view: View, style: Style, families: Families) -> list[Layout]:
    """Return a layout for each TP degree and recomputation that a single stage may choose.

    The degrees of each layout are arrays with one entry per family.
    """
    tensors: list[Values] = [families.tensor]
    if "tensor" in view.search.per_stage:
        tensors = [np.full_like(families.tensor, tensor) for tensor in view.tensors]

    degrees: dict[str, Values] = families._asdict()
    del degrees["style"]
    degrees["micro_batches"] = view.batches(families.data, families.micro_batch)
    if not style.is_hybrid:
        degrees["shard_group"] = None  # In a layout, this means all replicas.

    return [
        Layout(
            recipe=with_loss_chunks(view.training, style.loss_chunks),
            **degrees | {"tensor": tensor},
            # Of all numbers of stages and chunks above 1, these give a layer its lowest costs: the
            # most passes then have a partner that hides their expert exchanges.
            pipeline=2 if style.has_pipeline else 1,
            interleave=max(view.search.interleave) if style.is_interleaved else 1,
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


def candidates(view: View) -> Iterator[tuple[Style, Families]]:
    """Yield the families of each style, whether or not the framework can run them."""
    ranges = view.ranges
    degrees = degree_combinations(view)  # Columns by name, all but `style` and `shard_group`.
    fully_sharded = degrees | {"shard_group": degrees["data"] * degrees["context"]}

    # The shard group of a hybrid style is a proper divisor of the replicas. Unless the user lists
    # the groups, `offers_hybrid` generally also requires one to fill an NVLink domain.
    hybrid = cross_join(degrees, shard_group=ranges.shard_groups)
    group = hybrid["shard_group"]
    replicas = hybrid["data"] * hybrid["context"]
    is_offered = ranges.offers_hybrid(group, hybrid["tensor"])
    hybrid = select_rows(hybrid, is_offered & (group < replicas) & (replicas % group == 0))

    for style_index, style in enumerate(styles(view)):
        columns = hybrid if style.is_hybrid else fully_sharded
        families = Families(style=np.full_like(columns["data"], style_index), **columns)

        min_stages = 2 if style.has_pipeline else 1
        is_allowed = families.stage_gpus * min_stages <= view.most_gpus
        if style.sharding in FSDP and not style.is_hybrid:
            # If the user lists shard groups, the number of replicas must be among them.
            is_allowed &= ranges.offers_full_sharding(families.shard_group)
        yield style, families.take(is_allowed)


def configurations_of(
    view: View, families: Families, rows: IntArray, bounds: FloatArray
) -> Configurations:
    """Return the configurations of some families that the batch, the layers and the GPUs allow.

    `rows` selects the families. `bounds` has a lower bound for each of them, which its
    configurations inherit.
    """
    selected = families.take(rows)
    all_styles = styles(view)

    # Properties of the families, as `[family, 1]`.
    batches = view.batches(selected.data, selected.micro_batch)[:, None]
    has_pipeline = np.array([x.has_pipeline for x in all_styles], bool)[selected.style, None]
    is_interleaved = np.array([x.is_interleaved for x in all_styles], bool)[selected.style, None]

    # Choose the number of stages. `is_possible` is `[family, stage count]`.
    stage_counts = np.array(
        [count for count in view.stage_counts if count <= view.layers], np.int64
    )
    is_possible = selected.stage_gpus[:, None] * stage_counts <= view.most_gpus
    is_possible &= has_pipeline == (stage_counts > 1)

    # The interleaved schedule needs the number of stages to divide that of the micro-batches.
    is_possible &= ~is_interleaved | (batches % stage_counts == 0)
    if view.search.every_cluster:
        # The user requires a plan to use every cluster that has GPUs. Each needs a stage, or a
        # replica of one if stages may span clusters.
        clusters_per_stage = selected.data if view.may_mix else np.ones_like(selected.data)
        is_possible &= clusters_per_stage[:, None] * stage_counts >= len(view.nonempty_clusters)
    if view.costs.needs_full_pipeline:  # TorchTitan rejects fewer micro-batches than stages.
        is_possible &= batches >= stage_counts
    if view.rules:
        is_possible &= _has_size_within_rules(view, selected.stage_gpus, stage_counts)
    family, stage_choice = np.nonzero(is_possible)
    stages = stage_counts[stage_choice]

    # For each such pipeline, choose the chunks per stage. Every chunk needs a layer, except that
    # with interleaving the embedding and the loss may each be a chunk of their own.
    # The tables are `[pipeline, chunk count]`.
    chunk_counts = np.array(view.interleaves)
    min_layers = stages[:, None] * chunk_counts - np.where(chunk_counts > 1, 2, 0)
    matches_style = is_interleaved[family] == (chunk_counts > 1)
    pipeline, chunk_choice = np.nonzero(matches_style & (min_layers <= view.layers))

    return Configurations(
        family=rows[family[pipeline]],
        stages=stages[pipeline],
        interleave=chunk_counts[chunk_choice],
        bound=bounds[family[pipeline]],
    )


def _has_size_within_rules(view: View, stage_gpus: IntArray, stage_counts: IntArray) -> BoolArray:
    """Return whether the rules may allow stages of these sizes, as `[family, stage count]`."""
    assert view.rules is not None
    pools = [pool for pool in view.nonempty_clusters if view.usable[pool]]
    ratio = view.tensors[-1] / view.tensors[0] if "tensor" in view.search.per_stage else 1

    ranges = [view.rules.stage_sizes(stages, pools, ratio) for stages in stage_counts.tolist()]
    fewest, most = np.reshape(ranges, (-1, 2)).T
    return np.asarray((fewest <= stage_gpus[:, None]) & (stage_gpus[:, None] <= most))


def degrees_of(view: View, families: Families, configs: Configurations) -> Iterator[Degrees]:
    """Yield the degrees of each configuration."""
    all_styles = styles(view)
    has_tensor_per_stage = "tensor" in view.search.per_stage

    family_rows = zip(*(column.tolist() for column in families.take(configs.family)), strict=True)
    schedules = zip(configs.stages.tolist(), configs.interleave.tolist(), strict=True)
    for row, (stages, interleave) in zip(family_rows, schedules, strict=True):
        style_index, tensor, data, context, expert, expert_tensor, shard_group, micro_batch = row
        style = all_styles[style_index]
        yield Degrees(
            tensors=tuple(view.tensors) if has_tensor_per_stage else (tensor,),
            recomputes=style.recomputes,
            data=data,
            context=context,
            expert=expert,
            expert_tensor=expert_tensor,
            sharding=style.sharding,
            shard_group=shard_group if style.is_hybrid else None,
            micro_batch=micro_batch,
            interleave=interleave,
            stages=stages,
            loss_chunks=style.loss_chunks,
        )
