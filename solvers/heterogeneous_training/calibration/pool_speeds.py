"""Regularised least-squares fit of one speed per pool to the measured step times of a pipeline.

A *pool* is a cluster of identical nodes, and its speed is a factor on the predicted speed of its
GPUs. A pipeline runs at the pace of its busiest stage, so a run reveals the speed of the pool that
is its bottleneck. `loading_plans` proposes one such trial run per pool, and `with_fitted_speeds`
fits the speeds, relative to the fastest pool, to the measured runs.

A *layout* here is a choice of parallelism degrees and pools. Runs of one layout with different
layer partitions share that layout's prediction error, so the differences between them weigh most.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from statistics import median
from typing import Any

import numpy as np
from scipy.optimize import least_squares

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.costs.uncertainty import SLOWEST_UNTUNED
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.measured.corrections import (
    SLOW_LINK,
    SUSPECT_LINK,
    at_speeds,
)
from planner.models.heterogeneous_training.costs.measured.scaling import LARGEST_NOISE, NOISE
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
"""To overload one pool, a trial is planned as if the others were this many times slower."""
LAYOUT_ERROR = 0.05
"""Assumed standard deviation of log(measured / predicted) between layouts."""
SPEED_SPREAD = 0.5
"""Assumed standard deviation of the logarithm of a pool's speed."""
SPEED_RANGE = (0.1, 10)
"""Limits on the speeds during the fit."""
PROBE_SPEEDUP = 1.1
MIN_RESPONSE = 1.04
"""A pool's speed is known if raising it by `PROBE_SPEEDUP` speeds up some run by this factor."""

Timings = dict[PipelinePlan, list[float]]
"""The measured step times of the plans of one layout."""


def loading_plans(instance: HeterogeneousTraining, plan: PipelinePlan) -> Iterator[PipelinePlan]:
    """Yield for each pool of unknown speed a variant of a plan, with that pool as bottleneck."""
    if len(plan.clusters) < 2:
        return

    # Of the measured runs, the searches below see only those that ran out of memory, since these
    # lower the memory limits. `plan.clusters` and the keys of `known_speeds` are names of pools.
    failures = tuple(run for run in instance.measurements if run.out_of_memory)
    for pool in sorted(plan.clusters - instance.view.corrections.known_speeds.keys()):
        # A search that takes the other pools for slow gives this pool too many layers.
        other_speeds = dict.fromkeys(plan.clusters - {pool}, 1 / OVERLOAD)
        clusters = at_speeds(instance.view.clusters, other_speeds)
        skewed = varied(instance, clusters=clusters, measurements=failures)

        # Search briefly with the plan's parallelism degrees fixed; `ALONE_STEPS` is the effort.
        same_layout = quick_search(narrowed(skewed, pinned_fields(plan)), Run(), ALONE_STEPS)

        # In the plan's own layout, the pool may lack the memory for more layers. Another layout
        # is taken only if it is faster by more than the error between layouts.
        cutoff = same_layout.objective / (1 + LAYOUT_ERROR)
        any_layout = quick_search(skewed, Run(), ALONE_STEPS, cutoff)

        trial = any_layout.solution or same_layout.solution
        if trial is not None:
            yield trial


def with_fitted_speeds(instance: HeterogeneousTraining) -> list[dict[str, Any]]:
    """Return the instance's measurements as JSON data, with the fitted speeds in `measured_on`.

    A run's record `measured_on` holds the time that was predicted for it. If that prediction has
    changed since, the run takes no part, and is returned unchanged. The fit starts from the
    uncorrected predictions, so it replaces an earlier fit.
    """
    view = instance.view.uncorrected
    without_measurements = varied(instance, measurements=(), training=view.training)

    # Group the times of the runs that take part by layout and plan, and note their records.
    fitted_records = []
    layouts: dict[object, Timings] = defaultdict(lambda: defaultdict(list))
    if len(view.clusters) > 1:
        for trial in instance.view.corrections.timed:  # The runs with a measured step time.
            plan = trial.plan
            # A plan that now has no predicted time gets 0, which differs from the stored time.
            predicted = evaluate(without_measurements, plan).objective.value or 0
            if trial.is_current(predicted):
                measured_on = trial.on
                fitted_records.append(measured_on)
                layout = Degrees.of(plan), frozenset(plan.clusters)
                layouts[layout][plan].append(trial.seconds)

    speeds, unknown = _fitted_speeds(view, list(layouts.values()))
    fitted_view = _view_at(view, speeds)

    runs = list(instance.measurements)
    for index, run in enumerate(runs):
        record = run.measured_on
        if run.step_time and record and record in fitted_records:
            seconds = Iteration(fitted_view, run.plan).time if speeds else None
            fields = {"speeds": speeds, "unknown": unknown, "fitted_time": seconds}
            runs[index] = run.model_copy(update={"measured_on": record.model_copy(update=fields)})
    return [run.model_dump(mode="json") for run in runs]


def _view_at(view: View, speeds: Mapping[str, float]) -> View:
    return view.with_fields(clusters=at_speeds(view.clusters, speeds))


def _fitted_speeds(view: View, layouts: list[Timings]) -> tuple[dict[str, float], tuple[str, ...]]:
    """Return each pool's speed relative to the fastest, and the pools whose speed no run reveals.

    Both are empty if the runs cannot determine the speeds, or if speeds do not explain the runs.

    Let v be the speeds. The *error* of plan p is e_p = log(measured time / time predicted at v).
    Let m_l be the mean error of layout l, M the median error of the plans that span pools, and
    `NOISE` the assumed relative noise of a run. The fit minimises the sum of these terms:

    1. For each plan p, of the layout l: ((e_p - m_l) / NOISE)^2.
    2. For each layout l, the robust Cauchy loss: log(1 + ((m_l - M) / LAYOUT_ERROR)^2).
    3. For each pool i: (log(v_i / min v) / SPEED_SPREAD)^2. Without evidence from the runs, a pool
       is thus taken to be as slow as the slowest.
    """
    plans = [plan for timings in layouts for plan in timings]
    layout_of = np.array([index for index, timings in enumerate(layouts) for _ in timings], int)
    plans_per_layout = np.bincount(layout_of)
    spans_pools = np.array([len(plan.clusters) > 1 for plan in plans], bool)

    # Only several partitions of one layout separate the speeds from the error of that layout.
    shares_layout = plans_per_layout[layout_of] > 1
    if not (spans_pools & shares_layout).any():
        return {}, ()

    pools = sorted({pool for plan in plans if len(plan.clusters) > 1 for pool in plan.clusters})
    measured = np.array([median(times) for timings in layouts for times in timings.values()])

    def errors_at(speeds: FloatArray) -> FloatArray:
        """Return the error of each plan, with the pools at these speeds."""
        scaled = _view_at(view, dict(zip(pools, speeds.tolist(), strict=True)))
        return np.asarray(np.log(measured / [Iteration(scaled, plan).time for plan in plans]))

    def residuals(speeds: FloatArray) -> FloatArray:
        """Return the values whose squares are the terms 1, 2 and 3, in that order."""
        errors = errors_at(speeds / speeds.max())
        layout_means = np.bincount(layout_of, errors) / plans_per_layout
        within_layouts = (errors - layout_means[layout_of]) / NOISE

        spanning_errors = errors[spans_pools]
        deviations = (layout_means - np.median(spanning_errors)) / LAYOUT_ERROR
        between_layouts = np.sign(deviations) * np.sqrt(np.log1p(deviations**2))

        prior = np.log(speeds / speeds.min()) / SPEED_SPREAD

        # These terms depend only on ratios of speeds, so one more fixes their common scale.
        scale = np.log(speeds).mean()
        return np.concatenate([within_layouts, between_layouts, prior, [scale]])

    # Each evaluation simulates all plans, so the tolerances are coarse.
    start = np.ones(len(pools))
    fit = least_squares(
        residuals, start, bounds=SPEED_RANGE, diff_step=0.01, xtol=2e-3, max_nfev=12
    )
    speeds = fit.x / fit.x.max()
    errors = errors_at(speeds)

    # Speeds do not explain the runs if the link between the pools seems slower than described, or
    # if a run still differs from the others of its layout by more than noise.
    plan_residuals = fit.fun[: len(plans)]
    largest_misfit = NOISE * np.abs(plan_residuals).max()
    if _suggests_slow_link(errors, spans_pools) or largest_misfit > LARGEST_NOISE:
        return {}, ()

    speed_of = dict(zip(pools, speeds.round(3).tolist(), strict=True))
    if _is_refuted_alone(speed_of, plans, errors - np.median(errors[spans_pools])):
        return {}, ()

    is_known = _is_bottleneck(speeds, errors, errors_at)
    unknown = tuple(pools[index] for index in np.flatnonzero(~is_known))
    return speed_of, unknown


def _is_refuted_alone(
    speeds: Mapping[str, float], plans: list[PipelinePlan], errors: FloatArray
) -> bool:
    """Return whether a pool that the fit finds slow was not slow when it ran alone.

    A stage that waits for a slow link looks like a stage on slow GPUs, and only a run without the
    link tells them apart. The `errors` of the plans are relative to the median error across pools.
    """
    for pool, speed in speeds.items():
        is_alone = np.array([plan.clusters == {pool} for plan in plans])
        if speed >= 1 - LARGEST_NOISE or not is_alone.any():
            continue

        # Alone, the pool must beat its fitted speed clearly, and lie nearer to full speed.
        speedup = np.exp(-np.median(errors[is_alone]))
        if speedup > max(SUSPECT_LINK, np.sqrt(1 / speed)):
            return True
    return False


def _is_bottleneck(
    speeds: FloatArray, errors: FloatArray, errors_at: Callable[[FloatArray], FloatArray]
) -> BoolArray:
    """Return for each pool whether speeding it up alone would make some measured plan faster."""
    # Row i has the speeds of all pools, with only pool i sped up.
    probes = np.where(np.eye(len(speeds)), PROBE_SPEEDUP * speeds, speeds)

    # If a plan's predicted time falls by some factor, its error rises by the logarithm of that.
    largest_speedup = np.exp([(errors_at(probe) - errors).max() for probe in probes])
    return np.asarray(largest_speedup >= MIN_RESPONSE)


def _suggests_slow_link(errors: FloatArray, spans_pools: BoolArray) -> bool:
    """Return whether runs across pools exceed their predictions far more than runs within one.

    A slowdown is measured / predicted time, and "far more" is the factor `SLOW_LINK`.
    """
    slowdown_within = SLOWEST_UNTUNED  # The usual worst case, if no run stays within a pool.
    if not spans_pools.all():
        slowdown_within = np.exp(np.median(errors[~spans_pools]))

    slowdown_across = np.exp(np.median(errors[spans_pools]))
    return bool(slowdown_across > SLOW_LINK * slowdown_within)
