"""A diagnosis as text: the verdict, both layouts, the changes, and what the prediction omits."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, cast

from planner.api.training.summary import words
from planner.api.training.summary.assumptions import assumptions, expert_headroom
from planner.api.training.summary.key_metrics import breakdown_words, run_metrics
from planner.api.training.summary.text import aligned, metric_rows, wrapped
from planner.api.training.summary.words import GIB, figure
from planner.formats.frameworks.configuration import FULL_LENGTH, NO_LAUNCHER, SAMPLE_LIMIT, UNKNOWN
from planner.formats.frameworks.megatron.job import VERSION
from planner.formats.frameworks.megatron.read import OVERLAPPED_GATHER
from planner.models.base.readable import counted
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results import shown
from planner.results.instance import instance_of
from planner.results.messages import range_remark, warnings_of
from planner.results.outline import KeyMetric, Outline, Row, Section, under
from planner.solvers.heterogeneous_training.reporting.decision import trainer_settings

if TYPE_CHECKING:
    from planner.api.training.diagnosis_record import Diagnosis, Proposal
    from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining
    from planner.models.heterogeneous_training.simulation.placed_plan import StageCosts
    from planner.results.result import Result

_USUAL_ERROR = 0.1
"""Stands in for the expected error of constants that come without one."""
_MEMORY_ERROR = 0.1
"""Share of a predicted peak within which a run may fit after all."""
_CALIBRATION = "To calibrate, collect such rows for `planner import training-runs`"
_OFFLOADED_ACTIVATIONS = "activations are priced on the GPU"
_REMARKS = {"unresolved": "unresolved", "unpriced": "not priced", "assumed": "assumed"}


def verdict(diagnosis: Diagnosis) -> str:
    """Return what makes the prediction uncertain, whether the layout runs, and what others gain."""
    doubts = [
        f"{' and '.join(each.affects).capitalize()} may differ: {each}."
        for each in diagnosis.remarks
        if each.affects
    ]
    texts = [each.text for each in diagnosis.remarks if each.is_premise]
    fits = not (diagnosis.current.violations and diagnosis.corrected.violations)
    has_times = diagnosis.recommended or diagnosis.remedies or fits
    premises = [f"{x[0].upper()}{x[1:]}." for x in texts if has_times or x != FULL_LENGTH]
    verdicts = list(filter(None, [_doubtful_fit(diagnosis)]))
    if not verdicts or diagnosis.assumed_settings:  # With these, the file is as it was priced.
        verdicts.append("As priced, " * bool(doubts) + _judgement(diagnosis))
    if any("sync_each_batch" in each.setting for each in diagnosis.assumed_settings):
        verdicts.append("Without `sync_each_batch`, FSDP2 also holds all gradients unsharded.")
    for change in diagnosis.assumed_settings:
        if change.name == OVERLAPPED_GATHER and change.new is None:
            verdicts.append(
                f"Its {OVERLAPPED_GATHER} makes the stages gather their parameters one after "
                "another, as they are not interleaved. The prediction omits that delay."
            )
    return " ".join([*premises, *doubts, *verdicts])


def _doubtful_fit(diagnosis: Diagnosis) -> str | None:
    """Return a verdict if the known errors of the predicted memory exceed the headroom."""
    current = diagnosis.current
    if current.violations or diagnosis.corrected.violations:
        return None
    factors = (pair for each in diagnosis.remarks for pair in each.memory_factors)
    peak = figure(current, "peak_memory")
    most = peak + sum((factor - 1) * figure(current, name) for name, factor in factors)
    if most == peak or (excess := most - _first_stage(current).memory_limit) <= 0:
        return None
    keeps_doubt = bool(diagnosis.recommended and not diagnosis.assumed_settings)
    return (
        f"{diagnosis.file} may not fit: it is priced at {peak / GIB:.1f} GiB, but may need "
        f"{most / GIB:.1f}, {excess / GIB:.1f} above the safe limit. Try a few steps first."
    ) + " The changes below do not remove that doubt." * keeps_doubt


def _judgement(diagnosis: Diagnosis) -> str:
    name, current, best = diagnosis.file, diagnosis.current, diagnosis.recommended
    if diagnosis.assumed_settings and training_instance(current).view.training.uses_trainer:
        settings = (x.name if "{" in x.setting else x.setting for x in diagnosis.assumed_settings)
        name += f" with `{'` and `'.join(settings)}`"
    if unknown := sum(each.text.endswith(UNKNOWN) for each in diagnosis.remarks):
        name = f"{name}, read without {counted(unknown, UNKNOWN)},"
    if diagnosis.corrected.violations:
        return _misfit(name, diagnosis)
    if current.violations:
        return (
            f"By the prediction, {name} {_failure(diagnosis)}. It ran "
            "nevertheless: check the GPU type, and that the log lists all arguments. "
            + ("Measure the changes below first." if best else "No faster layout was found.")
        )
    if best is None and any("time" in each.affects for each in diagnosis.remarks):
        return f"{name} fits. No change for speed is proposed."
    if best is None:
        return f"{name} fits, and no clearly faster layout was found."
    return _gain(name, diagnosis, best)


def _misfit(name: str, diagnosis: Diagnosis) -> str:
    problem = f"{name} {_failure(diagnosis)}."
    if diagnosis.ran_out_of_memory:
        problem = f"{name} ran out of GPU memory."
    elif diagnosis.logged_step_time:
        problem = f"By the prediction, {problem} The log shows that it ran nevertheless."
    hint = " If no sample is that long, give `--sequence`." * ("full length" in problem)
    if best := diagnosis.recommended:
        fits = "should fit" if diagnosis.ran_out_of_memory else "fits"
        fits += f", but {best.slowdown}" if best.slowdown else ""
        return f"{problem}{hint} With the changes below, it {fits}."
    if any(each.is_premise and each.text == NO_LAUNCHER for each in diagnosis.remarks):
        return f"With DDP, {problem} No change is proposed until the launcher is known."
    if offloading_decides(diagnosis):
        return f"{problem} Offloading may make it fit, so no change is proposed."
    is_proved = diagnosis.summary.result.is_infeasible
    return f"{problem}{hint} No other layout {'fits' if is_proved else 'was found'}."


def _has_short_samples(diagnosis: Diagnosis) -> bool:
    job = training_instance(diagnosis.current).view.training
    lacks_mean = any(each.text == FULL_LENGTH for each in diagnosis.remarks)
    return lacks_mean or bool(job.mean_sequence and not job.packing)


def _gain(name: str, diagnosis: Diagnosis, best: Proposal) -> str:
    current, own, logged = diagnosis.current, diagnosis.corrected, diagnosis.logged_step_time
    ratio = figure(best.result, "tokens_per_second") / figure(own, "tokens_per_second")
    error = max(error_of(own), error_of(best.result))
    if logged and current.value and logged * (1 + 2 * _USUAL_ERROR) < current.value:
        return (
            f"{name} fits, and ran much faster than predicted, so no gain can be stated. "
            "Measure the changes below before you make them."
        )
    if ratio < 1:
        return f"{name} fits. The job that you ask for is {100 * (1 - ratio):.0f} % slower."
    if ratio < 1 + error:
        return (
            f"{name} fits. The predicted gain of {100 * (ratio - 1):.0f} % is uncertain, as the "
            f"model's error is {100 * error:.0f} %. Measure before you change it."
        )
    gain = f"{ratio:.1f} times as fast" if ratio >= 2 else f"{100 * (ratio - 1):.0f} % faster"
    return f"{name} fits, but would train about {gain} with the changes below."


def _stages(result: Result) -> list[StageCosts]:
    plan = cast("PipelinePlan", result.plan)
    return Iteration(training_instance(result).view, plan, simulate=False).stages


def _first_stage(result: Result) -> StageCosts:
    return _stages(result)[0]


def offloading_decides(diagnosis: Diagnosis) -> bool:
    """Return whether a file exceeds the memory by less than the activations that it offloads."""
    excess = [x.amount or 0 for x in diagnosis.current.violations if x.code == "memory-over-limit"]
    is_offloaded = any(_OFFLOADED_ACTIVATIONS in each.text for each in diagnosis.remarks)
    sizes = _first_stage(diagnosis.current).breakdown if excess and is_offloaded else None
    return bool(sizes and max(excess) < sizes.activations)


def _failure(diagnosis: Diagnosis) -> str:
    violations = diagnosis.current.violations or diagnosis.corrected.violations
    if rules := [each.where for each in violations if each.code != "memory-over-limit"]:
        return f"cannot run: {rules[0]}"
    excess = max(each.amount or 0 for each in violations) / GIB
    peak = figure(diagnosis.current, "peak_memory") / GIB
    fails = "does not fit" if excess > _MEMORY_ERROR * peak else "may run out of memory"
    stage = _first_stage(diagnosis.current)
    if stage.peak_moment == "loading":
        return f"{fails} while transformers 5.27 loads the model, which takes {peak:.1f} GiB"
    sizes = stage.breakdown
    if _has_short_samples(diagnosis) and sizes and excess * GIB < sizes.activations + sizes.logits:
        fails += " if samples reach the full length"
    if load := training_instance(diagnosis.current).view.training.expert_load:
        fails += f" at an expert load of {load:g}"
        peak = max(x.memory + x.headroom for x in _stages(diagnosis.current)) / GIB
    return f"{fails}: it needs {peak:.1f} GiB, {excess:.1f} above the safe limit"


def plan_text(diagnosis: Diagnosis) -> str:
    """Return the beginning of `text`: the verdict, both layouts and the changes between them."""
    best = diagnosis.recommended
    blocks = [[*under("yours", _yours(diagnosis)), *under("logged", _logged(diagnosis))]]
    if best:
        blocks[0] += under("recommended", _plan(best.result))
    blocks[0] += metric_rows(_run(diagnosis))
    blocks += [under(label, lines) for label, lines in _edits(diagnosis)]
    head = "\n".join(wrapped(line, "", 2) for line in _question(diagnosis))
    parts = [wrapped(verdict(diagnosis), "", 0), head, *map(aligned, blocks)]
    return "\n\n".join(filter(None, parts))


def text(diagnosis: Diagnosis) -> str:
    """Return everything that a diagnosis says."""
    blocks = [under(label, lines) for label, lines in _remedies(diagnosis)]
    blocks.append(list(_remarks(diagnosis)))
    parts = [plan_text(diagnosis), *map(aligned, blocks)]
    if diagnosis.run_table:
        parts.append(f"{_CALIBRATION}:\n{diagnosis.run_table.rstrip()}")
    return "\n\n".join(filter(None, parts))


def outline(diagnosis: Diagnosis) -> Outline:
    """Return the content of `text` for the web page."""
    plans = {"yours": [*_yours(diagnosis), *(f"Log: {x}" for x in _logged(diagnosis))]}
    if diagnosis.recommended:
        plans["recommended"] = list(_plan(diagnosis.recommended.result))
    edits = [*_edits(diagnosis), *_remedies(diagnosis)]
    listings = [(label.capitalize(), "\n".join(lines)) for label, lines in edits]
    listings.append((_CALIBRATION, diagnosis.run_table or ""))
    return Outline(
        headline=verdict(diagnosis),
        warnings=(),
        question=_question(diagnosis),
        metrics=[KeyMetric(label, lines[0], lines[1:]) for label, lines in plans.items()]
        + _run(diagnosis),
        answer=[Section(title, listing=listing) for title, listing in listings if listing],
        basis=[Section("Assumptions", rows=list(_remarks(diagnosis)))],
    )


def _run(diagnosis: Diagnosis) -> list[KeyMetric]:
    """Return the duration and cost of the plan to run."""
    result = diagnosis.recommended.result if diagnosis.recommended else diagnosis.corrected
    metrics = [] if result.violations else list(run_metrics(result))
    limits = [str(each) for each in diagnosis.remarks if each.text.endswith(SAMPLE_LIMIT)]
    if metrics and limits:
        first = metrics[0]
        metrics[0] = KeyMetric(first.label, f"up to {first.value}", [*first.details, *limits])
    return metrics


def _question(diagnosis: Diagnosis) -> list[str]:
    lines = words.head_lines(training_instance(diagnosis.current))
    return [line.replace(", bf16", ", fp16") if diagnosis.is_fp16 else line for line in lines]


def _edits(diagnosis: Diagnosis) -> Iterator[tuple[str, list[str]]]:
    """Yield a label and the lines of each way to change the file."""
    best, repair = diagnosis.recommended, diagnosis.repair
    if best:
        yield "change", list(_changes(diagnosis, best))
    elif not diagnosis.corrected.violations:
        yield "change", list(map(str, diagnosis.assumed_settings))
    if repair and best and len(repair.changes or ()) < len(best.changes or ()):
        yield "or only", [*_changes(diagnosis, repair), _speed(repair.result, repair.slowdown)]


def _remedies(diagnosis: Diagnosis) -> Iterator[tuple[str, list[str]]]:
    """Yield a label and the lines of each way to change the job."""
    for remedy in diagnosis.remedies:
        title = remedy.label + " (changes the training result)" * remedy.changes_training
        speed = _speed(remedy.result, remedy.slowdown)
        lines = [title, speed, *_changes(diagnosis, remedy, is_marked=False)]
        yield "faster with" if diagnosis.summary.result.value else "fits with", lines


def training_instance(result: Result) -> HeterogeneousTraining:
    """Return the instance that a result holds."""
    return cast("HeterogeneousTraining", instance_of(result))


def error_of(result: Result) -> float:
    """Return the expected relative error of a step time."""
    return shown.expected_error(result.metrics) or _USUAL_ERROR


def _speed(result: Result, slowdown: str = "") -> str:
    seconds, rate = cast("float", result.value), words.tokens_per_second(result)
    likely = shown.error_words(result.metrics, lambda ratio: words.rounded(result, ratio * seconds))
    line = f"{words.rounded(result, seconds)} s per step{likely}, {rate} tokens/s"
    line += f", {figure(result, 'peak_memory') / GIB:.1f} GiB per GPU"
    if result.metrics.get("host_memory") and figure(result, "host_memory") >= GIB:
        line += f", {words.host_memory(result)}"
    return f"{line}; {slowdown}" if slowdown else line


def layout_words(instance: HeterogeneousTraining, given: object) -> str:
    """Return the choices of a pipeline plan in one line."""
    plan, view = cast("PipelinePlan", given), instance.view
    degrees = words.degree_words(plan, has_experts=bool(view.transformer.moe_layers), is_short=True)
    modules = ", ".join(view.training.recompute_modules)
    recomputation = f"recomputes {modules}" if modules else words.recomputation_words(plan)
    layout = f"{degrees}, micro-batch {plan.micro_batch}, {recomputation}"
    gpus = plan.gpus
    part = f", on {gpus:,} GPUs of {' and '.join(sorted(plan.clusters))}" * (1 < gpus < view.gpus)
    return (trainer_settings(view.training, plan) or layout) + part


def _yours(diagnosis: Diagnosis) -> Iterator[str]:
    return _plan(diagnosis.current if diagnosis.current.violations else diagnosis.corrected)


def _plan(result: Result) -> Iterator[str]:
    plan, instance = cast("PipelinePlan", result.plan), training_instance(result)
    yield layout_words(instance, plan)
    if result.value is None:
        return
    if result.violations:
        yield breakdown_words(Iteration(instance.view, plan, simulate=False))
    else:
        yield _speed(result)
        teraflops = words.rounded(result, figure(result, "flops_per_gpu") / 1e12)
        yield f"{teraflops} TFLOP/s per GPU, MFU {100 * figure(result, 'mfu'):.0f} %"


def _logged(diagnosis: Diagnosis) -> Iterator[str]:
    logged, current = diagnosis.logged_step_time, diagnosis.current
    if logged is None or current.value is None:
        return
    ratio = logged / current.value
    yield f"{logged:.3g} s per step, {ratio:.2f} times the prediction of {current.value:.3g} s."
    # The expected error is a mean, which single runs often exceed.
    if abs(ratio - 1) <= 2 * error_of(current):
        yield "They agree within twice the error: the layout can explain the speed."
    elif ratio > 1:
        yield (
            "The prediction does not explain that: check data loading, kernels, and the links "
            "between the GPUs, which slow some layouts far more than others."
        )
    else:
        yield "The prediction is too slow: check the GPU type, or calibrate."
    if peak := diagnosis.logged_memory:
        ratio = peak / figure(current, "peak_memory")
        yield f"{peak / GIB:.1f} GiB per GPU, {ratio:.2f} times the prediction."


def _changes(diagnosis: Diagnosis, proposal: Proposal, *, is_marked: bool = True) -> Iterator[str]:
    if proposal.changes is None:
        yield f"needs another trainer than {diagnosis.program}, such as TRL"
        return
    shared = set((diagnosis.recommended and diagnosis.recommended.changes) or ())
    is_addition = bool(shared) and shared < set(proposal.changes)
    if is_addition:
        yield "the changes above, and"
    changes = [each for each in proposal.changes if not (is_addition and each in shared)]
    omitted = {"file": None} if is_marked else {"file": None, "changes_training": False}
    for file in dict.fromkeys([None, *(each.file for each in changes)]):
        if file:
            yield f"in {Path(file).name}:"
        yield from (str(each.model_copy(update=omitted)) for each in changes if each.file == file)
    if diagnosis.program == "TRL" and any("liger" in each.name for each in changes):
        yield "(deprecated: TRL 2.0 will remove `use_liger_kernel`)"
    if any("." in each.name for each in changes):
        yield "(dots separate nested keys)"


def _remarks(diagnosis: Diagnosis) -> Iterator[Row]:
    # The others stand in the verdict, or beside the duration.
    rest = [
        x for x in diagnosis.remarks if not (x.is_premise or x.affects or SAMPLE_LIMIT in x.text)
    ]
    for kind, label in _REMARKS.items():
        lines = [str(each) for each in rest if each.kind == kind]
        if kind == "assumed":
            wanted = (each.setting for each in diagnosis.assumed_settings if each.new is not None)
            if lacking := ", ".join(wanted):
                lines.append(f"Yours is priced as if it had {lacking}.")
            if VERSION.startswith(diagnosis.program):
                lines.append(f"Flags and speed are those of {VERSION}; older versions differ.")
            own = assumptions(training_instance(diagnosis.current))
            shown_lines = diagnosis.summary.assumptions if diagnosis.recommended else own
            lines += [each if each in own else f"Recommended plan: {each}" for each in shown_lines]
            searched = expert_headroom(training_instance(diagnosis.summary.result))
            lines += [each for each in searched if each not in shown_lines]
        yield from under(label, lines)
    result = diagnosis.recommended.result if diagnosis.recommended else diagnosis.corrected
    yield from under("range", filter(None, [range_remark(result).strip()]))
    yield from under("warning", (each.message for each in warnings_of(result)))
