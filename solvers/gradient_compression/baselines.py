"""What is done today: one choice everywhere, and L-GreCo (arXiv 2210.17357)."""

from collections import Counter

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import refuse
from planner.models.gradient_compression.instance import GradientCompression, of
from planner.solvers.contract import Answer, Run
from planner.solvers.gradient_compression.prices import answer


def uniform(instance: GradientCompression, run: Run) -> Answer:
    """Return the choice that is named, else the best of the 256 most frequent."""
    view = instance.view

    def rank(chosen: IntArray) -> tuple[float, float]:
        return max(of(view.error, chosen).sum(), instance.error_limit), view.value(chosen)

    frequent = Counter(name for own in view.choices for name in own).most_common(256)
    names = [instance.uniform] if instance.uniform else list(dict(frequent))
    return answer(view, run, min(map(view.uniform, names), key=rank), None)


def l_greco(instance: GradientCompression, run: Run) -> Answer:
    """Return the least size whose errors fit when rounded up, else the uniform plan."""
    view, cells = instance.view, run.options.get("cells", 10_000)
    most = min(10**6, 10**8 // len(view.layers))
    if type(cells) is not int or not 1 <= cells <= most:
        fix = f"Give an integer from 1 to {most}."
        raise refuse("option-value", f"`cells` is {cells!r}", fix, "cells")
    needs = np.ceil(view.error * cells / max(instance.error_budget, 1e-200))
    least, taken = np.zeros(cells + 1), np.zeros((len(needs), cells + 1), np.int32)
    for layer, row in enumerate(needs):
        before, least = least, np.full(cells + 1, np.inf)
        if run.stopping():
            break
        for option in np.flatnonzero(row <= cells):
            need = int(row[option])
            size = before[: cells + 1 - need] + view.size[layer, option]
            taken[layer, need:][size < least[need:]] = option
            np.minimum(least[need:], size, out=least[need:])
    if np.isinf(least[cells]):
        return uniform(instance, run)
    chosen = np.zeros(len(needs), np.int64)
    for layer in reversed(range(len(needs))):
        chosen[layer] = taken[layer, cells]
        cells -= int(needs[layer, chosen[layer]])
    return answer(view, run, chosen, None)
