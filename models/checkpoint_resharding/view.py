"""An instance as arrays: ranges of the devices before, ranges of the shards to place."""

import functools
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.bands import Bands
from planner.models.checkpoint_resharding.fields import Fields, State
from planner.models.checkpoint_resharding.ranges import Ranges, tidy
from planner.models.checkpoint_resharding.shards import count_slots, layout_ranges
from planner.models.checkpoint_resharding.strided import Strided


@dataclass(frozen=True, eq=False)
class View:
    """State and devices by number.

    Devices are numbered through: the old ones in order, then those that are only new. Plans name
    them by this number.
    """

    state: State
    parameters: int
    weight: float
    """Bytes per parameter."""
    names: tuple[str, ...]
    """Name of every device."""
    old: IntArray
    new: IntArray
    """Device numbers of the two lists."""
    node: IntArray
    """Node of every device."""
    slots: int
    """Shards to place, copies included; each needs a device of its own."""
    shards: Strided
    """What each new shard holds, in the order of storage; the owner is the shard."""
    stored: Strided
    """What each device holds now, in the order of storage; the owner is the device."""

    @functools.cached_property
    def bands(self) -> Bands:
        """The numbering of the parameters in which both layouts are few plain ranges."""
        return Bands(self.state, self.shards, self.stored)

    @functools.cached_property
    def wanted(self) -> Ranges:
        """`shards` in the numbering of `bands`."""
        return tidy(self.bands.renumber(self.shards))

    @functools.cached_property
    def held(self) -> Ranges:
        """`stored` in the numbering of `bands`."""
        return tidy(self.bands.renumber(self.stored))

    @functools.cached_property
    def size(self) -> IntArray:
        """Parameters of each new shard."""
        return self.wanted.sizes(self.slots)

    @property
    def total(self) -> int:
        """Parameters of all new shards, copies included."""
        return int(self.size.sum())


def compile_view(instance: Fields) -> View:
    """Return the arrays of an instance whose fields have been checked."""
    devices = instance.devices
    number: dict[str, int] = {}
    lists = [
        np.array([number.setdefault(name, len(number)) for name in names], dtype=np.int64)
        for names in (devices.old_names(), devices.new_names())
    ]
    state = instance.state
    parameters = round(state.count())
    return View(
        state=state,
        parameters=parameters,
        weight=state.bytes_per_parameter,
        names=tuple(number),
        old=lists[0],
        new=lists[1],
        node=np.arange(len(number), dtype=np.int64) // (devices.per_node or 1),
        slots=count_slots(instance.layout.new),
        shards=layout_ranges(state, instance.layout.new, parameters),
        stored=layout_ranges(state, instance.layout.old, parameters).of(lists[0]),
    )
