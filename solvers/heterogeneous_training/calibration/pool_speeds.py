"""Regularised least-squares fit of one speed per pool to the measured step times of a pipeline.

A pipeline runs at the pace of its busiest stage, so a run shows the speed of the pool that it loads
most. The speeds are relative to each other; what all runs share is left to `corrections`. Runs of
one layout with different layer partitions share that layout's prediction error, so their contrasts
weigh most. Contrasts between layouts have a smaller weight and a robust (Cauchy) loss.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from statistics import median
from typing import Any

import numpy as np
from scipy.optimize import least_squares

from planner.models.base.arrays import FloatArray
from planner.models.costs.uncertainty import SLOWEST_UNTUNED
from planner.models.heterogeneous_training.costs.corrections import (
    LARGEST_NOISE,
    NOISE,
    SLOW_LINK,
    at_speeds,
)
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.method import quick_search
from planner.solvers.heterogeneous_training.search.layouts.narrowing import (
    narrowed,
    pinned_fields,
    varied,
)
from planner.solvers.heterogeneous_training.search.layouts.parameters import ALONE_STEPS

OVERLOAD = 1.45
"""A pool's trial is the best plan if the other pools were this much slower than predicted."""
LAYOUT_ERROR, SPEED_SPREAD = 0.05, 0.5
"""Assumed standard deviations of the logarithm of a layout's error, and of a pool's speed."""
PROBE, LEAST_RESPONSE = 1.1, 1.04
"""A pool's speed is known if raising it by the first factor speeds up a run by the second."""

Timings = dict[PipelinePlan, list[float]]
"""The measured step times of the plans of one layout."""


def loading_plans(instance: HeterogeneousTraining, plan: PipelinePlan) -> Iterator[PipelinePlan]:
    """Yield for each pool of unknown speed a variant of a plan, with that pool as bottleneck."""
    if len(plan.clusters) < 2:
        return
    failures = tuple(run for run in instance.measurements if run.out_of_memory)
    for pool in sorted(plan.clusters - instance.view.corrections.known_speeds.keys()):
        others = dict.fromkeys(plan.clusters - {pool}, 1 / OVERLOAD)
        clusters = at_speeds(instance.view.clusters, others)
        supposed = varied(instance, clusters=clusters, measurements=failures)
        same = quick_search(narrowed(supposed, pinned_fields(plan)), Run(), ALONE_STEPS)
        # In the plan's own layout, the pool may lack the memory for more layers.
        other = quick_search(supposed, Run(), ALONE_STEPS, same.objective / (1 + LAYOUT_ERROR))
        if found := other.solution or same.solution:
            yield found


def with_fitted_speeds(instance: HeterogeneousTraining) -> list[dict[str, Any]]:
    """Return the data of the measurements, with the speeds that they show in `measured_on`.

    The fit starts from the uncorrected predictions, so it replaces an earlier one. Runs from before
    a change of the instance keep what they have.
    """
    view, current = instance.view.uncorrected, []
    probe = varied(instance, measurements=(), training=view.training)
    layouts: dict[object, Timings] = defaultdict(lambda: defaultdict(list))
    for trial in instance.view.corrections.timed if len(view.clusters) > 1 else ():
        plan = trial.plan
        if trial.is_current(evaluate(probe, plan).objective.value or 0):
            current.append(trial.on)
            layouts[Degrees.of(plan), frozenset(plan.clusters)][plan].append(trial.seconds)
    speeds, unknown = _fitted_speeds(view, list(layouts.values()))
    fitted, runs = _view_at(view, speeds), list(instance.measurements)
    for index, run in enumerate(runs):
        if run.step_time and (on := run.measured_on) and on in current:
            seconds = Iteration(fitted, run.plan).time if speeds else None
            on = on.model_copy(
                update={"speeds": speeds, "unknown": unknown, "fitted_time": seconds}
            )
            runs[index] = run.model_copy(update={"measured_on": on})
    return [run.model_dump(mode="json") for run in runs]


def _view_at(view: View, speeds: Mapping[str, float]) -> View:
    return view.with_fields(clusters=at_speeds(view.clusters, speeds))


def _fitted_speeds(view: View, layouts: list[Timings]) -> tuple[dict[str, float], tuple[str, ...]]:
    """Return the speeds relative to the fastest, and the pools for which no run waited."""
    plans = [plan for runs in layouts for plan in runs]
    layout_of = np.array([number for number, runs in enumerate(layouts) for _ in runs], int)
    is_across, sizes = np.array([len(x.clusters) > 1 for x in plans], bool), np.bincount(layout_of)
    if not (is_across & (sizes[layout_of] > 1)).any():
        return {}, ()  # The errors of the layouts cannot be separated from the speeds.
    pools = sorted({pool for plan in plans if len(plan.clusters) > 1 for pool in plan.clusters})
    measured = np.array([median(times) for runs in layouts for times in runs.values()])

    def log_ratios(speeds: FloatArray) -> FloatArray:
        supposed = _view_at(view, dict(zip(pools, speeds.tolist(), strict=True)))
        return np.asarray(np.log(measured / [Iteration(supposed, plan).time for plan in plans]))

    def residuals(speeds: FloatArray) -> FloatArray:
        ratios = log_ratios(speeds / speeds.max())
        means = np.bincount(layout_of, ratios) / sizes
        within = (ratios - means[layout_of]) / NOISE
        between = (means - np.median(ratios[is_across])) / LAYOUT_ERROR
        robust = np.sign(between) * np.sqrt(np.log1p(between**2))
        prior = np.log(speeds / speeds.min()) / SPEED_SPREAD  # Only evidence makes a pool faster.
        return np.concatenate([within, robust, prior, [np.log(speeds).mean()]])

    start = np.ones(len(pools))
    fit = least_squares(residuals, start, bounds=(0.1, 10), diff_step=0.01, xtol=2e-3, max_nfev=12)
    speeds = fit.x / fit.x.max()
    ratios = log_ratios(speeds)
    inside = np.exp(np.median(ratios[~is_across])) if not is_across.all() else SLOWEST_UNTUNED
    has_slow_link = np.exp(np.median(ratios[is_across])) > SLOW_LINK * inside
    if has_slow_link or NOISE * np.abs(fit.fun[: len(plans)]).max() > LARGEST_NOISE:
        return {}, ()
    probes = np.where(np.eye(len(pools)), PROBE * speeds, speeds)
    is_known = np.exp([(log_ratios(probe) - ratios).max() for probe in probes]) >= LEAST_RESPONSE
    unknown = tuple(pools[at] for at in np.flatnonzero(~is_known))
    return dict(zip(pools, speeds.round(3).tolist(), strict=True)), unknown
