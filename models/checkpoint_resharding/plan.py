"""Plans: which device gets which shard, and how the missing parameters reach it."""

from typing import Literal

from planner.models.base.arrays import IntArray, Integers
from planner.models.base.artefacts import Plan


class TransfersPlan(Plan):
    """Direct transfers of the missing data; what a device already holds stays there.

    Devices are numbered consecutively: the old ones in list order, then those that are only new.
    The columns from `sender` to `stop` have one entry per transfer.
    """

    kind: Literal["transfers"] = "transfers"
    device: Integers
    """Device of each new shard, including replicas."""
    sender: Integers
    receiver: Integers
    start: Integers
    """First parameter of the transfer, counted from 0."""
    stop: Integers
    """End of the transfer (exclusive)."""

    @property
    def amount(self) -> IntArray:
        """Parameters of each transfer."""
        return self.stop - self.start


class StridedPlan(Plan):
    """Direct transfers in which one entry stands for the same columns of many rows of a tensor.

    Transfer k sends `length[k]` parameters from each of `start[k] + r x stride[k]`, for r from 0 to
    `repeats[k]` - 1. Devices are numbered as in a plan of the kind `transfers`.
    """

    kind: Literal["strided_transfers"] = "strided_transfers"
    device: Integers
    """Device of each new shard, including replicas."""
    sender: Integers
    receiver: Integers
    start: Integers
    """First parameter of the transfer, counted from 0."""
    length: Integers
    """Consecutive parameters; within one row if they repeat."""
    repeats: Integers
    """Consecutive rows of one tensor; 1 for a plain range."""
    stride: Integers
    """Parameters of a row (of one of its `parts`); 0 for a plain range."""

    @property
    def amount(self) -> IntArray:
        """Parameters of each transfer."""
        return self.length * self.repeats


class StoragePlan(Plan):
    """Resharding through a universal checkpoint, regardless of what devices hold.

    The checkpoint is read and rewritten with one file per parameter, and every new shard is loaded
    from that (arXiv 2406.18820).
    """

    kind: Literal["storage"] = "storage"
    device: Integers
    """Device of each new shard, including replicas."""


DirectPlan = TransfersPlan | StridedPlan
ReshardingPlan = DirectPlan | StoragePlan
PLANS = (TransfersPlan, StoragePlan, StridedPlan)
