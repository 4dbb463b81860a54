"""Beam search over Pareto sets of (error, finish time), with Lagrangian pruning.

Each layer takes one compression choice, and the errors must stay within a budget. The objective is
the time at which the link has sent all layers in order. A layer is ready at its *release* time, and
takes `cost[layer, choice]` to send. If the objective is the total size instead, costs are bytes and
all release times are zero. A plan is an array `chosen` with the index of each layer's choice.

1. The Lagrangian relaxation gives a lower bound and a first plan.
2. Dynamic programming extends partial plans layer by layer. It drops those that are dominated, or
   whose bound cannot beat the best plan. It keeps a limited number, which grows with each pass.
3. If a gap to the bound remains, the enumeration `can_beat` tries to prove the plan optimal.
"""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gradient_compression.certificate import Lagrangian, RemainderBounds, can_beat
from planner.models.gradient_compression.instance import GradientCompression
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import is_closed
from planner.solvers.gradient_compression.prices import (
    improve,
    infeasible_answer,
    make_answer,
    relax,
    usable_budget,
)

BEAM_WIDTHS = (128, 1024, 8192, 65536)
"""Partial plans that each pass keeps for their bound."""
MAX_PARTIAL_PLANS = 50_000_000
"""Partial plans that one pass may form: some seconds, and 400 MB to trace its plan back."""


class _BeamResult(NamedTuple):
    chosen: IntArray | None
    """The best plan found below the target, if any."""
    is_final: bool
    """Whether a wider beam is useless, because this one dropped nothing or ran into a limit."""


class _Step(NamedTuple):
    """How the partial plans were extended by one layer."""

    layer: int
    parent_count: int
    survivors: IntArray
    """The extended plans that were kept, each as choice * `parent_count` + parent."""


def solve(instance: GradientCompression, run: Run) -> Answer:
    """Return the optimum, or a plan with the Lagrangian bound if the Pareto sets grow too large."""
    if (no_plan := infeasible_answer(instance)) is not None:
        return no_plan

    view = instance.view
    budget = usable_budget(instance)
    # `proof` stores the multipliers, and `relaxation` computes bounds from them.
    chosen, proof = relax(instance, run)
    relaxation = Lagrangian(instance, proof)

    search_start = run.elapsed()
    is_final = False
    for width in BEAM_WIDTHS:
        run.report("lists", answer=make_answer(view, run, chosen, proof), bound=relaxation.bound)
        value = view.value(chosen)
        if is_final or run.stopping() or is_closed(value, relaxation.bound, run.budget.gap):
            break
        better, is_final = _beam_search(relaxation, run, target=value, budget=budget, width=width)
        if better is not None:
            chosen = improve(view, better, budget, run)  # Local search.

    answer = make_answer(view, run, chosen, proof)
    value = view.value(chosen)
    if answer.stopped_by or is_closed(value, relaxation.bound, run.budget.gap):
        return answer

    # The enumeration cannot be stopped, and takes about as long as the search. It runs twice: here,
    # and when the answer is verified.
    time_left = run.remaining()
    if time_left is not None and time_left < 2 * (run.elapsed() - search_start):
        return replace(answer, stopped_by="time")

    if can_beat(relaxation, value) is False:  # It returns `None` if there are too many plans.
        return replace(answer, certificate=proof.model_copy(update={"optimum": value}))
    note = "The Pareto sets are too large to prove optimality; the bound is the Lagrangian one."
    return replace(answer, notes=(note,))


def _beam_search(
    relaxation: Lagrangian, run: Run, *, target: float, budget: float, width: int
) -> _BeamResult:
    """Search for a plan with an objective below `target` and an error within `budget`."""
    view = relaxation.view
    # For each layer, the choices whose reduced cost allows a plan below the target.
    choices = relaxation.viable_choices(target)
    # The layers keep their sending order, unless that does not affect the objective.
    order = relaxation.enumeration_order(np.arange(len(choices)), choices)
    remainder_bounds = RemainderBounds(relaxation, order)

    # The finish time is the maximum, over the layers l, of release[l] + the costs from l on. The
    # relaxation replaces it by a weighted mean, in which l's term has the share
    # weight[l] - weight[l - 1]. So the weights rise to at most 1, and l's cost counts weight[l]
    # times. Both arrays are by step, with one more entry for the end, where no layer is left.
    release = np.append(view.release[order], 0)
    layer_weights, last_weight = relaxation.weights[order], relaxation.weights[order[-1]]
    weight = np.append(layer_weights, last_weight)

    # For each partial plan: its error, and the time at which the next layer can start.
    error = np.zeros(1)
    next_start = release[:1]
    history = []
    plans_formed = 0
    is_exhaustive = True

    for step, layer in enumerate(order):
        parent_count = len(error)
        plans_formed += parent_count * len(choices[layer])
        if plans_formed > MAX_PARTIAL_PLANS or run.stopping():
            return _BeamResult(None, is_final=True)

        # Extend every plan by every choice.
        choice_errors = relaxation.error[layer, choices[layer]]
        error = np.add.outer(choice_errors, error).ravel()
        choice_costs = view.cost[layer, choices[layer]]
        finish = np.add.outer(choice_costs, next_start).ravel()
        next_start = finish.clip(min=release[step + 1])

        # `remainder_bounds.after` bounds the later layers' part of that mean, given the error left.
        # It includes `release_term` for the next layer, whose actual start is now known, so
        #     bound = weight[step + 1] * next_start + (remainder bound - release_term).
        release_term = (weight[step + 1] - weight[step]) * release[step + 1]
        bound = weight[step + 1] * next_start - release_term
        bound += remainder_bounds.after(step, budget - error)
        viable = np.flatnonzero(np.maximum(bound, next_start) < target)
        if not len(viable):
            return _BeamResult(None, is_final=is_exhaustive)

        survivors = _pareto_set(viable, error, next_start)
        if len(survivors) > width:
            survivors = _thin_out(survivors, bound, width)
            is_exhaustive = False

        error = error[survivors]
        next_start = next_start[survivors]
        history.append(_Step(layer, parent_count, survivors))

    fastest_plan = int(next_start.argmin())
    return _BeamResult(_trace_back(fastest_plan, history, choices), is_final=is_exhaustive)


def _trace_back(plan: int, history: list[_Step], choices: list[IntArray]) -> IntArray:
    """Return the choice of each layer in a survivor of the last step."""
    chosen = np.zeros(len(choices), np.int64)
    for step in reversed(history):
        choice, plan = divmod(step.survivors[plan], step.parent_count)
        chosen[step.layer] = choices[step.layer][choice]
    return chosen


def _pareto_set(plans: IntArray, error: FloatArray, time: FloatArray) -> IntArray:
    """Return, by ascending error, those of the plans that are faster than all before them."""
    by_error = plans[np.argsort(error[plans], kind="stable")]
    fastest_before = np.append(np.inf, np.minimum.accumulate(time[by_error])[:-1])
    is_fastest_yet = time[by_error] < fastest_before
    return np.asarray(by_error[is_fastest_yet])


def _thin_out(pareto_set: IntArray, bound: FloatArray, width: int) -> IntArray:
    """Return the `width` plans with the lowest bounds, and half as many from across the set."""
    # The bound lets later layers mix their choices, so it can misjudge how much error to leave for
    # a layer whose choices lie far apart. The evenly spaced plans guard against that.
    best = np.argpartition(bound[pareto_set], width)[:width]
    evenly_spaced = np.linspace(0, len(pareto_set) - 1, width // 2).astype(int)
    return pareto_set[np.union1d(best, evenly_spaced)]
