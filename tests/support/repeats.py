"""Repetitions of one check: a few run by default, the others with `pytest -m slow`."""

from collections.abc import Collection, Iterable
from typing import Any

import pytest

_Case = type(pytest.param())


def repeated(
    names: str | tuple[str, ...],
    values: Iterable[Any],
    *,
    quick: int | Collection[int],
    **more: Any,
) -> pytest.MarkDecorator:
    """Parametrise a test as `pytest.mark.parametrize` does, with most cases marked `slow`.

    `quick` is the number of leading cases that run by default, or the positions of those cases.
    """
    positions = range(quick) if isinstance(quick, int) else quick
    cases = []
    for position, value in enumerate(values):
        if not isinstance(value, _Case):
            value = pytest.param(value) if isinstance(names, str) else pytest.param(*value)
        marks = [*value.marks] if position in positions else [*value.marks, pytest.mark.slow]
        cases.append(pytest.param(*value.values, marks=marks, id=value.id))
    return pytest.mark.parametrize(names, cases, **more)
