"""Warnings that a layer may take longer on real GPUs than the planned time per layer.

A plan has one cyclic schedule, a *rhythm*, per batch size. Its `tokens` are the sizes of the parts
into which it splits the batch, and its `period` is the time per layer. The times of operations are
either measured, or come from `instance.estimate`, a roofline model.
"""

from collections.abc import Iterator

from planner.models.base.evaluation import PlanWarning
from planner.models.batch_overlap.fields import Fields
from planner.models.batch_overlap.plan import RhythmPlan
from planner.models.batch_overlap.roofline import Estimate

# For each code: its meaning, an example, and the fix.
WARNINGS = {
    "batch-over-memory": (
        "The KV cache of a planned batch does not fit in memory with the weights.",
        "4,096 tokens where 2,235 fit",
        "Lower `batch`, or add GPUs.",
    ),
    "peak-rates-assumed": (
        "Times are estimated from peak rates and leave some operations out.",
        "any `estimate`",
        "Give measured `operations`.",
    ),
    "overlap-latency-zero": (
        "A split batch runs more collectives, and their latency is counted as zero.",
        "8 GPUs without `latency`",
        "Set `estimate.gpu.latency`.",
    ),
    "slowdown-missing": (
        "Overlapping kernels are assumed to run at full speed.",
        "a split batch without `slowdown`",
        "Set `slowdown`.",
    ),
}

NOTABLE_SHARE = 0.1
"""Prefill attention is mentioned if it would add at least this share to the counted FLOPs."""


def warnings(instance: Fields, plan: RhythmPlan) -> Iterator[PlanWarning]:
    """Yield the warnings of a well-formed plan."""
    is_split = any(len(rhythm.tokens) > 1 for rhythm in plan.rhythms)
    if instance.estimate:
        yield from _roofline_warnings(instance.estimate, instance.batches[-1], is_split=is_split)

    if is_split and not instance.slowdown:
        yield PlanWarning(
            code="slowdown-missing",
            field="slowdown",
            message="The gain is overestimated, because kernels that share a GPU slow each other "
            "down. Set `slowdown`; T3 measured 1.21 for compute and 1.07 for the network.",
        )


def _roofline_warnings(estimate: Estimate, batch: int, *, is_split: bool) -> Iterator[PlanWarning]:
    """Yield the warnings of a roofline whose largest planned batch has `batch` tokens."""
    if batch > estimate.largest_batch:  # The largest batch whose KV cache fits in memory.
        yield PlanWarning(
            code="batch-over-memory",
            field="batch",
            message=f"A batch of {batch:,} tokens cannot run: after the weights, the KV cache has "
            f"room for only {int(estimate.largest_batch):,}. Lower `batch`, or add GPUs.",
        )

    # The estimate leaves out the attention of prefill, so compare its FLOPs with those that count.
    model = estimate.model
    prompt = estimate.workload.prompt
    # Causal attention takes 4 * hidden FLOPs per layer for each of the prompt^2 / 2 token pairs.
    attention_flops = 2 * model.hidden * model.layers * prompt**2
    # Each token of the prompt and of the output takes 2 FLOPs per active parameter.
    dense_flops = 2 * model.active * (prompt + estimate.workload.output)
    omitted = ""
    if attention_flops >= NOTABLE_SHARE * dense_flops:
        omitted = f" and omit prefill attention ({attention_flops / dense_flops:.0%} more compute)"
    yield PlanWarning(
        code="peak-rates-assumed",
        field="estimate",
        message=f"Times are estimated at peak rates{omitted}, so the throughput is a ceiling. "
        "For a prediction, replace `estimate` by measured `operations`.",
    )

    if is_split and estimate.gpu.count > 1 and not estimate.gpu.latency:
        yield PlanWarning(
            code="overlap-latency-zero",
            field="estimate.gpu.latency",
            message="Every part of a split batch starts its own collectives, whose latency is "
            "counted as zero. Set `estimate.gpu.latency` to the time of the smallest message in "
            "nccl-tests.",
        )
