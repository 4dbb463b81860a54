"""Dispatch of the problem's hooks on the `kind` of a plan or certificate."""

import functools
from collections.abc import Callable
from typing import Any, TypeVar

Value = TypeVar("Value")
Hook = Callable[..., Value]


def by_kind(**others: Hook[Any]) -> Callable[[Hook[Value]], Hook[Value]]:
    """Decorate a hook `(instance, plan, ...)` for timetables with those for other kinds."""

    def decorate(for_timetables: Hook[Value]) -> Hook[Value]:
        @functools.wraps(for_timetables)
        def hook(instance: Any, plan: Any, *rest: Any) -> Value:
            chosen: Hook[Value] = others.get(getattr(plan, "kind", ""), for_timetables)
            return chosen(instance, plan, *rest)

        return hook

    return decorate
