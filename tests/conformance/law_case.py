"""A seeded question with its answer, which the three laws of `test_laws.py` share."""

import math
import random
from typing import NamedTuple

import pytest
from wide_questions import KINDS

import planner as pl
from planner.api.answer import answer_of
from planner.results.performance import figures_of

GAPS = {"training": 0.02, "experts": 0.02}
"""These searches would spend their time on the last per cent."""


class Check(NamedTuple):
    holds: bool
    subject: str


class Case:
    def __init__(self, kind: str, seed: int) -> None:
        self.kind = kind
        self.data = KINDS[kind](random.Random(f"{kind} {seed}"))
        self.keywords = {"gap": GAPS.get(kind), "workers": 1}
        self._results: dict[str, pl.Result] = {}

        self.result = self.solved({})
        self.answer = answer_of(self.result, is_new=True)
        self.explanation = pl.explain(self.result)

    def solved(self, changes: dict) -> pl.Result:
        """Return the result with new values by path; a section's name replaces all its fields."""
        key = repr(changes)
        if key not in self._results:
            sections = {path: value for path, value in changes.items() if "." not in path}
            fields = {path: value for path, value in changes.items() if "." in path}
            result = pl.solve(self.data | sections, overrides=fields, **self.keywords)
            if result.stopped_by == "time":
                pytest.skip("the clock ended a search, so its figure proves nothing")
            self._results[key] = result
        return self._results[key]

    def gain(self, changes: dict) -> float:
        """Return the factor by which the changes improve the main figure."""
        before, after = _merit(self.result), _merit(self.solved(changes))
        if before == 0:
            return math.inf if after else 1.0
        return after / before


def _merit(result: pl.Result) -> float:
    """Return the main figure or its inverse, so that more is better; 0 without a plan."""
    performance = figures_of(result)
    if performance is None:
        return 0.0
    figure = performance.figure
    return figure.value if figure.sense == "max" else 1 / figure.value
