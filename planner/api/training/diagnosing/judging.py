"""The decision of a `Verdict` from the `Findings` on a user's configuration."""

from typing import cast

from planner.api.training.diagnosing.findings import Findings, assumed_edits, named_remedy
from planner.api.training.diagnosing.result_values import (
    MEMORY_ERROR,
    USUAL_ERROR,
    error_of,
    stage_costs,
    state_bytes,
    training_instance,
)
from planner.api.training.diagnosing.verdict import (
    Advice,
    Fit,
    Gain,
    Memory,
    Overflow,
    Subject,
    Verdict,
)
from planner.api.training.summary.words import figure
from planner.formats.frameworks.configuration import Remark, find_remark
from planner.formats.frameworks.huggingface.settings import traits_of
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.results.result import Result


def judge(findings: Findings) -> Verdict:
    """Decide whether the file's layout runs, what is advised, and on what that depends."""
    # The layout fails by a rule or by its memory. The bare prediction gives the cause, if it can.
    violations = findings.current.violations or findings.corrected.violations
    rules = [each.where for each in violations if each.code != "memory-over-limit"]
    overflow = None
    if violations and not rules:
        overflow = _overflow(findings, excess=max(each.amount or 0 for each in violations))
    memory = _memory(findings) if findings.current.value or not rules else None

    deciding_doubt = _deciding_doubt(findings)
    fit = _fit(findings, deciding_doubt)
    gain = _gain(findings) if fit is Fit.FITS else None
    advice = _advice(findings, fit, gain)
    proposal = findings.recommended or named_remedy(findings)

    # A comparison on short samples is idle if the file cannot fit with samples of any length.
    state_overflows = memory is not None and memory.state > memory.limit and not deciding_doubt
    slowdown = ""
    if findings.recommended and not state_overflows:
        slowdown = findings.recommended.slowdown

    other_loss = findings.other_loss
    if other_loss and not (other_loss.is_own_layout or proposal):
        other_loss = None

    return Verdict(
        subject=_subject(findings),
        fit=fit,
        advice=advice,
        memory=memory,
        broken_rule=rules[0] if rules else None,
        overflow=overflow,
        ran_out_of_memory=findings.ran_out_of_memory,
        code_may_shrink_model=not traits_of(findings.program).has_fixed_code,
        proposal=proposal,
        gain=gain,
        slowdown=slowdown,
        offloads_less=_offloads_less(findings),
        needs_host_memory=proposal is not None and bool(_offloaded(proposal.result)),
        suggests_shorter_sequence=_suggests_shorter_sequence(fit, advice, overflow),
        conditions=[remark.condition for remark in findings.remarks if remark.condition],
        premises=_premises(findings, deciding_doubt),
        pricing_doubts=_pricing_doubts(findings),
        code_doubt=find_remark(findings.remarks, "own-code"),
        assumed_edits=assumed_edits(findings),
        other_loss=other_loss,
    )


def _subject(findings: Findings) -> Subject:
    added = []
    if training_instance(findings.current).view.training.uses_trainer:
        added = [change for change in assumed_edits(findings) if change.new is not None]
    return Subject(
        file=findings.file,
        added_settings=added,
        gpus=cast("PipelinePlan", findings.current.plan).gpus,
        unknown_settings=sum(remark.code == "unknown-setting" for remark in findings.remarks),
    )


def _fit(findings: Findings, deciding_doubt: Remark | None) -> Fit:
    if not findings.corrected.violations:
        return Fit.RAN if findings.current.violations else Fit.FITS

    spread = find_remark(findings.remarks, "spread")
    if spread and findings.current.value:
        return Fit.MAY_FIT_SPREAD if "memory" in spread.affects else Fit.FAILS_SPREAD
    if deciding_doubt:
        return Fit.DEPENDS_ON_CODE
    if findings.ran_out_of_memory:
        return Fit.RAN_OUT_OF_MEMORY
    return Fit.FAILS_BUT_LOGGED if findings.logged_step_time else Fit.FAILS


def _deciding_doubt(findings: Findings) -> Remark | None:
    """Return the doubt about the user's code, if the file exceeds memory that the code may save."""
    doubt = find_remark(findings.remarks, "own-code")
    if doubt is None or not doubt.savings or find_remark(findings.remarks, "spread"):
        return None
    failures = {violation.code for violation in findings.current.violations}
    if failures != {"memory-over-limit"}:
        return None

    # The savings decide nothing if the state overflows even with them.
    least_state = doubt.state_share * state_bytes(findings.current)
    return doubt if least_state <= stage_costs(findings.current)[0].memory_limit else None


def _memory(findings: Findings) -> Memory:
    current = findings.current
    return Memory(
        peak=figure(current, "peak_memory"),
        limit=stage_costs(current)[0].memory_limit,
        state=state_bytes(current),
    )


def _overflow(findings: Findings, excess: float) -> Overflow:
    current = findings.current
    stages = stage_costs(current)
    peak = figure(current, "peak_memory")

    # Each stage needs `headroom` for the uneven routing that the job states.
    job = training_instance(current).view.training
    expert_load = job.expert_load
    needed = max(stage.memory + stage.headroom for stage in stages) if expert_load else peak

    # Activations and logits are predicted for the longest sequence, and shrink with shorter ones.
    sizes = stages[0].breakdown
    is_due_to_length = sizes is not None and bool(excess < sizes.activations + sizes.logits)
    loader = "transformers 5.27" if job.is_quantised else "each GPU"
    return Overflow(
        excess=excess,
        needed=needed,
        is_certain=excess > MEMORY_ERROR * peak,
        loader=loader if stages[0].peak_moment == "loading" else None,
        short_samples_may_fit=is_due_to_length and _may_have_short_samples(findings),
        expert_load=expert_load,
    )


def _may_have_short_samples(findings: Findings) -> bool:
    """Return whether the mean sample length is unknown, or is given for unpacked samples."""
    job = training_instance(findings.current).view.training
    lacks_mean = find_remark(findings.remarks, "full-length") is not None
    return lacks_mean or bool(job.mean_sequence and not job.packing)


def _suggests_shorter_sequence(fit: Fit, advice: Advice, overflow: Overflow | None) -> bool:
    """Return whether the verdict rests on a predicted overflow that needs long samples."""
    if overflow is None or not overflow.short_samples_may_fit:
        return False
    if advice in (Advice.NEEDS_LAUNCHER, Advice.OFFLOADING_MAY_FIT):
        return False
    if fit is Fit.DEPENDS_ON_CODE:
        return True
    return fit in (Fit.FAILS, Fit.FAILS_BUT_LOGGED) and not overflow.loader


def _gain(findings: Findings) -> Gain | None:
    """Compare the recommended plan with the file's layout, which must be feasible."""
    if findings.recommended is None:
        return None
    own, new = findings.corrected, findings.recommended.result
    return Gain(
        ratio=figure(new, "tokens_per_second") / figure(own, "tokens_per_second"),
        error=max(error_of(own), error_of(new)),
    )


def _advice(findings: Findings, fit: Fit, gain: Gain | None) -> Advice:
    if fit is Fit.RAN:
        return Advice.MEASURE_FIRST if findings.recommended else Advice.WITHHELD
    if fit is not Fit.FITS:
        return _advice_on_failure(findings)
    return _advice_on_gain(findings, gain) if gain else _advice_to_stay(findings)


def _advice_on_gain(findings: Findings, gain: Gain) -> Advice:
    logged_seconds = findings.logged_step_time
    predicted_seconds = findings.current.value or 0
    if logged_seconds and logged_seconds * (1 + 2 * USUAL_ERROR) < predicted_seconds:
        return Advice.MEASURE_FIRST
    if gain.ratio < 1:
        return Advice.SLOWER_JOB
    return Advice.UNCERTAIN_GAIN if gain.ratio < 1 + gain.error else Advice.FASTER


def _advice_to_stay(findings: Findings) -> Advice:
    if findings.summary.result.is_infeasible and _offloads_less(findings):
        return Advice.OTHER_JOB_FAILS
    if any("time" in remark.affects for remark in findings.remarks):
        return Advice.TIME_IN_DOUBT

    # A faster layout is withheld if it may be worse under what the file leaves open, or if it
    # offloads less without a margin of memory.
    has_doubts = any(remark.affects for remark in findings.remarks)
    if has_doubts or _may_have_short_samples(findings) or _offloaded(findings.current):
        return Advice.WITHHELD
    return Advice.NONE_FASTER


def _advice_on_failure(findings: Findings) -> Advice:
    if findings.recommended:
        return Advice.CHANGES_FIT
    if find_remark(findings.remarks, "launcher-decides"):
        return Advice.NEEDS_LAUNCHER
    if find_remark(findings.remarks, "offloading-decides"):
        return Advice.OFFLOADING_MAY_FIT
    if _deciding_doubt(findings):
        return Advice.SETTLE_CODE
    if named_remedy(findings):
        return Advice.REMEDY_FITS
    return Advice.NONE_FITS if findings.summary.result.is_infeasible else Advice.NONE_FOUND


def _offloaded(result: Result) -> set[str]:
    """Return the parts of a result's job that are kept on the host."""
    return set(training_instance(result).view.training.offloaded)


def _offloads_less(findings: Findings) -> bool:
    return bool(_offloaded(findings.current) - _offloaded(findings.summary.result))


def _premises(findings: Findings, deciding_doubt: Remark | None) -> list[Remark]:
    """Return the remarks that say which job is judged; a deciding doubt is part of the fit."""
    premises = [each for each in findings.remarks if each.is_premise and each is not deciding_doubt]

    # The remark on the full length only says that the times shown are the worst case.
    may_fit = not findings.current.violations or not findings.corrected.violations
    shows_times = may_fit or findings.recommended or findings.remedies
    return [each for each in premises if shows_times or each.code != "full-length"]


def _pricing_doubts(findings: Findings) -> list[Remark]:
    return [remark for remark in findings.remarks if remark.affects and remark.code != "own-code"]
