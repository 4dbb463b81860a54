"""Lagrangian relaxation of the multiple-choice knapsack of per-layer shardings (Geoffrion 1974).

A mixed plan gives each layer its own sharding, called an option. It also has a schedule, which
fixes the number A of micro-batches, their compute times t_forward and t_backward, and the memory of
the activations.

An option communicates for f seconds in each forward pass, b in each backward pass and u once per
step, and it holds m bytes. The row (f, b, u, m) is its `terms`. Let x_cj of the mu_c identical
layers of class c take option j, and let F and B be the times of the passes. The best plan solves

    min  A F + A B + sum u x
    s.t. F >= sum f x,  B >= sum b x       (with overlap, also F >= t_forward and B >= t_backward)
         sum_j x_cj = mu_c,  sum m x <= budget = memory - activations - reserve - buffers

Under `overlaps_by_layer`, f and b are first raised to the layer's own share of the compute times.

All layers share one all-gather buffer and one reduce-scatter buffer, and an option's buffer set
says which of them it needs. Each of `buffer_cases` fixes their sizes, and forbids the options that
need larger ones. With multipliers lambda >= 0 on memory and phi, beta in [0, 1] on the passes
(1 without overlap), the problem separates by layer, and no plan of the case is faster than

    A (1 - phi) t_forward + A (1 - beta) t_backward - lambda budget
    + sum_c mu_c min_j { A phi f + A beta b + u + lambda m }.

The minimum over cases and schedules bounds every mixed plan. Frameworks with one sharding for the
whole model contribute no options; their plans are enumerated separately.
"""

import itertools
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import lower
from planner.models.hierarchical_sharding.costs.options import (
    BUFFER_SETS,
    GATHER,
    SCATTER,
    STATE,
    TERMS,
    LayerOptions,
    compute_per_parameter,
    option_batches,
    overlaps_by_layer,
)
from planner.models.hierarchical_sharding.costs.pareto import Points
from planner.models.hierarchical_sharding.costs.uniform import has_uniform_plans, uniform_front
from planner.models.hierarchical_sharding.frameworks.precision import UNIFORM_ONLY
from planner.models.hierarchical_sharding.frameworks.rules import Mask
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.proofs.all_reduce import ROUNDINGS
from planner.models.hierarchical_sharding.proofs.certificate import Multipliers
from planner.models.hierarchical_sharding.view import TIE_RTOL, Layers, View

_CHUNK_ENTRIES = 1 << 22
"""Most entries of a temporary matrix of weighted costs, which bounds its memory to 32 MiB."""


@dataclass(frozen=True, slots=True)
class BufferSizes:
    """The largest units, in parameters, that may be all-gathered and reduce-scattered."""

    gather_unit: float
    scatter_unit: float

    def allowed_buffers(self, layer: Layers) -> list[int]:
        """Return the buffer sets that a layer class may use, as masks of `GATHER` and `SCATTER`."""
        gathers = (0, GATHER) if layer.largest_unit <= self.gather_unit else (0,)
        scatters = (0, SCATTER) if layer.largest_unit <= self.scatter_unit else (0,)
        return [gather | scatter for gather in gathers for scatter in scatters]

    def allows(self, options: LayerOptions) -> Mask:
        """Return which options need no larger buffers."""
        return np.isin(options.buffers, self.allowed_buffers(options.layer))

    def memory(self, view: View) -> float:
        """Return the bytes of the buffers: two units of parameters and one of gradients."""
        return 2 * view.parameter_bytes * self.gather_unit + view.gradient_bytes * self.scatter_unit


def buffer_cases(view: View) -> tuple[BufferSizes, ...]:
    """Return every combination of buffer sizes; only the largest if memory is unlimited."""
    units = sorted({0.0, *(layer.largest_unit for layer in view.layers)})
    if view.memory is None:
        return (BufferSizes(units[-1], units[-1]),)
    return tuple(BufferSizes(*pair) for pair in itertools.product(units, repeat=2))


def has_overlap(view: View) -> bool:
    """Return whether the objective overlaps communication with compute."""
    return view.overlap and view.minimises_step_time


def state_budget(view: View, schedule: Schedule, case: BufferSizes) -> float:
    """Return the bytes available for model state; meaningless if memory is unlimited."""
    limit = (view.memory or 0.0) * (1 + TIE_RTOL)
    return limit - schedule.activations - view.reserved_memory - case.memory(view)


def term_weights(schedule: Schedule, duals: Multipliers) -> FloatArray:
    """Return (A phi, A beta, 1, lambda), the weights of an option's terms."""
    passes = schedule.microbatches
    return np.array([passes * duals.forward, passes * duals.backward, 1.0, duals.memory])


def compute_term(view: View, schedule: Schedule, duals: Multipliers) -> float:
    """Return the seconds of compute in the Lagrangian, which do not depend on the options."""
    if not view.minimises_step_time:  # The objective is then the communication time alone.
        return 0.0

    forward, backward = schedule.forward, schedule.backward
    if view.overlap:
        forward = (1 - duals.forward) * forward
        backward = (1 - duals.backward) * backward
    return schedule.microbatches * (forward + backward)


def minima(options: LayerOptions, weights: FloatArray) -> FloatArray:
    """Return the least weighted cost of an option, shape (buffer sets, rows of `weights`).

    `weights` has shape (n, TERMS). A buffer set that no option has gets an infinite cost.
    """
    cheapest = np.full((len(BUFFER_SETS), len(weights)), np.inf)
    chunk_rows = max(1, _CHUNK_ENTRIES // len(weights))
    for buffers in BUFFER_SETS:
        terms = options.terms[options.buffers == buffers]
        for start in range(0, len(terms), chunk_rows):
            costs = terms[start : start + chunk_rows] @ weights.T
            cheapest_so_far = cheapest[buffers]
            cheapest_in_chunk = costs.min(axis=0)
            cheapest[buffers] = np.minimum(cheapest_so_far, cheapest_in_chunk)
    return cheapest


def _solve_subproblems(
    view: View,
    batches: Iterable[LayerOptions],
    cases: Sequence[BufferSizes],
    weights: FloatArray,
    computes: FloatArray,
) -> FloatArray:
    """Return mu_c min_j {...}, shape (classes, cases).

    Each case has a row of `weights`, and its `compute_per_parameter` as a row of `computes`.
    """
    # Cases often have equal rows, which are then priced only once.
    rows = np.hstack([weights, computes])
    distinct, column_of_case = np.unique(rows, axis=0, return_inverse=True)
    weights, computes = np.hsplit(distinct, 2)

    # For each class, the cheapest option by buffer set and distinct row of weights.
    cheapest = {layer: np.full((len(BUFFER_SETS), len(distinct)), np.inf) for layer in view.layers}
    for options in batches:
        costs = cheapest[options.layer]
        for compute in np.unique(computes, axis=0):
            columns = (computes == compute).all(axis=1)
            in_batch = minima(options.with_compute(compute), weights[columns])
            costs_so_far = costs[:, columns]
            costs[:, columns] = np.minimum(costs_so_far, in_batch)

    # In each case, all layers of a class take the cheapest option whose buffers are allowed.
    totals = np.empty((len(cheapest), len(cases)))
    for class_totals, (layer, costs) in zip(totals, cheapest.items(), strict=True):
        for index, (case, column) in enumerate(zip(cases, column_of_case.ravel(), strict=True)):
            class_totals[index] = layer.count * costs[case.allowed_buffers(layer), column].min()
    return totals


def lagrangian_bounds(
    view: View, batches: Iterable[LayerOptions], multipliers: Sequence[Sequence[Multipliers]]
) -> Iterator[float]:
    """Yield the bound in seconds of each schedule and case, rounded down.

    `batches` holds the options of all classes, and `multipliers` is indexed by schedule and case.
    A bound is infinite if some class has no option in that case.
    """
    # A branch is one schedule with one case. Its multipliers also record the case's buffer sizes.
    branches = []
    for schedule, row in zip(view.schedules, multipliers, strict=True):
        for duals in row:
            branches.append((schedule, duals))

    cases = [BufferSizes(duals.gather_unit, duals.scatter_unit) for _, duals in branches]
    weights = np.array([term_weights(schedule, duals) for schedule, duals in branches])
    compute = np.array([compute_term(view, schedule, duals) for schedule, duals in branches])
    per_parameter = np.array([compute_per_parameter(view, schedule) for schedule, _ in branches])
    # Add up the classes' rows. Each total is the bound of a branch without the term lambda budget.
    totals = sum(_solve_subproblems(view, batches, cases, weights, per_parameter), start=compute)

    for (schedule, duals), case, total in zip(branches, cases, totals.tolist(), strict=True):
        memory_term = duals.memory * state_budget(view, schedule, case)
        # The two terms may cancel, so the rounding error is relative to their magnitudes.
        magnitude = total + abs(memory_term)
        error = magnitude - lower(magnitude, ROUNDINGS)  # The most that so many roundings can lose.
        yield total - memory_term - error if math.isfinite(total) else math.inf


def min_state_bytes(view: View, batches: Iterable[LayerOptions]) -> dict[BufferSizes, float]:
    """Return the smallest model state of a mixed plan in each case of buffer sizes."""
    cases = buffer_cases(view)
    weights = np.zeros((len(cases), TERMS))
    weights[:, STATE] = 1.0  # Only memory counts.
    totals = _solve_subproblems(view, batches, cases, weights, np.zeros_like(weights)).sum(axis=0)
    return dict(zip(cases, totals.tolist(), strict=True))


def overprices_uniform_plans(view: View) -> bool:
    """Return whether the options of a uniform plan can add up to more than its time.

    Such a plan overlaps pass by pass, so one class may hide the latency of another.
    """
    return overlaps_by_layer(view) and len(view.layers) > 1 and has_uniform_plans(view)


def uniform_only_frameworks(view: View) -> tuple[str, ...]:
    """Return the allowed frameworks whose uniform plans the per-layer options do not cover.

    Usually they are those that need one sharding for the whole model, unless `any` lifts all limits
    of frameworks.
    """
    if overprices_uniform_plans(view):
        return view.frameworks
    if "any" in view.frameworks or not has_uniform_plans(view):
        return ()
    return tuple(name for name in view.frameworks if name in UNIFORM_ONLY)


def _uniform_only_front(view: View) -> Points:
    """Return the Pareto front of time and memory over the plans of `uniform_only_frameworks`."""
    return uniform_front(replace(view, frameworks=uniform_only_frameworks(view)))


def uniform_only_bound(view: View) -> float:
    """Return the optimum of `uniform_only_frameworks`, rounded down; infinite if nothing fits."""
    # The Pareto front is in order of rising memory, so the last point that fits is the fastest.
    fitting = _uniform_only_front(view).fitting(view.memory)
    return lower(float(fitting.time[-1]), ROUNDINGS) if len(fitting) else math.inf


def _stream_options(view: View) -> Iterator[LayerOptions]:
    """Yield the options of all classes in batches, so that they are never all in memory."""
    for layer in view.layers:
        yield from option_batches(view, layer, costs_only=True)


def mixed_bound(view: View, multipliers: Sequence[Sequence[Multipliers]]) -> float:
    """Return the lower bound that multipliers prove for all plans; infinite if there are none."""
    bounds = lagrangian_bounds(view, _stream_options(view), multipliers)
    return min(uniform_only_bound(view), *bounds)


def min_allowed_memory(view: View) -> float | None:
    """Return the least memory of a plan that the policy allows, in bytes; `None` without plans.

    If mixed plans are allowed (`view.mixed`), this is only a lower bound, because the policy's
    limit on the number of process groups is applied to each layer separately.
    """
    front = _uniform_only_front(view) if view.mixed else uniform_front(view)
    smallest = float(front.memory.min(initial=np.inf))

    if view.mixed:
        beside_state = (
            min(schedule.activations for schedule in view.schedules) + view.reserved_memory
        )
        # Any limit other than `None` makes `buffer_cases` include the smaller buffers.
        state_by_case = min_state_bytes(replace(view, memory=math.inf), _stream_options(view))
        for case, state in state_by_case.items():
            smallest = min(smallest, state + case.memory(view) + beside_state)
    return smallest if math.isfinite(smallest) else None
