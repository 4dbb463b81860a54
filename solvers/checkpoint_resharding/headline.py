"""The headline: how the state reaches its new shards, against placing them in rank order."""

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.plan import ReshardingPlan, StoragePlan
from planner.solvers.headline import LESS, Baseline, Headline, Outcome

MAX_RANGES = 5_000
"""The baseline must be quick, so it is left out if both layouts together have more ranges."""


def headline(instance: CheckpointResharding, plan: ReshardingPlan, outcome: Outcome) -> Headline:
    """Return the way of resharding, and the bytes that it moves."""
    view = instance.view
    shards = counted(view.shard_count, "shard")
    if isinstance(plan, StoragePlan):
        decision = f"Convert the checkpoint in storage and load {shards}"
    elif len(plan.sender):
        decision = f"Reshard into {shards} with {counted(len(plan.sender), 'direct transfer')}"
    else:
        decision = f"Assign {shards} to the devices that already hold the data"

    # The printer puts the objective in place of the braces.
    outcome_text = "{} moved"
    seconds = outcome.metrics["resharding_time"]
    if seconds:
        outcome_text += f" (predicted {readable(seconds, DURATION)})"

    baseline = Baseline(name="assigning shards in rank order", method="in_place")
    is_small = len(view.wanted_strided) + len(view.held_strided) <= MAX_RANGES
    return Headline(
        decision=decision,
        outcome=outcome_text,
        is_too_large=not is_small,
        baselines=[baseline] if is_small else [],
        comparative=LESS,
    )
