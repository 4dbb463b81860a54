"""Lists of undominated (error, finish time), layer by layer, in ever wider beams."""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.gradient_compression.certificate import Lagrangian, Rest, can_beat
from planner.models.gradient_compression.instance import GradientCompression
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import is_closed
from planner.solvers.gradient_compression.prices import (
    allowance,
    answer,
    improve,
    infeasible,
    relax,
)

MOST_SUMS = 50_000_000
"""That a beam may form: some seconds, and 400 MB to trace its plan back."""


def solve(instance: GradientCompression, run: Run) -> Answer:
    """Return the optimum or, where the lists grow too long, a plan with the bound of prices."""
    if (none := infeasible(instance)) is not None:
        return none
    view, budget = instance.view, allowance(instance)
    chosen, proof = relax(instance, run)
    dual, is_final, began = Lagrangian(instance, proof), False, run.elapsed()
    for width in (128, 1024, 8192, 65536):
        run.report("lists", answer=answer(view, run, chosen, proof), bound=dual.bound)
        value = view.value(chosen)
        if is_final or run.stopping() or is_closed(value, dual.bound, run.budget.gap):
            break
        better, is_final = _beam(dual, value, budget, width, run)
        chosen = chosen if better is None else improve(view, better, budget, run)
    found, value = answer(view, run, chosen, proof), view.value(chosen)
    if found.stopped_by or is_closed(value, dual.bound, run.budget.gap):
        return found
    # The proof cannot be stopped, takes about as long as the beams, and is checked once more.
    if (left := run.remaining()) is not None and left < 2 * (run.elapsed() - began):
        return replace(found, stopped_by="time")
    if can_beat(dual, value) is False:
        return replace(found, certificate=proof.model_copy(update={"optimum": value}))
    return replace(
        found,
        notes=(
            "The Pareto sets are too large to prove optimality; the bound is the Lagrangian one.",
        ),
    )


def _beam(
    dual: Lagrangian, target: float, budget: float, width: int, run: Run
) -> tuple[IntArray | None, bool]:
    """Return the best plan found below the target, and whether no wider beam is worth a try."""
    view, options = dual.view, dual.options(target)
    order = dual.order(np.arange(len(options)), options)
    rest, release = Rest(dual, order), np.append(view.release[order], 0)
    error, finish, trail, is_final, formed = np.zeros(1), release[:1], [], True, 0
    for step, layer in enumerate(order):
        before, own = len(error), options[layer]
        formed += before * len(own)
        if formed > MOST_SUMS or run.stopping():
            return None, True
        error = np.add.outer(dual.error[layer, own], error).ravel()
        finish = np.add.outer(view.cost[layer, own], finish).ravel().clip(release[step + 1])
        # The next layer's weight rests on its true start, not on when it is ready.
        now, then = dual.weights[layer], dual.weights[order[min(step + 1, len(order) - 1)]]
        bound = then * finish - (then - now) * release[step + 1]
        bound += rest.at_least(step, budget - error)
        keep = np.flatnonzero(np.maximum(bound, finish) < target)
        if not len(keep):
            return None, is_final
        keep = keep[np.argsort(error[keep], kind="stable")]
        keep = keep[finish[keep] < np.append(np.inf, np.minimum.accumulate(finish[keep])[:-1])]
        if len(keep) > width:
            # Bounds do not see a coarse layer ahead, so some are kept from all along the list.
            best = np.argpartition(bound[keep], width)[:width]
            spread = np.linspace(0, len(keep) - 1, width // 2).astype(int)
            keep, is_final = keep[np.union1d(best, spread)], False
        error, finish = error[keep], finish[keep]
        trail.append((layer, before, keep))
    chosen, state = np.zeros_like(order), finish.argmin()
    for layer, before, keep in reversed(trail):
        option, state = divmod(keep[state], before)
        chosen[layer] = options[layer][option]
    return chosen, is_final
