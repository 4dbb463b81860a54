"""The table that ranks a training plan among its alternatives, by speed.

    ranking      tokens/s   speed  GiB/GPU  layout
    fastest        20,300  +1.5 %     18.2  PP 2, DP 2, ZeRO-1
    recommended    20,000             21.0  DP 4, ZeRO-1

It lists the plan, its runners-up, the fastest and the simplest plan, and every plan that the user
has measured. Plans that ran out of memory in a trial come last.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from planner.api.training.summary.words import (
    GIB,
    layout_words,
    partition_words,
    tokens_per_second,
)
from planner.models.base.gains import signed_gain
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.measured_plans import measured_plans
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results.outline import Section
from planner.solvers.heterogeneous_training.search.layouts.final_choice import KEPT_MEASURED
from planner.solvers.heterogeneous_training.search.layouts.parameters import SPREAD_MARGIN

if TYPE_CHECKING:
    from planner.api.training.summary.records import TrainingSummary
    from planner.models.heterogeneous_training.view import View
    from planner.results.result import Result

_HEAD = ("ranking", "tokens/s", "speed", "GiB/GPU", "layout")


def ranking_table(summary: TrainingSummary, instance: HeterogeneousTraining) -> Section:
    """Return the plan among its alternatives, the fastest first; no rows if it has none."""
    result = summary.result
    view = instance.view
    plan = cast("PipelinePlan", result.plan)
    times = _step_times(summary, instance)
    ranked = sorted(times, key=times.__getitem__)
    fastest_plan = ranked[0]

    # The search may choose a slower plan for three reasons: it is simpler (`margin`), its stages
    # are on consecutive GPUs (at most `SPREAD_MARGIN`), or the user has measured it.
    margin = view.search.simplest_within or 0
    seconds = cast("float", result.value)
    simplicity_cutoff = times[fastest_plan] * (1 + margin)
    is_within_both_margins = seconds <= simplicity_cutoff * (1 + SPREAD_MARGIN)
    is_kept_as_measured = KEPT_MEASURED in result.provenance.notes

    def role_of(listed: PipelinePlan) -> str:
        if listed == plan:
            return "recommended" if is_within_both_margins or is_kept_as_measured else "this plan"
        if listed == fastest_plan:
            return "fastest"
        if summary.simplest and listed == summary.simplest.plan:
            return "simplest"
        return "runner-up"

    failed_plans = [trial.plan for trial in view.corrections.failed.values()]
    rows = []
    if len(ranked) > 1 or failed_plans:
        for listed in ranked:
            cells = _cells(result, view, listed, times[listed])
            rows.append((role_of(listed), *cells))
    for failed in failed_plans:
        rows.append(("failed", "", "", "", f"{layout_words(view, failed)} (out of memory)"))

    note = ""
    if is_kept_as_measured:
        note = KEPT_MEASURED
    elif margin and seconds <= simplicity_cutoff and fastest_plan != plan:
        note = f"Recommended: the simplest within {100 * margin:g} % of the fastest."
    elif summary.simplest:
        note = "To select the simplest, plan with `--set search.simplest_within=2%`."
    return Section("Layouts by speed", head=_HEAD, rows=rows, note=note, chosen=ranked.index(plan))


def _step_times(
    summary: TrainingSummary, instance: HeterogeneousTraining
) -> dict[PipelinePlan, float]:
    """Return the seconds per step of each plan to rank."""
    result = summary.result
    # A result's `value` is its step time.
    times = {cast("PipelinePlan", result.plan): cast("float", result.value)}
    for runner_up in summary.runners_up or ():
        times[runner_up.plan] = runner_up.step_time

    fastest = summary.fastest  # A result of its own, if a simpler plan was chosen instead.
    if fastest is not None and fastest.value != result.value:
        times[cast("PipelinePlan", fastest.plan)] = cast("float", fastest.value)
    for seconds, measured_plan in measured_plans(instance):
        times[measured_plan] = seconds
    if summary.simplest:
        times[summary.simplest.plan] = summary.simplest.step_time
    return times


def _cells(
    result: Result, view: View, plan: PipelinePlan, seconds: float
) -> tuple[str, str, str, str]:
    """Return the throughput of a plan, its gain over the result's, its memory and its layout."""
    speedup = cast("float", result.value) / seconds
    rate = tokens_per_second(result, speedup)
    gain = "" if plan == result.plan else signed_gain(speedup)

    # The bytes per GPU in the stage that needs most; the step's timing need not be simulated.
    iteration = Iteration(view, plan, simulate=False)
    peak = max(stage.memory for stage in iteration.stages)

    layout = layout_words(view, plan)
    if view.given.measurements:  # Trials may differ only in the layers that each pool holds.
        layout += partition_words(plan)
    if iteration.is_measured:
        layout += " (measured)"
    return rate, gain, f"{peak / GIB:.1f}", layout
