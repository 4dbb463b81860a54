"""The content of a training summary, in the order in which every view shows it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, cast

from planner.api.training.narrowed import is_narrowed
from planner.api.training.summary.assumptions import assumptions
from planner.api.training.summary.key_metrics import (
    duration_words,
    key_metrics,
    run_metrics,
    shown_iteration,
)
from planner.api.training.summary.words import (
    GIB,
    figure,
    gpu_words,
    head_lines,
    host_memory,
    layout_rows,
    layout_words,
    method_words,
    model_words,
    partition_words,
    tokens_per_second,
)
from planner.loading.changes.written import for_result
from planner.models.base.readable import counted
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.measured_plans import measured_plans
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results import shown
from planner.results.caveats import caveat_rows, decisive_warnings
from planner.results.comparison import comparison_table
from planner.results.instance import instance_of
from planner.results.messages import lacks_memory, reasons_of, violations_of
from planner.results.outline import Outline, Row, Section, under
from planner.results.performance import headline_parts
from planner.results.proof import proof_rows
from planner.solvers.heterogeneous_training.search.layouts.alternatives import (
    RUNNER_UP_MARGIN,
    SIMPLICITY_MARGIN,
)
from planner.solvers.heterogeneous_training.search.layouts.final_choice import KEPT_MEASURED
from planner.solvers.heterogeneous_training.search.layouts.parameters import OUT_OF_SCOPE_MARGIN

if TYPE_CHECKING:
    from planner.api.training.summary.records import Enough, Remedy, TrainingSummary

_LONGEST_LABEL = 40


def outline(summary: TrainingSummary) -> Outline:
    """Return everything that a summary says."""
    result, start = summary.result, plan_outline(summary)
    instance = cast("HeterogeneousTraining", instance_of(result))
    if start.answer:
        rows = [*start.answer[0].rows, *_advice(summary)]
        answer = [Section("Plan", rows=rows), _ranking(summary, instance)]
    else:
        closest = shown_iteration(result, instance.view)
        answer = [Section("Why there is no plan", rows=list(_no_plan(summary, closest)))]
    # A record keeps the sentences, but not which of them are asides.
    marked = {each: each for each in assumptions(instance)}
    basis = [
        *under("job", head_lines(instance, shown_iteration(result, instance.view))),
        *under("assumed", (marked.get(x, x) for x in summary.assumptions)),
        *caveat_rows(result),
        *proof_rows(result),
    ]
    return replace(
        start,
        answer=[section for section in (*answer, _remedies(summary)) if section.rows],
        basis=[Section("Question, assumptions and proof", rows=basis)],
    )


def plan_outline(summary: TrainingSummary) -> Outline:
    """Return the headline, its table and the layout, which are known before any advice."""
    result = summary.result
    instance = cast("HeterogeneousTraining", instance_of(result))
    iteration = shown_iteration(result, instance.view)
    rows = [] if iteration is None or result.value is None else list(layout_rows(iteration))
    parts = headline_parts(result)
    rows += parts.details if parts else ()
    # The export's refusal has the same cause as that warning.
    repeated = summary.launch_refusal and "needs-modified-software"
    warnings = [str(each) for each in decisive_warnings(result) if each.code != repeated]
    return Outline(
        headline=_does_not_fit(summary, instance) if lacks_memory(result) else result.headline,
        warnings=list(filter(None, [summary.launch_refusal, *warnings])),
        question=(),
        metrics=key_metrics(result, iteration),
        answer=[] if result.value is None else [Section("Plan", rows=rows)],
        basis=[],
        comparison=comparison_table(result),
    )


def _does_not_fit(summary: TrainingSummary, instance: HeterogeneousTraining) -> str:
    job = f"{method_words(instance.view)} of {model_words(instance)}"
    verdict = f"{job} does not fit on {gpu_words(instance)}"
    if for_result(instance).get("search", {}).keys() - {"micro_batch_tokens", "simplest_within"}:
        verdict += " in the layouts that `search` allows"
    return f"{verdict}." + " Each change below makes it fit." * bool(summary.remedies)


def _no_plan(summary: TrainingSummary, closest: Iteration | None) -> Iterator[Row]:
    """Yield what the memory of the closest layout and the remedies leave unsaid."""
    if closest and closest.stages[0].peak_moment == "loading":
        yield (
            "no plan",
            "In TRL, each GPU loads the whole 4-bit model before it is sharded, so more GPUs do "
            "not help; the same is assumed of other programs. Axolotl can shard it while loading: "
            "plan that with `--set job.sharded_loading=true`.",
        )
    elif closest and not summary.remedies and summary.enough is None:
        yield "no plan", "No change that fits was found. Try more GPUs or a shorter sequence."
    reasons = [x for x in reasons_of(summary.result) if x.code != "nothing-fits" or not closest]
    yield from under("no plan", (f"{reason.where}: {reason.message}" for reason in reasons))
    if summary.enough is not None and all(remedy.job for remedy in summary.remedies):
        yield "would fit", _enough_words(summary.enough)


def _advice(summary: TrainingSummary) -> Iterator[Row]:
    result = summary.result
    for broken in violations_of(result):
        yield "violates", f"[{broken.code}] {broken.constraint}: {broken.where}"
    baseline = result.performance.baseline if result.performance else None
    if summary.mixing and not (baseline and baseline.method == "single_cluster"):
        yield "mixing", summary.mixing
    if summary.idle:
        yield "idle" if result.metrics["idle_gpus"] else "batch", summary.idle
    if summary.runners_up is None and not result.violations:
        yield "runners-up", "unknown: the search was stopped"
    elif summary.runners_up == () and result.metrics["gpus"] != 1:
        yield "runners-up", f"no clearly different layout is within {100 * RUNNER_UP_MARGIN:.0f} %"


def _ranking(summary: TrainingSummary, instance: HeterogeneousTraining) -> Section:
    """Return the plan among its alternatives, the fastest first; no rows if it has none."""
    result, fastest, view = summary.result, summary.fastest, instance.view
    plan, seconds = cast("PipelinePlan", result.plan), cast("float", result.value)
    times = {plan: seconds} | {each.plan: each.step_time for each in summary.runners_up or ()}
    if fastest is not None and fastest.value != seconds:
        times[cast("PipelinePlan", fastest.plan)] = cast("float", fastest.value)
    times |= {each: time for time, each in measured_plans(instance)}
    failed = [trial.plan for trial in view.corrections.failed.values()]
    labels = {}
    if simplest := summary.simplest:
        times[simplest.plan], labels[simplest.plan] = simplest.step_time, "simplest"
    ranked = sorted(times, key=times.__getitem__)
    margin = SIMPLICITY_MARGIN if is_narrowed(result) else view.search.simplest_within or 0
    is_recommended = seconds <= times[ranked[0]] * (1 + margin) * (1 + OUT_OF_SCOPE_MARGIN)
    is_kept = KEPT_MEASURED in result.provenance.notes
    is_recommended |= is_kept
    labels |= {ranked[0]: "fastest", plan: "recommended" if is_recommended else "this plan"}
    rows = []
    for each in ranked if len(ranked) > 1 or failed else ():
        ratio = seconds / times[each]
        rate = tokens_per_second(result, ratio)
        gain = "" if each == plan else f"{100 * (ratio - 1):+z.1f} %"
        iteration = Iteration(view, each, simulate=False)
        peak = max(stage.memory for stage in iteration.stages)
        layout = layout_words(view, each) + partition_words(each) * bool(view.given.measurements)
        layout += " (measured)" * iteration.is_measured
        rows.append((labels.get(each, "runner-up"), rate, gain, f"{peak / GIB:.1f}", layout))
    rows += [("failed", "", "", "", f"{layout_words(view, x)} (out of memory)") for x in failed]
    note = ""
    if is_kept:
        note = KEPT_MEASURED
    elif margin and is_recommended and ranked[0] != plan:
        note = f"Recommended: the simplest within {100 * margin:g} % of the fastest."
    elif simplest:
        note = "`--simplest` selects the simplest (`search.simplest_within: 2 %` in a file)."
    head = ("ranking", "tokens/s", "speed", "GiB/GPU", "layout")
    return Section("Layouts by speed", head, rows, note, chosen=ranked.index(plan))


def _remedies(summary: TrainingSummary) -> Section:
    """Return each change with its speed, memory, layout and command."""
    seconds, remedies = summary.result.value, summary.remedies
    rows = []
    for remedy in remedies:
        result = remedy.result
        label = _short_label(remedy) + " *" * remedy.changes_training
        gain = [f"{100 * (seconds / result.value - 1):+.0f} %"] if seconds and result.value else []
        rate = tokens_per_second(result)
        peak = f"{figure(result, 'peak_memory') / GIB:.1f}"
        rows.append((label, rate, *gain, peak))
    return Section(
        "Changes that make it faster" if seconds else "Changes that make it fit",
        ("faster with", "tokens/s", "speed", "GiB/GPU")
        if seconds
        else ("fits with", "tokens/s", "GiB/GPU"),
        rows,
        note="* changes the training result" * any(each.changes_training for each in remedies),
        details=["; ".join(_remedy_details(remedy)) for remedy in remedies],
        commands=[remedy.command for remedy in remedies],
    )


def _short_label(remedy: Remedy) -> str:
    """Return a label that fits beside the figures in its row."""
    return remedy.label if len(remedy.label) <= _LONGEST_LABEL else "combined"


def _remedy_details(remedy: Remedy) -> Iterator[str]:
    if _short_label(remedy) != remedy.label:
        yield remedy.label
    result = remedy.result
    view = cast("HeterogeneousTraining", instance_of(result)).view
    if not remedy.job:
        yield "the fewest found" + " in whole nodes" * (sum(x.nodes for x in view.clusters) > 1)
    yield layout_words(view, cast("PipelinePlan", result.plan))
    if likely := shown.time_range(result.metrics):
        least, most = (tokens_per_second(result, 1 / ratio) for ratio in reversed(likely))
        yield f"likely {least} to {most} tokens/s"
    yield from (f"{each.label} {each.value}" for each in run_metrics(result) if view.run_tokens)
    if result.metrics.get("host_memory"):
        yield f"needs {host_memory(result)}"
    if remedy.job and remedy.command is None:
        yield "set " + ", ".join(f"`job.{name}={json.dumps(x)}`" for name, x in remedy.job.items())
    if remedy.launch_refusal:
        yield remedy.launch_refusal


def notes(summary: TrainingSummary) -> Iterator[str]:
    """Yield what was assumed and advised, for the provenance of the result."""
    result = summary.result
    yield from (f"Assumed: {each}" for each in summary.assumptions)
    if summary.launch_refusal:
        yield summary.launch_refusal
    if "duration" in result.metrics:
        yield f"{' take '.join(duration_words(result))}{shown.error_words(result.metrics)}."
    table = _remedies(summary)
    for remedy, row, details in zip(summary.remedies, table.rows, table.details, strict=True):
        change = _short_label(remedy) + " (changes the training result)" * remedy.changes_training
        values = ", ".join(map(" ".join, zip(table.head[1:], row[1:], strict=True)))
        command = f" Command: {remedy.command}" if remedy.command else ""
        yield f"{table.head[0].capitalize()} {change}: {values}; {details.rstrip('.')}.{command}"
    if summary.enough is not None:
        yield _enough_words(summary.enough)


def _enough_words(enough: Enough) -> str:
    """Return what would fit, in a sentence."""
    how = f"{counted(enough.nodes, 'node')} in the pool `{enough.pool}`"
    if enough.argument is not None:
        how = f"--gpus {enough.argument}"
    unit = "" if enough.argument and enough.nodes == 1 else " in whole nodes"
    return f"{enough.gpus:,} GPUs are the fewest{unit} with which a plan was found: {how}"
