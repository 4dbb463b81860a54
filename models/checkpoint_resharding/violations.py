"""The feasibility checks of a resharding plan, each of which assumes that the earlier ones pass.

1. Placement: `plan.device[shard]` gives each new shard a new device of its own.
2. Transfers: each names two devices, and a range within the `view.parameters` of the state.
3. Coverage: every sender holds what it sends, and every device ends up with its whole shard.

Only a *direct* plan has transfers, as arrays with one entry each. A *strided* transfer sends
`repeats` ranges of `length` parameters, whose starts are `stride` apart. Devices are numbered as in
`view.names`.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Violation
from planner.models.checkpoint_resharding.bands import Bands
from planner.models.checkpoint_resharding.plan import (
    DirectPlan,
    ReshardingPlan,
    StridedPlan,
    TransfersPlan,
)
from planner.models.checkpoint_resharding.range_validation import MAX_PIECES
from planner.models.checkpoint_resharding.ranges import Ranges, uncovered
from planner.models.checkpoint_resharding.strided import Strided, rows_at
from planner.models.checkpoint_resharding.view import View

VIOLATIONS = {
    "unknown-device": (
        "The plan names a device that does not exist or is not a new device.",
        "`device: 9` of 8",
    ),
    "device-shared": ("Two shards are placed on one device.", "the same device listed twice"),
    "range-not-held": (
        "A device sends parameters that it does not hold.",
        "a sender without the range",
    ),
    "range-missing": (
        "A device still lacks parameters of its shard after all transfers.",
        "a missing transfer",
    ),
}

MAX_LISTED_VIOLATIONS = 20
"""The number of violations of one kind that are reported."""


def placement_violations(view: View, plan: ReshardingPlan) -> Iterator[Violation]:
    """Yield violations unless every shard has a new device of its own."""
    if len(plan.device) != view.shard_count:
        where = f"{len(plan.device)} devices for {view.shard_count} shards"
        yield _violation("plan-shape", "plan.device", where)
        return

    is_new = np.isin(plan.device, view.new_devices)
    for shard in np.flatnonzero(~is_new).tolist():
        where = f"shard {shard}: {int(plan.device[shard])} is not a new device"
        yield _violation("unknown-device", "plan.device", where)

    if is_new.all():
        devices, shard_counts = np.unique(plan.device, return_counts=True)
        for index in np.flatnonzero(shard_counts > 1).tolist():
            where = f"{view.names[devices[index]]}: {int(shard_counts[index])} shards"
            yield _violation("device-shared", "devices.new", where)


def transfer_violations(view: View, plan: DirectPlan) -> Iterator[Violation]:
    """Yield violations for columns of unequal length, unknown devices and invalid ranges."""
    column_names = ["sender", "receiver", "start"]
    if isinstance(plan, TransfersPlan):
        column_names += ["stop"]
    else:
        column_names += ["length", "repeats", "stride"]
    columns = {name: getattr(plan, name) for name in column_names}

    if len({len(column) for column in columns.values()}) > 1:
        lengths = ", ".join(f"{name} {len(column)}" for name, column in columns.items())
        yield _violation("plan-shape", "plan", lengths)
        return

    for name in ("sender", "receiver"):
        device = columns[name]
        for transfer in np.flatnonzero((device < 0) | (device >= len(view.names))).tolist():
            where = f"transfer {transfer}: {name} {int(device[transfer])}"
            yield _violation("unknown-device", f"plan.{name}", where)

    if isinstance(plan, StridedPlan):
        yield from _stride_violations(view, plan)
        return

    is_invalid = (plan.start < 0) | (plan.stop <= plan.start) | (plan.stop > view.parameters)
    for transfer in np.flatnonzero(is_invalid).tolist():
        where = f"transfer {transfer}: {int(plan.start[transfer])} to {int(plan.stop[transfer])}"
        yield _violation("range-outside", "plan.start", where)


def _stride_violations(view: View, plan: StridedPlan) -> Iterator[Violation]:
    """Yield violations for strided transfers that are empty, leave the state, or repeat wrongly."""
    # The length is compared with the space after the start, as start + length could overflow.
    start = plan.start.clip(0, view.parameters)
    is_inside = (plan.start >= 0) & (plan.length > 0) & (plan.length <= view.parameters - start)

    # A transfer is either a plain range, or the same columns in consecutive rows of one tensor.
    is_plain = (plan.repeats == 1) & (plan.stride == 0)
    # `rows` has the row in which each transfer starts, and the rows `remaining` from there on.
    rows = rows_at(view.state, start)
    follows_rows = (
        (plan.stride == rows.length)
        & (plan.length <= rows.start + rows.length - start)
        & (plan.repeats > 0)
        & (plan.repeats <= rows.remaining)
    )
    is_valid = is_inside & (is_plain | follows_rows)

    for index in np.flatnonzero(~is_valid).tolist():
        where = (
            f"transfer {index}: {int(plan.repeats[index])} x {int(plan.length[index])} parameters "
            f"from {int(plan.start[index])}, stride {int(plan.stride[index])}"
        )
        if is_inside[index]:
            where += "; repeats must follow the rows of one split tensor"
        yield _violation("range-outside", "plan.start", where)


def coverage_violations(view: View, plan: DirectPlan) -> Iterator[Violation]:
    """Yield the devices that send data they do not hold, and those whose shard stays incomplete."""
    # Every range has an integer *owner*. It is the device in `view.held_strided` (the old layout),
    # the shard in `view.wanted_strided` (the new layout), and the transfer's index in `transfers`.
    transfers = _transfer_ranges(plan)

    # Ranges can be compared only without strides, which `Bands` removes by renumbering the
    # parameters. A numbering suits only the ranges that it was built for, so build a new one.
    bands = Bands(view.state, view.wanted_strided, view.held_strided, transfers)
    pieces = max(
        bands.count(view.wanted_strided), bands.count(view.held_strided), bands.count(transfers)
    )
    # The limit protects memory, and so does not apply if the plan itself is as large.
    if pieces > max(MAX_PIECES, len(transfers)):
        where = f"the transfers split the state into {pieces:,} pieces, more than {MAX_PIECES:,}"
        yield _violation("plan-shape", "plan", where)
        return

    # `with_owners(array)` replaces owner k by array[k], here a device.
    devices = len(view.names)
    held = bands.renumber(view.held_strided)
    moved = bands.renumber(transfers)
    not_held = uncovered(needed=moved.with_owners(plan.sender), held=held, owner_count=devices)
    yield from _missing_data_violations(view, "range-not-held", "layout.old", not_held)

    held_afterwards = Ranges(
        owner=np.concatenate([held.owner, plan.receiver[moved.owner]]),
        start=np.concatenate([held.start, moved.start]),
        stop=np.concatenate([held.stop, moved.stop]),
    )
    wanted = bands.renumber(view.wanted_strided).with_owners(plan.device)
    not_received = uncovered(needed=wanted, held=held_afterwards, owner_count=devices)
    yield from _missing_data_violations(view, "range-missing", "layout.new", not_received)


def _transfer_ranges(plan: DirectPlan) -> Strided:
    index = np.arange(len(plan.start))
    if isinstance(plan, StridedPlan):
        return Strided(
            owner=index,
            start=plan.start,
            length=plan.length,
            repeats=plan.repeats,
            stride=plan.stride,
        )
    return Strided.plain(Ranges(owner=index, start=plan.start, stop=plan.stop))


def _missing_data_violations(
    view: View, code: str, field: str, missing: IntArray
) -> Iterator[Violation]:
    """Yield a violation for each of the first devices that lack `missing[device]` parameters."""
    for device in np.flatnonzero(missing)[:MAX_LISTED_VIOLATIONS].tolist():
        missing_bytes = int(missing[device]) * view.weight
        yield Violation(
            code=code, constraint=field, where=view.names[device], amount=missing_bytes, unit="B"
        )


def _violation(code: str, field: str, where: str) -> Violation:
    return Violation(code=code, constraint=field, where=where)
