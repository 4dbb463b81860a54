"""A goal that is a weighted sum of metrics and numeric axes, such as the price of a fabric."""

import math
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from planner.models.base.evaluation import Sense
from planner.studies.definition.figures import WEIGHTED_SUM
from planner.studies.definition.values import label_of
from planner.studies.presentation.series import Series


class Term(NamedTuple):
    """A metric or an axis, and its weight per base unit."""

    series: Series
    weight: float


def weighted_sum(terms: Sequence[Term], sense: Sense, is_finished: Sequence[bool]) -> Series:
    """Return the sum in each case that has finished, and has a number for every term."""
    values: list[float | None] = []
    errors: list[float | None] = []
    for case in range(len(is_finished)):
        has_numbers = all(isinstance(term.series.values[case], int | float) for term in terms)
        if not (has_numbers and is_finished[case]):
            values.append(None)
            errors.append(None)
            continue

        parts = [term.weight * term.series.values[case] for term in terms]
        total = math.fsum(parts)
        # The predictions of one case come from one model, so their errors do not cancel.
        deviation = sum(
            abs(part) * term.series.error(case) for part, term in zip(parts, terms, strict=True)
        )
        values.append(total)
        errors.append(deviation / abs(total) if total else None)

    return Series(
        name=WEIGHTED_SUM,
        label="weighted sum",
        unit="1",
        sense=sense,
        values=values,
        errors=errors if any(errors) else (),
        is_fixed=all(term.series.is_fixed for term in terms),
        term_names=[term.series.name for term in terms],
    )


def formula(terms: Sequence[Term], written: Mapping[str, Any]) -> str:
    """Return for example `32,000 x switches + 40 per ms x total time`, from `written` weights."""
    products = []
    for term, weight in zip(terms, written.values(), strict=True):
        factor = f"{weight:,}" if isinstance(weight, int | float) else label_of(weight)
        products.append(f"{factor} x {term.series.label}")
    return " + ".join(products).replace("+ -", "- ")
