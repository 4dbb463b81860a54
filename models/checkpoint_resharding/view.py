"""A resharding instance as arrays: the ranges that devices hold and that new shards want.

The ranges come in two numberings of the parameters. Plans use *storage order*, in which a
tensor-parallel rank may hold the same columns of many rows, a *strided* range. Counting uses *band
order* (see `bands.py`), which numbers such rows column by column so that no range needs a stride.
"""

import functools
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.bands import Bands
from planner.models.checkpoint_resharding.fields import Fields, State
from planner.models.checkpoint_resharding.ranges import Ranges, coalesce
from planner.models.checkpoint_resharding.shards import count_shards, layout_ranges
from planner.models.checkpoint_resharding.strided import Strided


@dataclass(frozen=True, eq=False)
class View:
    """The state, the devices and both layouts, with numbers in place of names.

    Devices are numbered consecutively: the old ones in order, then those that are only new. Plans
    refer to devices by these numbers.
    """

    state: State
    parameters: int
    """The number of parameters in the state."""
    weight: float
    """Bytes per parameter."""
    names: tuple[str, ...]
    """The name of every device."""
    old_devices: IntArray
    """The numbers of the devices in `devices.old`."""
    new_devices: IntArray
    """The numbers of the devices in `devices.new`."""
    node: IntArray
    """The node of every device, in ascending order."""
    shard_count: int
    """The number of new shards, including replicas; each needs a device of its own."""
    wanted_strided: Strided
    """The ranges of the new shards, in storage order; the owner is the shard."""
    held_strided: Strided
    """The ranges that the devices hold now, in storage order; the owner is the device."""

    @functools.cached_property
    def bands(self) -> Bands:
        """The conversion between storage order and band order."""
        return Bands(self.state, self.wanted_strided, self.held_strided)

    @functools.cached_property
    def wanted(self) -> Ranges:
        """The ranges of the new shards, in band order and sorted by shard."""
        return coalesce(self.bands.renumber(self.wanted_strided))

    @functools.cached_property
    def held(self) -> Ranges:
        """The ranges that the devices hold now, in band order and sorted by device."""
        return coalesce(self.bands.renumber(self.held_strided))

    @functools.cached_property
    def size(self) -> IntArray:
        """The number of parameters in each new shard."""
        return self.wanted.sizes(self.shard_count)

    @property
    def total(self) -> int:
        """The number of parameters in all new shards, including replicas."""
        return int(self.size.sum())


def compile_view(instance: Fields) -> View:
    """Return the arrays of an instance whose fields have been validated."""
    devices = instance.devices
    old_names = devices.old_names()
    new_names = devices.new_names()
    names = tuple(dict.fromkeys([*old_names, *new_names]))
    number_of = {name: number for number, name in enumerate(names)}
    old_devices = np.array([number_of[name] for name in old_names], dtype=np.int64)
    new_devices = np.array([number_of[name] for name in new_names], dtype=np.int64)

    state = instance.state
    parameters = round(state.count())
    new_shards = layout_ranges(state, instance.layout.new, parameters)
    old_shards = layout_ranges(state, instance.layout.old, parameters)
    return View(
        state=state,
        parameters=parameters,
        weight=state.bytes_per_parameter,
        names=names,
        old_devices=old_devices,
        new_devices=new_devices,
        node=np.arange(len(names), dtype=np.int64) // (devices.per_node or 1),
        shard_count=count_shards(instance.layout.new),
        wanted_strided=new_shards,
        # Old shard k is on the k-th old device.
        held_strided=old_shards.with_owners(old_devices),
    )
