"""Placements of tensors and signatures of operators on a device mesh.

This is the SBP notation of OneFlow (arXiv 2110.15032), extended by the order of splits. Both
placements and signatures are *layouts*, which have one pair (symbol, order) per mesh dimension.

The symbols of a tensor's *placement* are:

- `S0`, `S1`, ...: this axis of the tensor is split among the devices;
- `B` (broadcast): every device has a replica;
- `P` (partial): the tensor is the sum of the devices' values.

The symbols of an operator's *signature* are:

- a letter of its einsum equation: this axis is split in every tensor that has it;
- `B`: every device repeats the whole computation;
- `P`: an addition of partial sums;
- `P0`, `P1`: a product whose first or second operand is a partial sum.

If several mesh dimensions split the same axis, the one with order 0 splits it first, the one with
order 1 splits those shards again, and so on. All other entries have order 0.
"""

import itertools
import math
import re
from collections.abc import Iterator, Sequence

from planner.models.operator_sharding.graph import Form, Shape

Layout = tuple[tuple[str, int], ...]
B = ("B", 0)
P = ("P", 0)
ANY = ("*", 0)
"""In a *pin*, a layout that the user prescribes, this leaves a mesh dimension to the planner."""

OUTPUT = -1
"""The slot of an operator's output. Its operands have the slots 0, 1, ..."""

_SYNONYMS = {"R": "B", "Replicate": "B", "repeat": "B", "broadcast": "B", "Partial": "P"}
_PUNCTUATION = re.compile(r"\(dim=|\(sum\)|[()\[\]]")
"""What a written layout may add to its entries: `(dim=`, `(sum)`, and brackets."""
_ORDER_SUFFIXES = ("1", "2", "3", "4")
_NO_SUFFIX = 5
"""In a written layout, the suffix `.1` of `S0.1` says that this entry splits its axis first. An
entry without a suffix counts as `.5`, so it splits after all entries that have one."""


def symbols(layout: Layout) -> list[str]:
    """Return the symbol of each mesh dimension."""
    return [symbol for symbol, _ in layout]


def is_split(symbol: str) -> bool:
    """Return whether a symbol splits an axis."""
    return not symbol.startswith(("B", "P", "*"))


def split_axis(symbol: str) -> int:
    """Return the tensor axis that a placement symbol splits: 2 for `S2`."""
    return int(symbol[1])


def in_order(mesh_symbols: Sequence[str]) -> Layout:
    """Return the layout with these symbols in which mesh dimensions split from left to right."""
    layout = []
    for dimension, symbol in enumerate(mesh_symbols):
        order = mesh_symbols[:dimension].count(symbol) if is_split(symbol) else 0
        layout.append((symbol, order))
    return tuple(layout)


def is_in_order(layout: Layout) -> bool:
    """Return whether mesh dimensions split from left to right, as in DTensor and OneFlow."""
    return layout == in_order(symbols(layout))


def dimensions_with(layout: Layout, wanted: str) -> list[int]:
    """Return the mesh dimensions that have the `wanted` symbol, in the order of their splits."""
    ordered = sorted(
        (order, dimension) for dimension, (symbol, order) in enumerate(layout) if symbol == wanted
    )
    return [dimension for _, dimension in ordered]


def shard_count(layout: Layout, mesh_sizes: Shape) -> int:
    """Return into how many shards a layout splits a tensor, or the work of an operator."""
    return math.prod(
        size for (symbol, _), size in zip(layout, mesh_sizes, strict=True) if is_split(symbol)
    )


def placement_symbols(shape: Shape) -> dict[str, int]:
    """Map each symbol that a tensor may have to the length of the axis that it splits, or to 0."""
    splits = {f"S{axis}": length for axis, length in enumerate(shape)}
    return splits | {"B": 0, "P": 0}


def signature_symbols(form: Form) -> dict[str, int]:
    """Map each symbol that an operator may have to the length that it splits, or to 0."""
    # `form` describes an operator. It has the axis letters and the shape of each operand, and last
    # those of the output.
    tensors = list(zip(form.letters, form.shapes, strict=True))
    lengths = {}
    for letter in form.splittable:
        # An axis must split evenly in every tensor that has it. Its length can differ between them,
        # as that of the token axis does in the dispatch or combine of an expert layer.
        in_tensors = [shape[axes.index(letter)] for axes, shape in tensors if letter in axes]
        lengths[letter] = math.gcd(*in_tensors)
    lengths["B"] = 0

    # Only linear operators can work on partial sums.
    if form.kind == "matmul":
        lengths |= {"P0": 0, "P1": 0}
    elif form.kind == "add":
        lengths["P"] = 0
    return lengths


def every_layout(lengths: dict[str, int], mesh_sizes: Shape) -> Iterator[Layout]:
    """Yield all layouts with even shards, given the allowed symbols and the lengths they split."""
    # A mesh dimension of one device splits nothing, so `B` stands for all its symbols.
    options = [list(lengths) if size > 1 else ["B"] for size in mesh_sizes]
    for chosen in itertools.product(*options):
        dimensions_by_symbol: dict[str, list[int]] = {}
        for dimension, symbol in enumerate(chosen):
            if is_split(symbol):
                dimensions_by_symbol.setdefault(symbol, []).append(dimension)

        is_uneven = any(
            lengths[symbol] % math.prod(mesh_sizes[dimension] for dimension in dimensions)
            for symbol, dimensions in dimensions_by_symbol.items()
        )
        if is_uneven:
            continue

        # The mesh dimensions that split the same axis can do so in any sequence, and each axis
        # picks its sequence independently.
        sequences_by_axis = map(itertools.permutations, dimensions_by_symbol.values())
        for sequence_of_each_axis in itertools.product(*sequences_by_axis):
            orders = [0] * len(chosen)
            for dimensions in sequence_of_each_axis:
                for order, dimension in enumerate(dimensions):
                    orders[dimension] = order
            yield tuple(zip(chosen, orders, strict=True))


def placement(form: Form, signature: Layout, slot: int) -> Layout:
    """Return the placement that a signature implies for an operand, or for the `OUTPUT`."""
    letters = form.letters[slot]
    entries = []
    for symbol, order in signature:
        if symbol in letters:  # The operator splits an axis that this tensor has.
            entries.append((f"S{letters.index(symbol)}", order))
        elif slot == OUTPUT:
            # Splitting a contracted axis, or taking a partial operand, leaves a partial sum.
            entries.append(B if symbol == "B" else P)
        elif symbol in ("P", f"P{slot}"):  # The operator takes this operand as a partial sum.
            entries.append(P)
        else:
            entries.append(B)
    return tuple(entries)


def gradient(form: Form, signature: Layout, slot: int) -> Layout:
    """Return the placement of a gradient in the backward pass of an operator.

    The operator needs the gradient of its `OUTPUT`, and produces those of its operands.
    """
    entries = []
    for forward, signature_entry in zip(placement(form, signature, slot), signature, strict=True):
        if forward == P or signature_entry == B:
            # All terms of a sum have the same gradient, and so do repeated computations.
            entries.append(B)
        elif forward == B:
            # Each device used the replica for its own share of the work.
            entries.append(P)
        else:
            entries.append(forward)
    return tuple(entries)


def text(layout: Layout) -> str:
    """Return `S0 B`, or `S0.2 S0.1` if an axis is not split from left to right."""
    mesh_symbols = symbols(layout)
    if is_in_order(layout):
        return " ".join(mesh_symbols)

    entries = []
    for symbol, order in layout:
        needs_suffix = is_split(symbol) and mesh_symbols.count(symbol) > 1
        entries.append(f"{symbol}.{order + 1}" if needs_suffix else symbol)
    return " ".join(entries)


def parse(written: str, lengths: dict[str, int], letters: str, mesh_sizes: Shape) -> Layout:
    """Return the layout of a text such as `S0.2 S0.1`, `[b, h]` or `(Shard(dim=0), Replicate())`.

    `lengths` has the allowed symbols, each with the length that it splits. An axis may be named by
    its number or by its letter in `letters`. A single entry applies to every mesh dimension.
    Raises `ValueError` with a message for the user.
    """
    entries = _entries(written, len(mesh_sizes))

    # A placement names an axis by number and a signature by letter, so translate both ways.
    synonyms = dict(_SYNONYMS)
    for axis, letter in enumerate(letters):
        synonyms |= {letter: f"S{axis}", f"S{axis}": letter}

    with_suffixes = []
    for entry, size in zip(entries, mesh_sizes, strict=True):
        name, suffix = _name_and_suffix(entry)
        symbol = name if name in lengths else synonyms.get(name, name)
        if symbol not in lengths or suffix not in ("", *_ORDER_SUFFIXES):
            raise ValueError(f"`{entry}` is not one of {', '.join(lengths)}")
        if size == 1:
            symbol = "B"  # A single device splits nothing.
        with_suffixes.append((symbol, int(suffix or _NO_SUFFIX)))

    layout = _with_consecutive_orders(tuple(with_suffixes))
    _require_even_shards(layout, lengths, mesh_sizes)
    return layout


def _entries(written: str, dimensions: int) -> list[str]:
    """Split a written layout into one entry per mesh dimension, without punctuation.

    For example, `(Shard(dim=0), Partial(sum))` gives `Shard0` and `Partial`.
    """
    entries = _PUNCTUATION.sub("", written).replace(",", " ").split()
    if len(entries) == 1:
        entries *= dimensions
    if len(entries) != dimensions:
        raise ValueError(
            f"`{written}` has {len(entries)} entries, but the mesh has {dimensions} dimensions"
        )
    return entries


def _name_and_suffix(entry: str) -> tuple[str, str]:
    """Return the two parts of an entry: `Shard0.2` gives ("S0", "2"), and `Sh` gives ("h", "")."""
    short = entry.replace("Shard", "S")
    if re.fullmatch("S[a-z]", short):
        short = short.removeprefix("S")
    name, _, suffix = short.partition(".")
    return name, suffix


def _with_consecutive_orders(with_suffixes: Layout) -> Layout:
    """Turn suffixes into orders from 0: (("S0", 5), ("S0", 2)) gives (("S0", 1), ("S0", 0))."""
    layout = []
    for dimension, (symbol, _) in enumerate(with_suffixes):
        order = dimensions_with(with_suffixes, symbol).index(dimension) if is_split(symbol) else 0
        layout.append((symbol, order))
    return tuple(layout)


def _require_even_shards(layout: Layout, lengths: dict[str, int], mesh_sizes: Shape) -> None:
    for symbol in symbols(layout):
        shards = math.prod(mesh_sizes[dimension] for dimension in dimensions_with(layout, symbol))
        if lengths[symbol] % shards:
            raise ValueError(
                f"`{symbol}` has length {lengths[symbol]} and cannot be split into {shards} equal "
                "shards"
            )


def matches(layout: Layout, pin: Layout) -> bool:
    """Return whether a layout satisfies a pin; a pin with `*` also allows any order of splits."""
    if ANY not in pin:
        return layout == pin
    pairs = zip(symbols(layout), symbols(pin), strict=True)
    return all(pinned in ("*", symbol) for symbol, pinned in pairs)
