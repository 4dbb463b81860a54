"""Cross-field validation of checkpoint resharding, in two passes.

1. `check_fields` checks the state, the devices and each layout from the fields alone.
2. `check_ranges` runs if the first pass finds nothing. It builds the parameter ranges of both
   layouts, and checks that each layout covers the whole state.

Both passes count ranges before they build them, and refuse an instance that would exhaust memory.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.errors import Issue
from planner.models.base.sidecar import no_number
from planner.models.checkpoint_resharding.fields import (
    COLUMNS,
    MAX_PARAMETERS,
    Fields,
    Layout,
    ParallelLayout,
    RangesLayout,
    State,
)
from planner.models.checkpoint_resharding.overlaps import (
    count_owned_pieces,
    count_pairs,
    cut_points,
    on_new_devices,
)
from planner.models.checkpoint_resharding.ranges import Ranges, equal_pieces, uncovered
from planner.models.checkpoint_resharding.shards import count_pieces, count_shards
from planner.models.checkpoint_resharding.view import View

INPUT_ERRORS = {
    "state-size": (
        "The parameter count is not an integer, or is too large.",
        "`size: 100 B` with 12 bytes each",
        "Give a multiple of `bytes_per_parameter`.",
    ),
    "devices-missing": (
        "The old layout has more shards than there are old devices.",
        "8 shards, `old: 4`",
        "List the device of every shard.",
    ),
    "nodes-missing": (
        "A node bandwidth is given without `devices.per_node`.",
        "`node_bandwidth` without `per_node`",
        "Give `devices.per_node`.",
    ),
    "tensors-missing": (
        "A parallel layout needs `state.tensors`.",
        "`kind: parallel` with `parameters`",
        "Give `state.tensors`.",
    ),
    "tensor-indivisible": (
        "A tensor cannot be split evenly by the tensor-parallel degree.",
        "7 rows for `tensor: 2`",
        "Use a degree that divides it, or pad the vocabulary.",
    ),
    "layout-too-large": (
        "The layouts split the state into too many pieces.",
        "10,000 replicas before and after",
        "Describe fewer layers or fewer replicas.",
    ),
    "state-missing": (
        "Some parameters are in no shard.",
        "a gap between two ranges",
        "List every parameter in some shard.",
    ),
    "range-outside": (
        "A range of a shard or transfer is empty or outside the state.",
        "`start: 5, stop: 5`",
        "Keep ranges within the state.",
    ),
    "range-repeated": (
        "Two ranges of one shard overlap.",
        "0 to 10 and 5 to 15",
        "Make the ranges disjoint.",
    ),
}

MAX_DEVICES = 65_536
MAX_PIECES = 20_000_000
"""The maximum length of a list of ranges or overlaps, chosen to fit a small machine's memory."""
SIDES = ("old", "new")


def check_fields(instance: Fields) -> Iterator[Issue]:
    """Yield errors that can be seen before any range is built."""
    if instance.is_normalised:
        message = "this problem needs sizes and bandwidths in physical units"
        fix = "Remove `units: normalised` and write rates as `50 GB/s`."
        yield Issue(code="units-physical", loc=("units",), message=message, fix=fix)

    yield from _check_state(instance.state)
    yield from _check_devices(instance)
    for side in SIDES:
        layout = getattr(instance.layout, side)
        if isinstance(layout, ParallelLayout):
            yield from _check_parallel(instance.state, layout, side)
        elif isinstance(layout, RangesLayout):
            yield from _check_ranges_layout(layout, side, instance.state)


def check_ranges(view: View) -> Iterator[Issue]:
    """Yield errors for parameters that no shard holds, and for layouts with too many pieces."""
    # `view.held` (old layout) and `view.wanted` (new layout) are built on first use.
    range_count = max(view.bands.count(view.wanted_strided), view.bands.count(view.held_strided))
    if range_count > MAX_PIECES:
        yield _too_many_pieces(range_count)
        return

    whole_state = equal_pieces(view.parameters, 1)
    for side, ranges in (("old", view.held), ("new", view.wanted)):
        # Give all ranges to a single owner, and count the parameters that this owner lacks.
        union = Ranges(np.zeros_like(ranges.owner), ranges.start, ranges.stop)
        missing = uncovered(whole_state, union, owner_count=1).item()
        if missing:
            yield Issue(
                code="state-missing",
                loc=("layout", side),
                message=f"no shard holds {missing:,} of the {view.parameters:,} parameters",
                fix="List every parameter in some shard.",
            )

    # Solving cuts all ranges into pieces at each other's ends, and then pairs every piece of a new
    # shard with each new device that holds it. Both lists must fit in memory.
    cuts = cut_points(view.wanted, view.held)
    piece_count = count_owned_pieces(view.wanted, cuts) + count_owned_pieces(view.held, cuts)
    held_by_new_devices, _ = on_new_devices(view)
    pair_count = count_pairs(view.wanted, held_by_new_devices, cuts)
    longest_list = max(piece_count, pair_count)
    if longest_list > MAX_PIECES:
        yield _too_many_pieces(longest_list)


def _too_many_pieces(pieces: int) -> Issue:
    message = f"the two layouts share {pieces:,} pieces"
    fix = f"Describe part of the state or fewer replicas, for at most {MAX_PIECES:,} pieces."
    return Issue(code="layout-too-large", loc=("layout", "new"), message=message, fix=fix)


def _check_state(state: State) -> Iterator[Issue]:
    """Check that the state is given in exactly one form, with a valid number of parameters."""
    given = state.forms()
    if len(given) != 1:
        found = " and ".join(f"`{field}`" for field in given) or "none of them"
        yield Issue(
            code="one-of",
            loc=("state",),
            message=f"give exactly one of `parameters`, `size` and `tensors`; this gives {found}",
            fix="Keep one of the fields." if given else "Add one of the fields.",
        )
        return

    count = state.count()
    if count != round(count) or not 1 <= count <= MAX_PARAMETERS:
        yield Issue(
            code="state-size",
            loc=("state", given[0]),
            message=f"this gives {count:.17g} parameters",
            fix=f"Give an integer number of parameters from 1 to {MAX_PARAMETERS:.0e}; a size "
            "must be a multiple of `bytes_per_parameter`.",
        )


def _check_devices(instance: Fields) -> Iterator[Issue]:
    """Check the names and numbers of devices, and that a node bandwidth has nodes to apply to."""
    devices = instance.devices
    for field, names in (("old", devices.old_names()), ("new", devices.new_names())):
        loc = ("devices", field)
        for name in names.repeated():
            message = f"two devices are called `{name}`"
            fix = "Give each its own name."
            yield Issue(code="name-repeated", loc=loc, message=message, fix=fix)
        if len(names) > MAX_DEVICES:
            message = f"there are {len(names):,} devices"
            fix = f"Plan for at most {MAX_DEVICES:,} of them."
            yield Issue(code="devices-too-many", loc=loc, message=message, fix=fix)

    old_shards = _count_readable_shards(instance.layout.old)
    if old_shards > len(devices.old_names()):
        yield Issue(
            code="devices-missing",
            loc=("devices", "old"),
            message=f"the old layout has {old_shards:,} shards including replicas, and there are "
            f"{len(devices.old_names()):,} old devices",
            fix="List the device of every shard, or correct the layout.",
        )

    # Too few new devices are no input error: the solver reports the instance as infeasible.
    new_shards = _count_readable_shards(instance.layout.new)
    if new_shards > MAX_DEVICES:
        message = f"there are {new_shards:,} shards to place"
        fix = f"Plan for at most {MAX_DEVICES:,} of them."
        yield Issue(code="devices-too-many", loc=("layout", "new"), message=message, fix=fix)

    if instance.rates.node_bandwidth is not None and devices.per_node is None:
        message = "a node bandwidth needs the number of devices per node"
        fix = "Give `devices.per_node`, or remove the bandwidth."
        yield Issue(code="nodes-missing", loc=("rates", "node_bandwidth"), message=message, fix=fix)


def _count_readable_shards(layout: Layout) -> int:
    """Return the number of shards; 0 if the layout's table is malformed, which is its own error."""
    if isinstance(layout, RangesLayout) and list(_check_columns(layout, side="")):
        return 0
    return count_shards(layout)


def _check_parallel(state: State, layout: ParallelLayout, side: str) -> Iterator[Issue]:
    """Check that the tensor-parallel degree divides every tensor, and that the ranges will fit."""
    if not state.tensors:
        message = "a parallel layout needs the tensors of the state"
        fix = "Give `state.tensors`, or a layout of kind `flat` or `ranges`."
        yield Issue(code="tensors-missing", loc=("layout", side, "kind"), message=message, fix=fix)
        return

    for number, tensor in enumerate(state.tensors):
        # A replicated tensor is not split, and a vocabulary is padded until it divides.
        if tensor.split in ("replicated", "vocabulary"):
            continue

        axis = tensor.shape[-1] if tensor.split == "row" else tensor.shape[0]
        if axis % (tensor.parts * layout.tensor):
            yield Issue(
                code="tensor-indivisible",
                loc=("layout", side, "tensor"),
                message=f"`{tensor.name}` (state.tensors[{number}]) has {axis} entries along the "
                f"split axis, which cannot be divided into {tensor.parts} x {layout.tensor} "
                "pieces",
                fix="Use a degree that divides it, or `split: vocabulary` to pad the rows.",
            )
            return

    pieces = count_pieces(state, layout)
    if pieces > MAX_PIECES:
        message = f"the ranks hold up to {pieces:,} ranges"
        fix = f"Describe fewer layers; the limit is {MAX_PIECES:,} ranges."
        yield Issue(code="layout-too-large", loc=("layout", side), message=message, fix=fix)


def _check_ranges_layout(layout: RangesLayout, side: str, state: State) -> Iterator[Issue]:
    """Check a layout that lists its ranges, in the field `ranges` or in a file (`table`)."""
    given = [name for name in ("ranges", "table") if getattr(layout, name)]
    if len(given) != 1:
        found = "both" if given else "none of them"
        fix = "Keep one of the fields." if given else "Add one of the fields."
        message = f"give exactly one of `ranges` and `table`; this gives {found}"
        yield Issue(code="one-of", loc=("layout", side), message=message, fix=fix)
        return

    issues = list(_check_columns(layout, side))
    yield from issues
    if not issues:
        yield from _check_range_values(layout, side, state.count())


def _check_columns(layout: RangesLayout, side: str) -> Iterator[Issue]:
    """Check that a table has all its columns, as integer vectors of equal length."""
    if layout.table is None:
        return

    arrays = layout.table.content.arrays
    file = layout.table.file
    loc = ("layout", side, "table")
    fix = "Give the columns `shard`, `start` and `stop`, one integer per range in each."

    missing = [name for name in COLUMNS if name not in arrays]
    if missing:
        message = f"`{file}` has no `{missing[0]}`"
        yield Issue(code="sidecar-array", loc=loc, message=message, fix=fix)
        return

    are_vectors = all(arrays[name].ndim == 1 for name in COLUMNS)
    if not are_vectors or len({len(arrays[name]) for name in COLUMNS}) > 1:
        message = f"the columns of `{file}` have different lengths"
        yield Issue(code="sidecar-shape", loc=loc, message=message, fix=fix)

    for name in COLUMNS:
        column = arrays[name]
        is_integer = column.dtype.kind in "iu"  # signed or unsigned
        is_numeric = is_integer or column.dtype.kind == "f"
        if not is_integer or (column > np.iinfo(np.int64).max).any():
            message = f"`{name}` in `{file}` does not hold integers"
            if not is_numeric:
                message += f": {no_number(layout.table.content, name)}"
            yield Issue(code="sidecar-dtype", loc=loc, message=message, fix=fix)


def _check_range_values(layout: RangesLayout, side: str, parameters: float) -> Iterator[Issue]:
    """Check that the ranges are not too many, lie in the state, and are disjoint per shard."""
    shard, start, stop = layout.columns().T
    field = "ranges" if layout.table is None else "table"
    if len(shard) * layout.replicas > MAX_PIECES:
        message = f"there are {len(shard):,} ranges in {layout.replicas:,} replicas"
        fix = f"List fewer; the limit is {MAX_PIECES:,} including replicas."
        yield Issue(code="layout-too-large", loc=("layout", side), message=message, fix=fix)
        return

    is_invalid = (shard < 0) | (start < 0) | (stop <= start) | (stop > parameters)
    fix = f"Give shards from 0, and ranges with 0 <= start < stop <= {parameters:.17g}."
    if is_invalid.any():
        row = int(np.flatnonzero(is_invalid)[0])
        place = layout.table.content.place(row) if layout.table else f"row {row} (counted from 0)"
        message = (
            f"{int(is_invalid.sum())} ranges are empty or outside the state; the first is "
            f"{start[row]} to {stop[row]} of shard {shard[row]} in {place}"
        )
        yield Issue(code="range-outside", loc=("layout", side, field), message=message, fix=fix)
        return

    # If any ranges of a shard overlap, two neighbours do once they are sorted by shard and start.
    order = np.lexsort((start, shard))
    shard, start, stop = shard[order], start[order], stop[order]
    overlaps_next = np.flatnonzero((shard[1:] == shard[:-1]) & (start[1:] < stop[:-1]))
    if len(overlaps_next):
        row = int(overlaps_next[0])
        message = f"shard {shard[row]} has parameter {start[row + 1]} in two ranges"
        fix = "Make the ranges of a shard disjoint."
        yield Issue(code="range-repeated", loc=("layout", side, field), message=message, fix=fix)
