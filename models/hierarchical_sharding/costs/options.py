"""Per-layer sharding options and their costs: the items of a multiple-choice knapsack.

In a mixed plan, every layer picks one option of its class (its set of equally sized layers). Times
and state add up over the layers, whereas communication buffers and process groups are shared
between them.

An option consists of the sharding degrees (`plans`), whether gathered parameters are kept for the
backward pass (`keep`), and a family, which is a framework with a choice of bit widths. In a
`PlanBatch`, the degrees of a state are stored as an index, where 0 means replicated.
"""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.families import (
    PlanFamily,
    candidate_batches,
    plan_families,
)
from planner.models.hierarchical_sharding.costs.lattice import all_chains
from planner.models.hierarchical_sharding.costs.tables import state_bytes
from planner.models.hierarchical_sharding.frameworks.precision import UNIFORM_ONLY
from planner.models.hierarchical_sharding.hierarchy.divisors import PlanBatch, batch_of, vectors_of
from planner.models.hierarchical_sharding.plan import Sharding
from planner.models.hierarchical_sharding.view import Layers, View

FORWARD, BACKWARD, ONCE, STATE = range(4)
"""Columns of `LayerOptions.terms`: seconds of communication in the forward and backward pass of a
micro-batch, seconds once per step, and bytes of state."""
TERMS = 4
GATHER, SCATTER = 1, 2
"""Bit flags: the option needs an all-gather buffer, or a reduce-scatter buffer."""
BUFFER_SETS = (0, GATHER, SCATTER, GATHER | SCATTER)
_COLUMNS = ("keep", "terms", "buffers", "family")
"""The fields of `LayerOptions` that are arrays."""


@dataclass(frozen=True, slots=True)
class LayerOptions:
    """Allowed shardings of one layer class; every array has one row per option."""

    layer: Layers
    families: tuple[PlanFamily, ...]
    plans: PlanBatch
    keep: NDArray[np.bool_]
    terms: FloatArray
    """Costs of a single layer, shape (options, TERMS)."""
    buffers: IntArray
    """One of `BUFFER_SETS`."""
    family: IntArray
    """Index into `families`."""

    def __len__(self) -> int:
        return len(self.keep)

    def sharding(self, option: int) -> Sharding:
        """Return an option as it is written in a plan."""
        family = self.families[int(self.family[option])]
        return family.sharding(self.plans, option, bool(self.keep[option]))

    def take(self, rows: IntArray) -> "LayerOptions":
        """Return the selected options."""
        columns = {name: getattr(self, name)[rows] for name in _COLUMNS}
        return replace(self, plans=self.plans.take(rows), **columns)


def per_layer_frameworks(view: View) -> tuple[str, ...]:
    """Return the frameworks of the policy that can shard each layer differently."""
    return tuple(name for name in view.frameworks if name not in UNIFORM_ONLY)


def option_batches(
    view: View, layer: Layers, *, costs_only: bool = False
) -> Iterator[LayerOptions]:
    """Yield the allowed options of a layer class, in the order of `all_chains`, which breaks ties.

    `costs_only` is faster: the order is arbitrary, and dominated options may be missing.
    """
    # Cost tables price a whole model, so they are given a model of just one such layer.
    single_layer = replace(layer, count=1)
    layer_view = replace(view, frameworks=per_layer_frameworks(view), layers=(single_layer,))
    families = plan_families(layer_view)
    if not families:
        return

    if costs_only:
        batches = candidate_batches(layer_view, prune=True)
    else:
        batches = all_chains(layer.fanout, secondary=view.secondary)

    # Replicated parameters need `keep=False`, whatever the policy allows.
    keeps = sorted({False, *view.keeps})
    for batch in batches:
        for keep in keeps:
            for index, family in enumerate(families):
                plans = batch.take(family.allowed_rows(batch, keep))
                yield LayerOptions(
                    layer=layer,
                    families=families,
                    plans=plans,
                    keep=np.full(len(plans), keep),
                    terms=_cost_terms(family, plans, keep),
                    buffers=_needed_buffers(plans, keep),
                    family=np.full(len(plans), index),
                )


def _cost_terms(family: PlanFamily, plans: PlanBatch, keep: bool) -> FloatArray:
    """Return the columns FORWARD, BACKWARD, ONCE and STATE, shape (plans, TERMS)."""
    time = family.costs.durations(plans, keep)
    backward = time.backward + time.gradients
    once = time.sync + time.update + time.optimizer

    shard_counts = [family.costs.vectors.product[state] for state in plans.states]
    memory = state_bytes(family.view, shard_counts, keep)
    return np.stack([time.forward, backward, once, memory], axis=1)


def _needed_buffers(plans: PlanBatch, keep: bool) -> IntArray:
    """Return the flags of each plan's buffers; kept parameters count as state instead."""
    gather = 0 if keep else np.where(plans.parameters > 0, GATHER, 0)
    return np.where(plans.gradients > 0, gather | SCATTER, gather)


def join_options(layer: Layers, batches: Sequence[LayerOptions]) -> LayerOptions:
    """Return the concatenation of any number of batches of one layer class."""
    if not batches:
        empty = np.zeros(0, dtype=np.int64)
        return LayerOptions(
            layer=layer,
            families=(),
            plans=batch_of(vectors_of(layer.fanout), empty, empty, empty, empty),
            keep=empty.astype(bool),
            terms=np.zeros((0, TERMS)),
            buffers=empty,
            family=empty,
        )

    plan_columns = [
        np.concatenate([getattr(batch.plans, name) for batch in batches])
        for name in PlanBatch.__slots__
    ]
    columns: dict[str, Any] = {
        name: np.concatenate([getattr(batch, name) for batch in batches]) for name in _COLUMNS
    }
    return replace(batches[0], plans=PlanBatch(*plan_columns), **columns)


def process_groups(options: LayerOptions, option: int) -> frozenset[Hashable]:
    """Return keys of an option's groups of more than one device, comparable between classes.

    A key holds a pair (stride, extent) for each level: the group has every stride-th child of a
    block of `extent` children. For example, (2, 8) stands for the GPUs 0, 2, 4 and 6 of a node.
    Both numbers are multiplied by the level's expert-parallel degree, because devices with other
    experts lie between those that share a state.
    """
    vectors = vectors_of(options.layer.fanout)
    plan = options.plans.take(slice(option, option + 1))

    # Each collective moves data between an inner and an outer sharding, its span. Spans do not
    # depend on the family, so the first one will do.
    keys = set()
    for span in options.families[0].spans(plan, bool(options.keep[option])):
        inner, outer = (vectors.vector(index.item()) for index in span)
        if inner == outer:
            continue

        key = []
        for stride, extent, experts in zip(inner, outer, options.layer.experts, strict=True):
            if extent > stride:
                key.append((stride * experts, extent * experts))
            else:
                key.append((1, 1))  # The group does not span this level.
        keys.add(tuple(key))
    return frozenset(keys)
