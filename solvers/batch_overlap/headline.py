"""The headline: how to split the batch, against not splitting it."""

from planner.models.batch_overlap.fields import Fields
from planner.models.batch_overlap.plan import RhythmPlan
from planner.solvers.headline import Baseline, Headline, Outcome

MAX_OPERATIONS = 2_000
"""Batch sizes x operations up to which the unsplit baseline is quick enough to compute."""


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

    is_too_large = batch_sizes * len(instance.names) > MAX_OPERATIONS
    return Headline(
        decision=decision,
        outcome=wording,
        is_too_large=is_too_large,
        baselines=[] if is_too_large else [Baseline(name="no split", method="whole")],
    )
