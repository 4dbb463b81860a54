"""Placements of tensors and signatures of operators (OneFlow, arXiv 2110.15032, with order).

Both are layouts: a word and a turn per mesh dimension. Words of placements are `S0`, `S1`, ...
(split), `B` (broadcast) and `P` (partial). Words of signatures are a letter (split it), `B`
(repeat), `P` (add partial sums) and `P0`, `P1` (that operand of a product is partial). Dimensions
that split the same axis cut it in the order of their turns, from 0.
"""

import itertools
import math
import re
from collections.abc import Iterator, Sequence

from planner.models.operator_sharding.graph import Form, Shape

Layout = tuple[tuple[str, int], ...]
B, P = ("B", 0), ("P", 0)

_WORDS = {"R": "B", "Replicate": "B", "repeat": "B", "broadcast": "B", "Partial": "P"}


def is_split(word: str) -> bool:
    """Return whether a word cuts an axis."""
    return word[0] not in "BP*"


def in_order(words: Sequence[str]) -> Layout:
    """Return the layout whose dimensions cut from left to right."""
    return tuple((w, words[:at].count(w) if is_split(w) else 0) for at, w in enumerate(words))


def is_in_order(layout: Layout) -> bool:
    """Return whether dimensions cut from left to right, as in DTensor and OneFlow."""
    return layout == in_order([word for word, _ in layout])


def cutters(layout: Layout, word: str) -> list[int]:
    """Return the mesh dimensions that have a word, major first."""
    return [at for _, at in sorted((t, at) for at, (w, t) in enumerate(layout) if w == word)]


def ways(layout: Layout, sizes: Shape) -> int:
    """Return into how many pieces a layout cuts."""
    return math.prod(size for (word, _), size in zip(layout, sizes, strict=True) if is_split(word))


def placement_words(shape: Shape) -> dict[str, int]:
    """Return the words of a tensor, each with the length that its cuts must divide, or 0."""
    return {f"S{axis}": length for axis, length in enumerate(shape)} | {"B": 0, "P": 0}


def signature_words(form: Form) -> dict[str, int]:
    """Return the words of an operator, each with the length that its cuts must divide, or 0."""
    tensors = list(zip(form.letters, form.shapes, strict=True))
    lengths = {
        letter: math.gcd(*(shape[axes.index(letter)] for axes, shape in tensors if letter in axes))
        for letter in form.splittable
    }
    passing = {"matmul": ("P0", "P1"), "add": ("P",)}.get(form.kind, ())
    return lengths | dict.fromkeys(("B", *passing), 0)


def every_layout(words: dict[str, int], sizes: Shape) -> Iterator[Layout]:
    """Yield all layouts with even shards; along a dimension of size 1 there is only `B`."""
    for chosen in itertools.product(*(words if size > 1 else "B" for size in sizes)):
        groups = {w: [at for at, x in enumerate(chosen) if x == w] for w in chosen if is_split(w)}
        if any(words[w] % math.prod(sizes[at] for at in group) for w, group in groups.items()):
            continue
        for orders in itertools.product(*map(itertools.permutations, groups.values())):
            turns = {at: turn for order in orders for turn, at in enumerate(order)}
            yield tuple((word, turns.get(at, 0)) for at, word in enumerate(chosen))


def placement(form: Form, signature: Layout, slot: int) -> Layout:
    """Return the placement of an operand under a signature; slot -1 is the output."""
    letters = form.letters[slot]
    found = []
    for word, turn in signature:
        if word in letters:
            found.append((f"S{letters.index(word)}", turn))
        elif slot < 0:
            found.append(B if word == "B" else P)
        else:
            found.append(P if word in ("P", f"P{slot}") else B)
    return tuple(found)


def gradient(form: Form, signature: Layout, slot: int) -> Layout:
    """Return where the gradient of an operand appears, or that of the output (-1) is wanted.

    `B` and `P` change places, except where the operator is repeated.
    """
    pairs = zip(placement(form, signature, slot), signature, strict=True)
    return tuple(B if own == P or chosen == B else P if own == B else own for own, chosen in pairs)


def text(layout: Layout) -> str:
    """Return `S0 B`, or `S0.2 S0.1` where an axis is not cut from left to right."""
    words = [word for word, _ in layout]
    if is_in_order(layout):
        return " ".join(words)
    return " ".join(f"{w}.{t + 1}" if is_split(w) and words.count(w) > 1 else w for w, t in layout)


def parse(written: str, words: dict[str, int], letters: str, sizes: Shape) -> Layout:
    """Return the layout that a text writes; one entry stands for every dimension.

    An axis is named by its place (`S0`, `Shard(0)`) or its letter in `letters`. Raises `ValueError`
    with what is wrong.
    """
    entries = re.sub(r"\(dim=|\(sum\)|[()\[\]]", "", written).replace(",", " ").split()
    entries *= len(sizes) if len(entries) == 1 else 1
    if len(entries) != len(sizes):
        raise ValueError(
            f"`{written}` has {len(entries)} entries, but the mesh has {len(sizes)} dimensions"
        )
    names = dict(_WORDS)
    for axis, letter in enumerate(letters):
        names |= {letter: f"S{axis}", f"S{axis}": letter}
    read = []
    for at, entry in enumerate(entries):
        name, _, turn = re.sub("^S(?=[a-z]$)", "", entry.replace("Shard", "S")).partition(".")
        word = name if name in words else names.get(name, name)
        if word not in words or turn not in ("", "1", "2", "3", "4"):
            raise ValueError(f"`{entry}` is not one of {', '.join(words)}")
        read.append((word if sizes[at] > 1 else "B", int(turn or 5)))
    layout = []
    for at, (word, _) in enumerate(read):
        group = cutters(tuple(read), word)
        pieces = math.prod(sizes[each] for each in group)
        if words[word] % pieces:
            raise ValueError(
                f"`{word}` has length {words[word]} and cannot be split into {pieces} equal shards"
            )
        layout.append((word, group.index(at) if is_split(word) else 0))
    return tuple(layout)


def matches(layout: Layout, pin: Layout) -> bool:
    """Return whether a layout is the pinned one; a pin with `*` leaves the order open too."""
    if ("*", 0) not in pin:
        return layout == pin
    return all(want in ("*", word) for (word, _), (want, _) in zip(layout, pin, strict=True))
