"""The input of batch overlap, and the enumeration of the ways to split each batch.

The times of a layer's operations are either measured at some token counts (`operations`), or
estimated for any count by a roofline (`estimate`). A *split* gives the tokens of each part of a
batch in descending order: (256,) is the unsplit batch, and (128, 128) its halves. Measured times
are never interpolated, so every part must then have a measured size. `Fields.layer` turns a split
into a cyclic scheduling problem, whose *period* is the time per layer.
"""

from collections.abc import Iterator
from functools import cache, cached_property
from itertools import islice, product
from typing import Annotated, Literal

import numpy as np
from pydantic import Field

from planner.models.base.instance import Instance
from planner.models.base.numbers import NUMBER, WHOLE
from planner.models.base.quantities import DURATION, Quantity
from planner.models.base.record import ListValidator, Name, Record
from planner.models.batch_overlap.layer import Layer
from planner.models.batch_overlap.roofline import Estimate, TimedOperation

# Limits on the size of an instance.
MAX_TOKENS = 2**20
MAX_SPLITS = 5_000
"""Splits of all batch sizes together."""
MAX_TASKS = 128
"""Operations of all parts of one batch together."""

Tokens = Annotated[int, Field(strict=True, ge=1, le=MAX_TOKENS), WHOLE]
Parts = Annotated[int, Field(strict=True, ge=1, le=8), WHOLE]
Time = Annotated[float, Field(gt=0), Quantity(DURATION)]
Split = tuple[int, ...]
_LISTED = ListValidator(lambda value: value if isinstance(value, list | tuple) else [value])
"""Accepts a single value in place of a list."""


class Operation(Record):
    """A kernel or a collective of one layer."""

    name: Name
    """A unique name."""
    resource: Name
    """The resource that it uses exclusively, such as `compute`, `memory` or `network`."""
    times: Annotated[dict[Tokens, Time], Field(min_length=1, max_length=256)]
    """Measured time by number of tokens; all operations need the same token counts."""
    after: tuple[Name, ...] | None = None
    """Earlier operations that it depends on; by default the previous one."""


class Choices(Record):
    """How a batch may be split."""

    parts: Annotated[tuple[Parts, ...], Field(min_length=1), _LISTED] = (1, 2)
    """Allowed numbers of parts (micro-batches); 1 is the unsplit batch."""


class Fields(Instance):
    """The fields of an instance."""

    problem: Literal["batch_overlap"]
    """Name of the problem in the catalog."""
    schema_version: Literal[1, 2]
    batch: Annotated[tuple[Tokens, ...], Field(max_length=256), _LISTED] = ()
    """Batch size in tokens, or a list of sizes to plan separately. By default every measured size,
    or with `estimate` the largest batch that fits in memory.
    """
    operations: tuple[Operation, ...] = ()
    """The operations of one layer, in launch order."""
    estimate: Estimate | None = None
    """A roofline estimate from data sheets, instead of `operations`."""
    choices: Choices = Choices()
    """How a batch may be split."""
    slowdown: dict[Name, Annotated[float, Field(ge=1, le=100), NUMBER]] = Field(default={})
    """Per resource, the slowdown factor while the batch is split; 1 for one that is not listed."""
    custom_runtime: bool = False
    """Whether your runtime supports any split and order. If not, the answer says where vLLM and
    SGLang cannot follow the plan, and what they gain.
    """

    @cached_property
    def batches(self) -> list[int]:
        """The batch sizes to plan, in ascending order."""
        if self.estimate is not None and not self.batch:
            return [min(int(self.estimate.largest_batch), MAX_TOKENS)]
        return sorted(set(self.batch or self.operations[0].times))

    @cached_property
    def names(self) -> list[str]:
        """The names of the operations, in launch order."""
        return [op.name for op in self._timed_operations(self.batches[0])]

    @cached_property
    def resources(self) -> list[str]:
        """The names of the resources, in order of first use."""
        operations = self._timed_operations(self.batches[0])
        return list(dict.fromkeys(op.resource for op in operations))

    @cached_property
    def splits(self) -> dict[int, list[Split]]:
        """The allowed splits of each batch size; those with fewer and more even parts come first.

        The enumeration stops at one split more than `MAX_SPLITS`, which validation then reports.
        """
        by_batch: dict[int, list[Split]] = {batch: [] for batch in self.batches}
        for split in islice(self._all_splits(), MAX_SPLITS + 1):
            by_batch[sum(split)].append(split)
        return by_batch

    @property
    def is_dense(self) -> bool:
        """Whether the model is known to have no experts; measured operations do not tell."""
        model = self.estimate.model if self.estimate else None
        return model is not None and model.active >= model.parameters

    def loads(self) -> dict[Split, float]:
        """Return for every split a lower bound on its period in seconds.

        The bound is the work of the busiest resource, or the longest chain of operations in a part.
        """
        # `self.layer(split).load` is this bound, but there are far fewer part sizes than splits, so
        # each size is timed once. It is timed as one of two equal parts, because `slowdown` applies
        # only to a split batch.
        two_parts_of = cache(lambda size: self.layer((size, size)))

        def load(split: Split) -> float:
            if len(split) == 1:
                return self.layer(split).load
            # Seconds of work [resources]. Each layer of two parts has twice the work of one.
            busy = np.sum([two_parts_of(size).busy for size in split], axis=0) / 2
            critical_paths = [two_parts_of(size).critical_path for size in split]
            return max(float(busy.max()), *critical_paths)

        return {split: load(split) for splits in self.splits.values() for split in splits}

    def halves(self, batch: int) -> Split | None:
        """Return the two halves of a batch, or `None` if their times are not known."""
        split = (batch - batch // 2, batch // 2)
        has_times = all(set(split) <= operation.times.keys() for operation in self.operations)
        return split if batch > 1 and has_times else None

    def server_period(self, threshold: int | None) -> float:
        """Return the mean seconds per layer if batches from `threshold` tokens on run as halves.

        The halves alternate, as in vLLM. A batch without times for its halves counts as unsplit,
        and so do all batches if `threshold` is `None`.
        """
        periods = []
        for batch in self.batches:
            split: Split = (batch,)
            if threshold is not None and batch >= threshold:
                split = self.halves(batch) or split
            round_robin = self.layer(split).in_turns()
            periods.append(round_robin.period)
        return float(np.mean(periods))

    def layer(self, split: Split) -> Layer:
        """Return the scheduling problem of a split; `slowdown` applies if it has several parts."""
        is_split = len(split) > 1
        slowdown = self.slowdown if is_split else {}
        times = []  # Seconds [parts, operations].
        for tokens in split:
            operations = self._timed_operations(tokens, is_part=is_split)
            times.append([op.seconds * slowdown.get(op.resource, 1) for op in operations])

        # Operations use the same resources in every part, so those of the last part serve for all.
        resource_indices = [self.resources.index(op.resource) for op in operations]

        # An operation waits for the previous one, unless it names its predecessors.
        after = [[index - 1] if index else [] for index in range(len(self.names))]
        for index, operation in enumerate(self.operations):
            if operation.after is not None:
                after[index] = [self.names.index(name) for name in operation.after]

        return Layer(np.array(times), np.array(resource_indices), after)

    def _timed_operations(self, tokens: int, *, is_part: bool = False) -> list[TimedOperation]:
        """Return the name, resource and seconds of each operation for a number of tokens.

        `is_part` tells the roofline that other parts run concurrently and share memory bandwidth.
        """
        if self.estimate is not None:
            return self.estimate.operations(tokens, is_part=is_part)
        return [TimedOperation(op.name, op.resource, op.times[tokens]) for op in self.operations]

    def _all_splits(self) -> Iterator[Split]:
        part_counts = sorted(set(self.choices.parts))
        batches_and_parts = product(self.batches, part_counts)
        if self.operations:
            measured = _MeasuredSplits(sorted(self.operations[0].times), max(part_counts))
            for batch, parts in batches_and_parts:
                yield from measured.splits(batch, parts, max_size=batch)
        else:
            for batch, parts in batches_and_parts:
                yield from _estimated_splits(batch, parts)


class _MeasuredSplits:
    """Enumerates the ways to write a batch size as a sum of measured sizes."""

    def __init__(self, sizes: list[int], max_parts: int) -> None:
        self.sizes = sizes

        # Subset sums as bit sets: bit t of reachable[p] is set if p sizes can add up to t tokens.
        # The sizes 1 and 3 set the bits 2, 4 and 6 of reachable[2].
        self.reachable = [1]
        for _ in range(max_parts - 1):
            totals = 0
            for size in sizes:
                totals |= self.reachable[-1] << size
            self.reachable.append(totals)

    def splits(self, tokens: int, parts: int, max_size: int) -> Iterator[Split]:
        """Yield the splits of `tokens` into `parts` descending sizes of at most `max_size`."""
        if not parts:
            yield ()
            return

        for size in self.sizes:
            can_be_largest = size <= min(tokens, max_size) and tokens <= parts * size
            if not can_be_largest:
                continue
            is_rest_reachable = (self.reachable[parts - 1] >> (tokens - size)) & 1
            if is_rest_reachable:
                for smaller_sizes in self.splits(tokens - size, parts - 1, max_size=size):
                    yield (size, *smaller_sizes)


def _estimated_splits(batch: int, parts: int) -> Iterator[Split]:
    """Yield a selection of splits: the roofline can time any size, and all would be too many."""
    if parts == 2:
        # The smaller part has one to four eighths of the batch.
        smaller_sizes = {batch * eighths // 8 for eighths in (1, 2, 3, 4)} - {0}
        for size in sorted(smaller_sizes, reverse=True):
            yield (batch - size, size)
    elif parts <= batch:
        # Only the even split, whose sizes differ by at most one token.
        yield tuple((batch + part) // parts for part in reversed(range(parts)))
