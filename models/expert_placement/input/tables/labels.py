"""Header heuristics for wide CSV tables: which columns hold the array, and in which order.

A wide table has one column per expert, layer, slot or GPU, with labels such as `e0`, `e1`, `e2`.
It may also have other columns, such as `total` or `timestamp`. `array_columns` drops those, and
`order_of` sorts the rest by the numbers in their labels.

Labels are compared by their *form*, in which `#` stands for each number; see `form_of`.
"""

import re
from collections import Counter
from collections.abc import Sequence

_NUMBER = re.compile(r"\d{1,15}")

# The forms of totals and other statistics; `summe` and `gesamt` are German for sum and total.
_SUMMARY = re.compile(
    r"(grand|row|sub)?(totals?|sum|summe|gesamt|all|mean|avg|average|median|min|max|std)"
    r"(tokens|load|count)?"
)
# The forms of other columns to drop. pandas calls a column without a heading `Unnamed: 0`.
_BOOKKEEPING = re.compile(r"unnamed#|index|id|row|time(stamp)?|date|iter(ation)?|(im)?balance")
# The forms of the array's own columns: a number, alone or after the name of an axis.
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


def varying_numbers(labels: Sequence[str]) -> list[tuple[int, ...]]:
    """Return the numbers that differ between the labels, each as its values in all labels.

    In `l3_e0, l3_e1`, the first number is always 3 and the second varies, so the result is
    `[(0, 1)]`. If no number varies, the last one is returned. The result is empty unless all labels
    hold equally many numbers.
    """
    numbers_by_label = [tuple(map(int, _NUMBER.findall(label))) for label in labels]
    if len({len(numbers) for numbers in numbers_by_label}) != 1:
        return []

    values_by_position = list(zip(*numbers_by_label, strict=True))
    varying = [values for values in values_by_position if len(set(values)) > 1]
    return varying or values_by_position[-1:]


def numbers_of(labels: Sequence[str]) -> tuple[int, ...] | None:
    """Return the number that identifies each label, or `None` if the labels are plain names."""
    varying = varying_numbers(labels)
    if len(varying) != 1:
        return None

    # Labels of different forms count as numbered only if their numbers are 0, 1, 2 and so on.
    (numbers,) = varying
    have_one_form = len({form_of(label) for label in labels}) == 1
    is_range = sorted(numbers) == list(range(len(labels)))
    return numbers if have_one_form or is_range else None


def array_columns(headings: Sequence[str], width: int | None) -> list[str]:
    """Return the headings that belong to the array, which has `width` columns if that is known."""
    candidates = [
        name for name in headings if not (is_summary(name) or _BOOKKEEPING.fullmatch(form_of(name)))
    ]
    if len(candidates) == width or numbers_of(candidates):
        return candidates

    # pandas renames a second `gpu0` to `gpu0.1`, which should still have the form `gpu#`.
    forms = {name: form_of(name).replace("##", "#") for name in candidates}

    # Take the commonest form that names a known axis, or that is numbered and has a majority.
    for form, count in Counter(forms.values()).most_common():
        is_numbered_majority = "#" in form and 2 * count > len(candidates)
        if count > 1 and (_AXIS.fullmatch(form) or is_numbered_majority):
            return [name for name in candidates if forms[name] == form]
    return candidates


def order_of(labels: Sequence[str]) -> list[int]:
    """Return the positions of the labels, sorted by their numbers; plain names keep their order."""
    positions = range(len(labels))
    numbers = numbers_of(labels)
    if numbers:
        return sorted(positions, key=lambda position: numbers[position])

    # No single number identifies the labels. Their order is kept, unless it is alphabetical.
    if list(labels) != sorted(labels):
        return list(positions)

    # The labels are sorted as text, which puts `gpu10_slot0` before `gpu2_slot0`. Padding the
    # numbers with zeros restores their numerical order.
    padded = [_NUMBER.sub(lambda match: match.group().zfill(15), label) for label in labels]
    return sorted(positions, key=lambda position: padded[position])
