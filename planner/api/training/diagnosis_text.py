"""The view of a diagnosis.

A `Diagnosis` judges the parallel layout in a user's training configuration, called *the file*. The
view has the verdict, the file's layout beside the recommended one, the caveats, the job, the edits
of the file, further changes of the job (*remedies*), and what the prediction omits.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, cast

from planner.api.training.diagnosing.findings import Findings, Proposal, assumed_edits
from planner.api.training.diagnosing.judging import judge
from planner.api.training.diagnosing.result_values import error_of, training_instance
from planner.api.training.diagnosing.verdict_text import caveats, conclusion
from planner.api.training.summary import words
from planner.api.training.summary.assumptions import assumptions, expert_headroom
from planner.api.training.summary.key_metrics import breakdown_words, run_metrics
from planner.api.training.summary.outline import time_limit_rows
from planner.api.training.summary.text import SummaryWriter, write_outline
from planner.api.training.summary.words import GIB, figure
from planner.formats.frameworks.huggingface.settings import traits_of
from planner.formats.frameworks.megatron.job import VERSION as MEGATRON_VERSION
from planner.models.base.readable import Aside
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results import shown
from planner.results.messages import range_remark, warnings_of
from planner.results.outline import KeyMetric, Outline, Row, Section, under
from planner.results.writing.writer import Writer
from planner.solvers.heterogeneous_training.reporting.decision import trainer_settings

if TYPE_CHECKING:
    from planner.formats.frameworks.configuration import Change, Remark
    from planner.models.heterogeneous_training.input.fields import Training
    from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining
    from planner.results.result import Result

_COLUMNS = ("tokens/s", "step time", "memory", "layout")
_CALIBRATION = "To calibrate, collect such rows for `planner import training-runs`"
_REMARK_LABELS = {"unresolved": "unresolved", "unpriced": "not priced", "assumed": "assumed"}
"""The label of each kind of remark, in the order in which they are shown."""


def plan_text(diagnosis: Findings) -> str:
    """Return the beginning of `text`: the verdict, the layouts and the changes between them."""
    out = SummaryWriter()
    write_outline(out, _plan_outline(diagnosis), is_short=True)
    return "\n".join(out.lines)


def text(diagnosis: Findings) -> str:
    """Return a diagnosis for the command and for `print`."""
    out = SummaryWriter()
    write_diagnosis(out, diagnosis)
    return "\n".join(out.lines)


def write_diagnosis(out: Writer, diagnosis: Findings) -> None:
    """Write a diagnosis; the assumptions that hold for every job are left to `explain`."""
    write_outline(out, _advice_outline(diagnosis), is_short=True)
    if diagnosis.run_table:  # The logged measurement as CSV, which must not wrap.
        out.line()
        out.wrapped(f"{_CALIBRATION}:")
        for line in diagnosis.run_table.splitlines():
            out.line(line)


def outline(diagnosis: Findings) -> Outline:
    """Return a diagnosis for the web page."""
    advice = _advice_outline(diagnosis)
    if not diagnosis.run_table:
        return advice
    calibration = Section(_CALIBRATION, listing=diagnosis.run_table)
    return replace(advice, answer=[*advice.answer, calibration])


def _plan_outline(diagnosis: Findings) -> Outline:
    """Return the part that is known before the search for remedies."""
    own = _bare_prediction(diagnosis)
    if not own.violations:
        own = _corrected_prediction(diagnosis)
    layouts = [_table_row("yours", own)]
    if diagnosis.recommended:
        layouts.append(_table_row("recommended", diagnosis.recommended.result))
    if repair := _smaller_repair(diagnosis):
        layouts.append(_table_row("fewer edits", repair.result, repair.slowdown))

    facts = under("logged", _log_lines(diagnosis))
    if own.violations and own.value is not None:
        plan = cast("PipelinePlan", own.plan)
        iteration = Iteration(training_instance(own).view, plan, simulate=False)
        facts.insert(0, ("yours", breakdown_words(iteration)))
    sections = [Section("Your layout", rows=facts)] if facts else []

    verdict = judge(diagnosis)
    note = " ".join(caveats(verdict))
    return Outline(
        headline=conclusion(verdict),
        comparison=Section("", head=("", *_COLUMNS), rows=layouts, note=note),
        warnings=(),
        question=_job_lines(diagnosis),
        metrics=_duration_and_cost(diagnosis),
        answer=[*sections, *_listings(_edits(diagnosis))],
        basis=(),
    )


def _advice_outline(diagnosis: Findings) -> Outline:
    """Return the `_plan_outline`, followed by the remedies and the remarks."""
    start = _plan_outline(diagnosis)
    sections = list(start.answer)
    if remedies := diagnosis.remedies:
        rows = [_table_row(remedy.label, remedy.result, remedy.slowdown) for remedy in remedies]
        sections.append(Section("Changes of the job", head=("", *_COLUMNS), rows=rows))
        sections += _listings(_remedies(diagnosis))

    remarks = Section(
        "Assumptions", rows=[*time_limit_rows(diagnosis.summary), *_remarks(diagnosis)]
    )
    return replace(start, answer=sections, basis=[remarks])


def _listings(edits: Iterable[tuple[str, list[str]]]) -> Iterator[Section]:
    for label, lines in edits:
        if lines:
            yield Section(label.capitalize(), listing="\n".join(lines))


def layout_words(instance: HeterogeneousTraining, given: object) -> str:
    """Return the choices of the pipeline plan `given` in one line."""
    plan = cast("PipelinePlan", given)
    view = instance.view

    line = trainer_settings(view.training, plan)  # `None` unless Hugging Face's Trainer runs it.
    if not line:
        has_experts = bool(view.transformer.moe_layers)
        degrees = words.degree_words(plan, has_experts=has_experts, is_short=True)
        modules = ", ".join(view.training.recompute_modules)
        recomputation = f"recomputes {modules}" if modules else words.recomputation_words(plan)
        line = f"{degrees}, micro-batch {plan.micro_batch}, {recomputation}"

    # If a plan for several GPUs leaves some idle, say which pools (`clusters`) it uses.
    if 1 < plan.gpus < view.gpus:
        line += f", on {plan.gpus:,} GPUs of {' and '.join(sorted(plan.clusters))}"
    return line


def _bare_prediction(diagnosis: Findings) -> Result:
    """Return the result of the file's layout, without regard to measured runs."""
    return diagnosis.current


def _corrected_prediction(diagnosis: Findings) -> Result:
    """Return the result of the file's layout, corrected by any measured runs."""
    return diagnosis.corrected


def _result_to_run(diagnosis: Findings) -> Result:
    """Return the result of the recommended plan or, if there is none, of the file's layout."""
    if diagnosis.recommended:
        return diagnosis.recommended.result
    return _corrected_prediction(diagnosis)


def _job_lines(diagnosis: Findings) -> list[str]:
    """Return the model, the GPUs and the batch of the file."""
    instance = training_instance(_bare_prediction(diagnosis))
    return list(words.head_lines(instance, is_fp16=diagnosis.is_fp16))


def _duration_and_cost(diagnosis: Findings) -> list[KeyMetric]:
    """Return the metrics of the whole training run, with the plan to run."""
    result = _result_to_run(diagnosis)
    if result.violations:
        return []

    metrics = list(run_metrics(result))
    view = training_instance(result).view
    if view.run_tokens is None:
        lacking = " and ".join(_options_for_duration(view.training))
        return [KeyMetric("duration", "unknown", [f"without {lacking}"]), *metrics]

    limits = [str(remark) for remark in diagnosis.remarks if remark.code == "sample-limit"]
    if "duration" not in result.metrics or not limits:
        return metrics

    # With fewer samples, the run would end sooner.
    duration, *others = metrics
    at_most = KeyMetric(duration.label, f"up to {duration.value}", [*duration.details, *limits])
    return [at_most, *others]


def _options_for_duration(job: Training) -> Iterator[str]:
    """Yield the options that give the length of a run, where its file does not."""
    if not job.uses_trainer:
        yield "`--tokens`"
        return
    if not job.samples:
        yield "`--samples`"
    if not job.mean_sequence:
        yield "`--mean-sequence`"


def _table_row(label: str, result: Result, slowdown: str = "") -> tuple[str, ...]:
    """Return a label and the `_COLUMNS` of a layout; one that cannot run has no speed.

    `slowdown` says for which short samples the layout is slower than the file's.
    """
    layout = layout_words(training_instance(result), result.plan)
    seconds = result.value
    if seconds is None:
        return label, "", "", "", layout

    memory = f"{figure(result, 'peak_memory') / GIB:.1f} GiB"
    if result.violations:
        return label, "", "", memory, layout

    def step_time(ratio: float) -> str:
        return f"{words.rounded(result, ratio * seconds)} s"

    notes = [layout, shown.error_words(result.metrics, step_time).strip(" ()"), slowdown]
    if result.metrics.get("host_memory") and figure(result, "host_memory") >= GIB:
        notes.append(words.host_memory(result))
    note = "; ".join(filter(None, notes))
    return label, words.tokens_per_second(result), step_time(1), memory, note


def _log_lines(diagnosis: Findings) -> Iterator[str]:
    """Yield how the logged step time and memory compare with the bare prediction."""
    logged = diagnosis.logged_step_time
    bare = _bare_prediction(diagnosis)
    if logged is None or bare.value is None:
        return

    ratio = logged / bare.value
    yield f"{logged:.3g} s per step, {ratio:.2f} times the prediction of {bare.value:.3g} s."
    # The expected error is a mean, which single runs often exceed.
    if abs(ratio - 1) <= 2 * error_of(bare):
        yield "They agree within twice the error: the layout can explain the speed."
    elif ratio > 1:
        yield (
            "The prediction does not explain that: check data loading, kernels, and the links "
            "between the GPUs, which slow some layouts far more than others."
        )
    else:
        yield "The prediction is too slow: check the GPU type, or calibrate."

    if peak := diagnosis.logged_memory:
        memory_ratio = peak / figure(bare, "peak_memory")
        yield f"{peak / GIB:.1f} GiB per GPU, {memory_ratio:.2f} times the prediction."


def _edits(diagnosis: Findings) -> Iterator[tuple[str, list[str]]]:
    """Yield a label and the lines of each way to change the file."""
    best = diagnosis.recommended
    if best:
        yield "change", list(_change_lines(diagnosis, best))
    elif not _corrected_prediction(diagnosis).violations:
        # The layout stays, but the prediction assumes some settings that the file lacks.
        yield "change", list(map(str, diagnosis.assumed_settings))

    if repair := _smaller_repair(diagnosis):
        yield "fewer edits", list(_change_lines(diagnosis, repair))


def _smaller_repair(diagnosis: Findings) -> Proposal | None:
    """Return a change that makes the layout fit with fewer edits than the recommended plan."""
    repair = diagnosis.repair
    best = diagnosis.recommended
    if repair and best and len(repair.changes or ()) < len(best.changes or ()):
        return repair
    return None


def _remedies(diagnosis: Findings) -> Iterator[tuple[str, list[str]]]:
    """Yield a label and the lines of each way to change the job."""
    some_layout_fits = bool(diagnosis.summary.result.value)
    label = "faster with" if some_layout_fits else "fits with"
    for remedy in diagnosis.remedies:
        title = remedy.label
        if remedy.changes_training:
            title += " (changes the training result)"
        yield label, [title, *_change_lines(diagnosis, remedy, is_remedy=True)]


def _change_lines(
    diagnosis: Findings, proposal: Proposal, *, is_remedy: bool = False
) -> Iterator[str]:
    """Yield the edits of the file that lead to a proposed plan."""
    if proposal.changes is None:  # No edit makes the file's program run this plan.
        yield f"needs another trainer than {diagnosis.program}, such as TRL"
        return

    # The recommended edits are printed further up. Do not repeat them if this only adds to them.
    changes = list(proposal.changes)
    recommended = set(diagnosis.recommended.changes or ()) if diagnosis.recommended else set()
    if recommended and recommended < set(changes):
        yield "the changes above, and"
        changes = [change for change in changes if change not in recommended]

    # An edit may print "(changes the training result)", but a remedy says that once, in its title.
    if is_remedy:
        changes = [change.model_copy(update={"changes_training": False}) for change in changes]
    yield from _lines_by_file(changes)

    liger_note = traits_of(diagnosis.program).liger_note
    if liger_note and any("liger" in change.name for change in changes):
        yield f"({liger_note})"
    if any("." in change.name for change in changes):
        yield "(dots separate nested keys)"


def _lines_by_file(changes: list[Change]) -> Iterator[str]:
    """Yield the edits of the user's own file, then under a heading those of each file it names."""
    # The edits of the user's own file have `None` as their `file`.
    for file in dict.fromkeys([None, *(change.file for change in changes)]):
        if file:
            yield f"in {Path(file).name}:"
        for change in changes:
            if change.file == file:
                without_file_name = change.model_copy(update={"file": None})
                yield str(without_file_name)


def _is_minor(remark: Remark) -> bool:
    """Return whether a remark on the file belongs in the list at the end of the text."""
    is_in_verdict = remark.is_premise or bool(remark.affects)
    is_beside_duration = remark.code == "sample-limit"
    return not (is_in_verdict or is_beside_duration)


def _remarks(diagnosis: Findings) -> Iterator[Row]:
    """Yield the minor remarks on the file, and the assumptions and warnings of the prediction."""
    remarks = [remark for remark in diagnosis.remarks if _is_minor(remark)]
    for kind, label in _REMARK_LABELS.items():
        lines = [str(remark) for remark in remarks if remark.kind == kind]
        if kind == "assumed":
            lines += _software_assumptions(diagnosis)
            lines += _plan_assumptions(diagnosis)
        yield from under(label, lines)

    result = _result_to_run(diagnosis)
    if why_range_is_wide := range_remark(result).strip():
        yield "range", why_range_is_wide
    yield from under("warning", (warning.message for warning in warnings_of(result)))


def _software_assumptions(diagnosis: Findings) -> Iterator[str]:
    """Yield what the predictions assume about the file's settings and its program's version."""
    # A change whose `new` value is `None` removes a setting.
    added = [change.setting for change in assumed_edits(diagnosis) if change.new is not None]
    if added:
        yield f"Yours is priced as if it had {', '.join(added)}."
    is_for_megatron = MEGATRON_VERSION.startswith(diagnosis.program)  # `Megatron-LM` and a number.
    if is_for_megatron:
        yield f"Flags and speed are those of {MEGATRON_VERSION}; older versions differ."


def _plan_assumptions(diagnosis: Findings) -> Iterator[str]:
    """Yield the assumptions of the plan to run, and those of the search for a better layout."""
    prediction = _bare_prediction(diagnosis)
    of_file = assumptions(training_instance(prediction), prediction.plan)
    search = diagnosis.summary
    if diagnosis.recommended:
        of_plan = search.assumptions
        # The summary stores plain strings, which have lost the mark `Aside`.
        marked = (*of_file, *assumptions(training_instance(search.result)))
        asides = {line for line in marked if isinstance(line, Aside)}
        for line in of_plan:
            sentence = line if line in of_file else f"Recommended plan: {line}"
            yield Aside(sentence) if line in asides else sentence
    else:
        of_plan = of_file
        yield from of_plan

    # The search may have reserved memory for an uneven load of the experts.
    of_search = expert_headroom(training_instance(search.result))
    yield from (line for line in of_search if line not in of_plan)
