"""The headline: how to split the batch, against not splitting it."""

from planner.models.batch_overlap.fields import Fields
from planner.models.batch_overlap.plan import RhythmPlan
from planner.solvers.headline import Baseline, Headline, Outcome

MOST_OPERATIONS = 2_000
"""Operations of all batch sizes together up to which the unsplit schedule is made."""


def headline(instance: Fields, plan: RhythmPlan, outcome: Outcome) -> Headline:
    """Return the split and the time per layer."""
    sizes = len(plan.rhythms)
    split = [each for each in plan.rhythms if len(each.tokens) > 1]
    if not split:
        decision = "Do not split the batch"
    elif sizes == 1:
        decision = f"Split the batch into {split[0]} tokens and overlap the parts"
    else:
        first = split[0]
        decision = (
            f"Split and overlap {len(split)} of {sizes} batch sizes, "
            f"from {sum(first.tokens)} tokens ({first})"
        )
    is_compared = bool(split) and sizes * len(instance.names) <= MOST_OPERATIONS
    return Headline(
        decision=decision,
        outcome="predicted {} per layer" + " on average" * (sizes > 1),
        is_too_large=bool(split) and not is_compared,
        baselines=[Baseline(name="no split", method="whole")] if is_compared else [],
    )
