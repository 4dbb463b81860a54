"""Limits of a run as people write them: `10 s`, `2m`, `1 %`, and plain numbers."""

import logging
from typing import Annotated

from pydantic import TypeAdapter, ValidationError
from pydantic_core import PydanticCustomError

from planner.models.base.errors import refuse
from planner.models.base.numbers import NUMBER, SHARE
from planner.models.base.quantities import DURATION, parse

log = logging.getLogger(__name__)

_NUMBER: TypeAdapter[float] = TypeAdapter(Annotated[float, NUMBER])
_SHARE: TypeAdapter[float] = TypeAdapter(Annotated[float, SHARE])


def read_seconds(text: str) -> float:
    """Return a time limit in seconds; without a unit it is in seconds, and `m` means minutes.

    Raises `InputError` (`budget`).
    """
    written = text.strip()
    try:
        return _NUMBER.validate_python(written)
    except ValidationError:
        pass

    # The parser of durations knows minutes only as `min`, so `2m` becomes `2min`.
    if written.endswith("m"):
        amount = written.removesuffix("m").strip()
        if amount[-1:].isdigit():
            written += "in"

    try:
        return parse(written, DURATION)
    except PydanticCustomError:
        fix = "Give seconds, or a time with its unit such as `90 s` or `10 min`."
        raise refuse(
            "budget", f"`{text}` is not a valid time limit", fix, path="time_limit"
        ) from None


def read_gap(text: str) -> float:
    """Return a gap as a fraction, 0.01 for `1 %`; raises `InputError` (`budget`)."""
    try:
        return _SHARE.validate_python(text)
    except ValidationError:
        fix = "Give a fraction such as `0.01` or `1 %`."
        raise refuse("budget", f"`{text}` is not a valid gap", fix, path="gap") from None


def warn_of_large_gap(gap: float, written: object) -> None:
    """Warn if a gap of 100 % or more was `written` as a plain number, and so may mean per cent."""
    if gap < 1:
        return
    try:
        _NUMBER.validate_python(written)
    except ValidationError:
        return  # It has a per cent sign, or was not given.
    log.warning("The gap %g means %g %%. For %g %%, write `%g%%`.", gap, 100 * gap, gap, gap)
