"""Header heuristics for wide CSV tables: which columns hold the array, and in which order."""

import re
from collections import Counter
from collections.abc import Sequence

_NUMBER = re.compile(r"\d{1,15}")
_SUMMARY = re.compile(
    r"(grand|row|sub)?(totals?|sum|summe|gesamt|all|mean|avg|average|median|min|max|std)"
    r"(tokens|load|count)?"
)
_BOOKKEEPING = re.compile(r"unnamed#|index|id|row|time(stamp)?|date|iter(ation)?|(im)?balance")
_AXIS = re.compile(r"(e|exp|expert|l|layer|slot|g|gpu|cuda|device|rank)?#")


def form_of(label: str) -> str:
    """Normalise case and punctuation, with `#` for each number: `Expert_12` gives `expert#`."""
    return re.sub(r"[^\w#]|_", "", _NUMBER.sub("#", label.casefold().replace("#", "")))


def is_summary(label: str) -> bool:
    """Return whether a label names a total or another statistic of the others."""
    return _SUMMARY.fullmatch(form_of(label)) is not None


def is_index(label: str) -> bool:
    """Return whether a label counts experts, layers, slots or GPUs, unlike a host name."""
    return _AXIS.fullmatch(form_of(label)) is not None


def counters(labels: Sequence[str]) -> list[tuple[int, ...]]:
    """Return, for each number that varies between the labels, its value in every label.

    `l3_e0, l3_e1` give `[(0, 1)]`. There are none unless all labels hold equally many numbers.
    """
    numbers = [tuple(map(int, _NUMBER.findall(label))) for label in labels]
    if len(set(map(len, numbers))) != 1:
        return []
    places = list(zip(*numbers, strict=True))
    return [values for values in places if len(set(values)) > 1] or places[-1:]


def numbers_of(labels: Sequence[str]) -> tuple[int, ...] | None:
    """Return the number that identifies each label, or `None` if they are plain names."""
    varying = counters(labels)
    if len(varying) != 1:
        return None
    (numbers,) = varying
    forms = set(map(form_of, labels))
    is_range = sorted(numbers) == list(range(len(labels)))
    return numbers if len(forms) == 1 or is_range else None


def array_columns(headings: Sequence[str], width: int | None) -> list[str]:
    """Return the headings that belong to the array, which has `width` columns if that is known."""
    kept = [
        name for name in headings if not (is_summary(name) or _BOOKKEEPING.fullmatch(form_of(name)))
    ]
    if len(kept) == width or numbers_of(kept):
        return kept
    # pandas calls a second `gpu0` `gpu0.1`.
    forms = {name: form_of(name).replace("##", "#") for name in kept}
    for form, count in Counter(forms.values()).most_common():
        is_majority = "#" in form and 2 * count > len(kept)
        if count > 1 and (_AXIS.fullmatch(form) or is_majority):
            return [name for name in kept if forms[name] == form]
    return kept


def order_of(labels: Sequence[str]) -> list[int]:
    """Return the positions of the labels in the order of their numbers; plain names keep theirs."""
    positions = range(len(labels))
    if numbers := numbers_of(labels):
        return sorted(positions, key=numbers.__getitem__)
    if list(labels) != sorted(labels):
        return list(positions)
    # Sorted as text, `gpu10_slot0` stands before `gpu2_slot0`.
    padded = [_NUMBER.sub(lambda number: number[0].zfill(15), label) for label in labels]
    return sorted(positions, key=padded.__getitem__)
