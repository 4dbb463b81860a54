"""The headline: how to split the batch, against not splitting it."""

from planner.models.base.gains import gain_text
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.batch_overlap.fields import Fields
from planner.models.batch_overlap.plan import RhythmPlan
from planner.solvers.headline import Baseline, Headline, Outcome

MAX_OPERATIONS = 2_000
"""Batch sizes x operations up to which the unsplit baseline is quick enough to compute."""
NOTABLE_RATIO = 1.001
"""Ratio of two periods up to which they count as equal."""


def headline(instance: Fields, plan: RhythmPlan, outcome: Outcome) -> Headline:
    """Return the split and the time per layer."""
    batch_sizes = len(plan.rhythms)
    split_schedules = [rhythm for rhythm in plan.rhythms if len(rhythm.tokens) > 1]

    wording = "predicted {} per layer"
    if batch_sizes > 1:
        wording += " on average"

    if not split_schedules:
        return Headline(decision="Do not split the batch", outcome=wording, baselines=[])

    # A schedule prints as the tokens of its parts: `128 + 128`.
    smallest = split_schedules[0]
    if batch_sizes == 1:
        decision = f"Split the batch into {smallest} tokens and overlap the parts"
    else:
        decision = (
            f"Split and overlap {len(split_schedules)} of {batch_sizes} batch sizes, "
            f"from {sum(smallest.tokens)} tokens ({smallest})"
        )

    remark = ""
    served = outcome.metrics.get("server_period")  # Results of earlier releases lack it.
    if served and served > NOTABLE_RATIO * outcome.value and not instance.custom_runtime:
        decision += ", which needs a runtime such as NanoFlow"
        remark = _server_gain(instance, served, unsplit=outcome.metrics["speedup"] * outcome.value)

    is_too_large = batch_sizes * len(instance.names) > MAX_OPERATIONS
    return Headline(
        decision=decision,
        outcome=wording,
        remark=remark,
        is_too_large=is_too_large,
        baselines=[] if is_too_large else [Baseline(name="no split", method="whole")],
    )


def _server_gain(instance: Fields, served: float, unsplit: float) -> str:
    """Return a sentence on what vLLM and SGLang gain; both times are seconds per layer."""
    if instance.is_dense:
        return "vLLM and SGLang gain nothing on a dense model."
    if unsplit <= NOTABLE_RATIO * served:
        return "vLLM and SGLang run only alternating halves, which gain nothing here."
    return (
        f"vLLM and SGLang run only alternating halves, which are {gain_text(unsplit / served)} "
        f"faster than no split ({readable(served, DURATION)})."
    )
