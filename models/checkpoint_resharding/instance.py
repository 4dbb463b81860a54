"""The instance of checkpoint resharding: its fields, and the arrays that derive from them."""

import functools
from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.base.quantities import SIZE
from planner.models.base.readable import readable
from planner.models.checkpoint_resharding.fields import Fields
from planner.models.checkpoint_resharding.overlaps import Overlaps, count_overlaps
from planner.models.checkpoint_resharding.range_validation import check_ranges
from planner.models.checkpoint_resharding.validation import check_fields
from planner.models.checkpoint_resharding.view import View, compile_view


class CheckpointResharding(Fields):
    """Reshard `state` from `layout.old` on the old devices to `layout.new` on the new ones.

    Each new shard gets its own device, which receives what it does not yet hold. The first
    objective is the bytes moved, the second the transfer time.
    """

    @functools.cached_property
    def view(self) -> View:
        """Everything as arrays."""
        return compile_view(self)

    @functools.cached_property
    def overlaps(self) -> Overlaps:
        """How much of each new shard each new device holds already."""
        return count_overlaps(self.view)

    def summary(self) -> str:
        """Return one line: the state, the shards and the devices."""
        view = self.view
        size = readable(view.total * view.weight, SIZE)
        return (
            f"{view.parameters:.4g} parameters, {size} to place as "
            f"{view.shard_count:,} shards; {len(view.old_devices):,} old and "
            f"{len(view.new_devices):,} new devices"
        )

    def cross_check(self) -> Iterator[Issue]:
        """Yield errors that concern several entities, then those of the compiled ranges."""
        issues = list(check_fields(self))
        if issues:
            # The view can be compiled only from valid fields.
            yield from issues
        else:
            yield from check_ranges(self.view)
