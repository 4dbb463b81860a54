"""The wording of a `Verdict`: its `conclusion`, followed by its `caveats`.

The conclusion opens with its conditions, such as "With DDP". Its other words depend on two fields:

- If `fit` is `FITS`, `_fits_words` has one case for each `advice`.
- Otherwise, `_problem_words` has one case for each `fit`. `_fix_words` follows it, with one case
  for each `advice`.
"""

from collections.abc import Iterator
from typing import cast

from planner.api.training.diagnosing.findings import OtherLoss, Proposal
from planner.api.training.diagnosing.verdict import (
    Advice,
    Fit,
    Gain,
    Memory,
    Overflow,
    Subject,
    Verdict,
)
from planner.api.training.summary.words import GIB, figure, host_memory
from planner.formats.frameworks.configuration import PROCESSES, Change, Remark
from planner.formats.frameworks.megatron.read import NO_MASK, OVERLAPPED_GATHER
from planner.models.base.gains import gain_text
from planner.models.base.readable import counted
from planner.solvers.headline import joined

_AT_FULL_LENGTH = " if samples reach the full length"
_NO_PROPOSAL = "No other layout is proposed."
_TRY_FIRST = "If you offload because the job ran out of memory, try a few steps first."


def conclusion(verdict: Verdict) -> str:
    """Return whether the layout runs and what others gain, after the conditions of that."""
    conditions = list(verdict.conditions)
    if verdict.pricing_doubts:
        conditions.append("as priced")

    # If the version of TRL decides the fit, it is the condition, unless there is another one.
    closing = []
    other = verdict.other_loss
    if other and other.is_own_layout:
        if conditions:
            closing.append(f"All this assumes {other.versions.priced}.")
        else:
            conditions.append(f"with {other.versions.priced}")
        closing.append(_other_loss_words(other))

    if verdict.fit is Fit.FITS:
        sentences = [_fits_words(verdict), *_gain_conditions(verdict)]
    else:
        sentences = [_problem_words(verdict), *_fix_words(verdict)]
    text = ", ".join([*conditions, " ".join([*sentences, *closing])])
    return text if text.startswith(verdict.subject.file) else _capitalised(text)


def caveats(verdict: Verdict) -> list[str]:
    """Return which job is judged, and what makes the prediction uncertain."""
    sentences = []
    if verdict.other_loss and not verdict.other_loss.is_own_layout:
        sentences.append(_other_loss_words(verdict.other_loss))
    sentences += [f"{_capitalised(remark.text)}." for remark in verdict.premises]
    sentences += [
        f"{' and '.join(remark.affects).capitalize()} may differ: {remark}."
        for remark in verdict.pricing_doubts
    ]
    return [*sentences, *_unpriced_flags(verdict)]


def _fits_words(verdict: Verdict) -> str:
    """Return that the file fits, and how it compares with the recommended plan."""
    fits = f"{_subject_words(verdict.subject)} fits"
    if not verdict.gain and (unless := _unless_code_differs(verdict.code_doubt)):
        memory = cast("Memory", verdict.memory)
        fits += f" with {_gib(memory.limit - memory.peak)} GiB to spare, {unless}"

    gain = cast("Gain", verdict.gain)  # The first three cases have one.
    match verdict.advice:
        case Advice.FASTER:
            amount = gain_text(gain.ratio)
            return f"{fits}, but would train about {amount} faster with the changes below."
        case Advice.UNCERTAIN_GAIN:
            return (
                f"{fits}. The predicted gain of {gain_text(gain.ratio)} is uncertain, as the "
                f"model's error is {100 * gain.error:.0f} %. Measure before you change it."
            )
        case Advice.SLOWER_JOB:
            return f"{fits}. The job that you ask for is {gain_text(gain.ratio)} slower."
        case Advice.MEASURE_FIRST:
            return (
                f"{fits}, and ran much faster than predicted, so no gain can be stated. "
                "Measure the changes below before you make them."
            )
        case Advice.NONE_FASTER:
            return f"{fits}, and no clearly faster layout was found."
        case Advice.OTHER_JOB_FAILS:
            return f"{fits}. The job that you ask for does not fit."
        case Advice.TIME_IN_DOUBT:
            return f"{fits}. No change for speed is proposed."
        case _:  # `WITHHELD`
            return f"{fits}. {_NO_PROPOSAL}"


def _gain_conditions(verdict: Verdict) -> Iterator[str]:
    """Yield what could take away the gain over a file that fits."""
    if not verdict.gain:
        return
    if unless := _unless_code_differs(verdict.code_doubt, with_savings=True):
        yield f"That holds {unless}."
    if verdict.offloads_less:
        yield _TRY_FIRST


def _problem_words(verdict: Verdict) -> str:
    """Return how the file's layout fails, by its log or by the prediction."""
    subject = _subject_words(verdict.subject)
    file = verdict.subject.file
    memory = cast("Memory", verdict.memory)
    match verdict.fit:
        case Fit.RAN:
            return (
                f"by the prediction, {subject} {_failure(verdict)}. It ran "
                "nevertheless: check the GPU type, and that the log lists all arguments."
            )
        case Fit.FAILS_BUT_LOGGED:
            return (
                f"by the prediction, {subject} {_failure(verdict)}. "
                "The log shows that it ran nevertheless."
            )
        case Fit.RAN_OUT_OF_MEMORY:
            return f"{subject} ran out of GPU memory."
        case Fit.DEPENDS_ON_CODE:
            return _open_fit_words(subject, verdict)
        case Fit.MAY_FIT_SPREAD:
            return f"each GPU would need {_gib(memory.peak)} GiB, but {file} may fit as it is."
        case Fit.FAILS_SPREAD:
            fails = f"{file} does not fit"
            if verdict.code_may_shrink_model:
                fails += " unless its Python code quantises or freezes the model"
            return (
                f"{fails}: its weights, gradients and optimizer take {_gib(memory.state)} GiB, "
                "too much for the GPUs of a process."
            )
        case _:  # `FAILS`
            return f"{subject} {_failure(verdict)}."


def _fix_words(verdict: Verdict) -> Iterator[str]:
    """Yield whether a change helps a layout that fails."""
    if verdict.suggests_shorter_sequence:
        yield "If no sample is that long, give a shorter `--sequence`."

    outcome = "should fit" if verdict.ran_out_of_memory else "fits"
    if unless := _unless_code_differs(verdict.code_doubt):
        outcome += f" {unless}"

    match verdict.advice:
        case Advice.CHANGES_FIT:
            if verdict.slowdown:
                outcome += f", but {verdict.slowdown}"
            yield f"With the changes below, it {outcome}."
            if verdict.offloads_less:
                yield _TRY_FIRST
        case Advice.REMEDY_FITS:
            remedy = cast("Proposal", verdict.proposal)
            if verdict.needs_host_memory:
                outcome = f"needs {host_memory(remedy.result)}, and {outcome}"
            yield f'With the changes under "{remedy.label}" below, it {outcome}.'
        case Advice.NEEDS_LAUNCHER:
            yield "No change is proposed until the launcher is known."
        case Advice.OFFLOADING_MAY_FIT:
            yield "Offloading may make it fit, so no change is proposed."
        case Advice.NONE_FITS:
            yield "No other layout fits."
        case Advice.NONE_FOUND:
            yield "No other layout was found."
        case Advice.MEASURE_FIRST:
            yield "Measure the changes below first."
        case Advice.WITHHELD:
            yield _NO_PROPOSAL
        case Advice.SETTLE_CODE:
            pass  # `_open_fit_words` has said how to settle it.


def _other_loss_words(other: OtherLoss) -> str:
    """Return the memory of a plan under the other versions of TRL, and how to ask for those."""
    plan = "your layout" if other.is_own_layout else "the proposed plan"
    peak = figure(other.result, "peak_memory")
    side = "above" if other.result.violations else "within"
    return (
        f"With {other.versions.other}, {plan} needs {_gib(peak)} GiB, {side} the safe limit; "
        f"in that case, give {other.versions.option}."
    )


def _unpriced_flags(verdict: Verdict) -> Iterator[str]:
    """Yield the costs of Megatron-LM's flags that the prediction for the file omits."""
    for change in verdict.assumed_edits:
        if change.name == NO_MASK:
            yield f"Without {NO_MASK}, a GPU also holds a mask of one byte per pair of tokens."

        is_removal = change.new is None
        if change.name == OVERLAPPED_GATHER and is_removal:
            yield (
                f"In your layout, {OVERLAPPED_GATHER} makes the stages gather their parameters "
                "one after another, as they are not interleaved. The prediction omits that delay."
            )


def _subject_words(subject: Subject) -> str:
    """Return the file's name, with the settings that were added to it or left out."""
    text = subject.file
    settings = [_short_setting(change, subject.gpus) for change in subject.added_settings]
    if settings:
        text += f" with {' and '.join(settings)}"
    if subject.unknown_settings:
        text += f", read without {counted(subject.unknown_settings, 'unknown setting')},"
    return text


def _short_setting(change: Change, gpus: int) -> str:
    """Return a setting with its value, or only its name if that value is a whole mapping."""
    if change.name == PROCESSES:
        return counted(gpus, "process", "processes")
    if "sync_each_batch" in change.setting:  # It is assumed only where it spoils the training.
        return "`sync_each_batch` turned off"
    return f"`{change.name if '{' in change.setting else change.setting}`"


def _open_fit_words(subject: str, verdict: Verdict) -> str:
    """Return on what the fit depends, how to settle that, and the memory without any saving."""
    doubt = cast("Remark", verdict.code_doubt)
    memory = cast("Memory", verdict.memory)
    overflow = cast("Overflow", verdict.overflow)

    needs = f"it needs {_gib(memory.peak)} GiB, {_gib(overflow.excess)} above the safe limit"
    if overflow.short_samples_may_fit:
        needs += f",{_AT_FULL_LENGTH}"
    return (
        f"whether {subject} fits depends on {doubt.program}, which may use "
        f"{joined(doubt.savings)}. {_capitalised(doubt.text)}. "
        f"Without such savings, {needs}."
    )


def _failure(verdict: Verdict) -> str:
    """Return the broken rule or the lack of memory, as the predicate of a sentence."""
    overflow = verdict.overflow
    if overflow is None:
        return f"cannot run: {verdict.broken_rule}"

    fails = "does not fit" if overflow.is_certain else "may run out of memory"
    if overflow.loader:
        peak = cast("Memory", verdict.memory).peak
        return f"{fails} while {overflow.loader} loads the model, which takes {_gib(peak)} GiB"

    if overflow.short_samples_may_fit:
        fails += _AT_FULL_LENGTH
    if overflow.expert_load:
        fails += f" at an expert load of {overflow.expert_load:g}"
    return (
        f"{fails}: it needs {_gib(overflow.needed)} GiB, "
        f"{_gib(overflow.excess)} above the safe limit"
    )


def _unless_code_differs(doubt: Remark | None, *, with_savings: bool = False) -> str:
    """Return what the user's code must not use for a prediction to hold; empty if nothing."""
    if doubt is None:
        return ""
    savings = doubt.savings if with_savings else ()
    features = list(dict.fromkeys([*savings, *doubt.costs]))
    return f"unless {doubt.program} uses {joined(features, 'or')}" if features else ""


def _capitalised(text: str) -> str:
    return text[0].upper() + text[1:]


def _gib(size: float) -> str:
    return f"{size / GIB:.1f}"
