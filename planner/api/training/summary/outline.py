"""The content of a training summary, in the order in which every view shows it.

An `Outline` has a headline, key metrics, the sections of the `answer`, and the `basis`: the job,
the assumptions and the proof. The answer is the plan with its ranking, or else why there is no
plan. It ends with the *remedies*, which are changes that make the job faster or make it fit.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, cast

from planner.api.advice import CUT_SHORT
from planner.api.training.pins import pins_of
from planner.api.training.summary.assumptions import assumptions
from planner.api.training.summary.key_metrics import (
    duration_words,
    key_metrics,
    shown_iteration,
)
from planner.api.training.summary.ranking import ranking_table
from planner.api.training.summary.remedy_table import remedy_notes, remedy_table
from planner.api.training.summary.words import (
    gpu_words,
    head_lines,
    layout_rows,
    method_words,
    model_words,
)
from planner.models.base.readable import counted
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.rejections import searched_scope
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results import shown
from planner.results.caveats import caveat_rows, decisive_warnings
from planner.results.comparison import comparison_table
from planner.results.headline import further_reasons
from planner.results.instance import instance_of
from planner.results.messages import lacks_memory, reasons_of, violations_of
from planner.results.notes import NoteKind
from planner.results.outline import Outline, Row, Section, under
from planner.results.performance import headline_parts
from planner.results.proof import proof_rows
from planner.results.restrictions import restriction_rows
from planner.solvers.heterogeneous_training.search.layouts.alternatives import (
    RUNNER_UP_MARGIN,
)

if TYPE_CHECKING:
    from planner.api.training.summary.records import Enough, TrainingSummary


def outline(summary: TrainingSummary) -> Outline:
    """Return everything that a summary says."""
    result = summary.result
    start = plan_outline(summary)
    instance = cast("HeterogeneousTraining", instance_of(result))
    iteration = shown_iteration(result, instance.view)

    if result.value is not None:
        rows = [*_plan_rows(summary, iteration), *_advice(summary)]
        answer = [Section("Plan", rows=rows), ranking_table(summary, instance)]
    else:
        answer = [Section("Why there is no plan", rows=list(_no_plan(summary, iteration)))]

    # The way to a launch file matters more than the ranking of plans that have none.
    position = 1 if summary.launch_refusal else len(answer)
    answer.insert(position, remedy_table(summary))

    # `Aside` is a subclass of `str` for sentences that short answers omit. The summary stores plain
    # strings, so look each up among the newly generated sentences to recover its class.
    with_class = {sentence: sentence for sentence in assumptions(instance, result.plan)}
    assumed = [with_class.get(sentence, sentence) for sentence in summary.assumptions]
    basis = [
        *under("job", head_lines(instance, iteration)),
        *under("assumed", assumed),
        *restriction_rows(instance),
        *caveat_rows(result),
        *proof_rows(result),
    ]
    return replace(
        start,
        answer=[section for section in answer if section.rows],
        basis=[Section("Question, assumptions and proof", rows=basis)],
    )


def plan_outline(summary: TrainingSummary) -> Outline:
    """Return the headline, its table and the layout, which are known before any advice."""
    result = summary.result
    instance = cast("HeterogeneousTraining", instance_of(result))

    # The costs of a training step under the plan or, if nothing fits, under the closest layout.
    iteration = shown_iteration(result, instance.view)
    has_plan = result.value is not None
    return Outline(
        headline=_does_not_fit(summary, instance) if lacks_memory(result) else result.headline,
        warnings=_warnings(summary),
        question=(),
        metrics=key_metrics(result, iteration),
        answer=[Section("Plan", rows=list(_plan_rows(summary, iteration)))] if has_plan else [],
        basis=[],
        comparison=comparison_table(result),
    )


def _plan_rows(summary: TrainingSummary, iteration: Iteration | None) -> Iterator[Row]:
    if iteration is not None:
        yield from layout_rows(iteration)
    if wording := headline_parts(summary.result):
        yield from wording.details


def _warnings(summary: TrainingSummary) -> list[str]:
    """Return the warnings that stand beside the headline."""
    warnings = decisive_warnings(summary.result)
    if not summary.launch_refusal:
        return list(map(str, warnings))

    # `launch_refusal` says why no launch file can be written for the plan. It replaces the warning
    # `needs-modified-software`, which has the same cause.
    others = [str(warning) for warning in warnings if warning.code != "needs-modified-software"]
    return [summary.launch_refusal, *others]


def _does_not_fit(summary: TrainingSummary, instance: HeterogeneousTraining) -> str:
    """Return the headline of a job that lacks memory."""
    job = f"{method_words(instance.view)} of {model_words(instance)}"
    verdict = f"{job} does not fit on {gpu_words(instance)}"

    if pins_of(instance):
        verdict += " in the layouts that `search` allows"
    verdict += f"{searched_scope(instance.view)}."
    if summary.remedies:
        verdict += " Each change below makes it fit."
    return verdict


def _no_plan(summary: TrainingSummary, closest: Iteration | None) -> Iterator[Row]:
    """Yield why there is no plan; `closest` is the layout that comes closest to fitting, if any.

    `summary.enough` is the fewest GPUs with which a plan was found, or `None`.
    """
    is_quantised = closest is not None and closest.view.training.is_quantised
    if closest and is_quantised and closest.stages[0].peak_moment == "loading":
        yield (
            "no plan",
            "In TRL, each GPU loads the whole 4-bit model before it is sharded, so more GPUs do "
            "not help; the same is assumed of other programs. Axolotl can shard it while loading: "
            "plan that with `--set job.sharded_loading=true`.",
        )
    elif closest and not summary.remedies and summary.enough is None and not summary.is_cut_short:
        yield "no plan", "No change that fits was found."

    # The key metrics already show the memory of the closest layout.
    result = summary.result
    reasons = list(reasons_of(result)) if lacks_memory(result) else further_reasons(result)
    if closest:
        reasons = [reason for reason in reasons if reason.code != "nothing-fits"]
    yield from under("no plan", (f"{reason.where}: {reason.message}" for reason in reasons))

    has_gpu_remedy = any(remedy.adds_gpus for remedy in summary.remedies)
    if summary.enough is not None and not has_gpu_remedy:
        yield "would fit", _enough_words(summary.enough)
    yield from time_limit_rows(summary)


def time_limit_rows(summary: TrainingSummary) -> Iterator[Row]:
    """Yield a row if runners-up or advice may be missing for lack of time."""
    if summary.is_cut_short:
        yield "advice", f"{CUT_SHORT}."


def _advice(summary: TrainingSummary) -> Iterator[Row]:
    """Yield the rows that follow the layout of a plan."""
    result = summary.result
    for broken in violations_of(result):
        yield "violates", f"[{broken.code}] {broken.constraint}: {broken.where}"

    if summary.launch_advice:
        yield "launch", summary.launch_advice

    # `mixing` describes the gain from using several GPU types. It is left out if the headline
    # compares the plan with a single pool of GPUs anyway.
    performance = result.performance
    baselines = (performance.baseline, *performance.other_baselines) if performance else ()
    compares_with_one_pool = any(each and each.method == "single_cluster" for each in baselines)
    if summary.mixing and not compares_with_one_pool:
        yield "mixing", summary.mixing

    if summary.idle:
        label = "idle" if result.metrics["idle_gpus"] else "batch"
        yield label, summary.idle

    yield from time_limit_rows(summary)

    # The runners-up are the best layouts of other kinds; `None` means that they are unknown.
    if summary.runners_up is None and not result.violations and not summary.is_cut_short:
        yield "runners-up", "unknown: the search was stopped"
    elif summary.runners_up == () and result.metrics["gpus"] != 1:
        yield "runners-up", f"no clearly different layout is within {100 * RUNNER_UP_MARGIN:.0f} %"


def notes(summary: TrainingSummary) -> Iterator[str]:
    """Yield what was assumed and advised, for the provenance of the result."""
    result = summary.result
    yield from (f"{NoteKind.ASSUMPTION} {each}" for each in summary.assumptions)
    if summary.launch_refusal:
        yield summary.launch_refusal
    if "duration" in result.metrics:
        tokens, duration = duration_words(result)
        yield f"{tokens} take {duration}{shown.error_words(result.metrics)}."
    yield from remedy_notes(summary)
    if summary.enough is not None:
        yield _enough_words(summary.enough)


def pool_words(enough: Enough) -> str:
    """Return the size of the enlarged pool: "4 nodes in the pool `a`"."""
    return f"{counted(enough.nodes, 'node')} in the pool `{enough.pool}`"


def _enough_words(enough: Enough) -> str:
    """Return what would fit, in a sentence."""
    how = pool_words(enough) if enough.argument is None else f"--gpus {enough.argument}"

    # Only `--gpus` can ask for a part of a node, and only within the first node.
    unit = "" if enough.argument and enough.nodes == 1 else " in whole nodes"
    return f"{enough.gpus:,} GPUs are the fewest{unit} with which a plan was found: {how}"
