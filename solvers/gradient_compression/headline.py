"""The headline: the compression of each layer, against one setting for all."""

from collections import Counter

from planner.models.base.readable import counted
from planner.models.gradient_compression.evaluate import ChoicesPlan
from planner.models.gradient_compression.instance import GradientCompression
from planner.solvers.headline import FASTER, LESS, NAMED, Baseline, Headline, Outcome, joined

MAX_CHOICES = 50_000
"""Layers x choices up to which the uniform baseline is quick enough to compute."""


def headline(instance: GradientCompression, plan: ChoicesPlan, outcome: Outcome) -> Headline:
    """Return the most frequent settings, and the size or time of the gradients."""
    by_frequency = Counter(plan.choice).most_common()
    phrases = [
        f"`{choice}` for {counted(layers, 'layer')}" for choice, layers in by_frequency[:NAMED]
    ]
    if other_layers := sum(layers for _, layers in by_frequency[NAMED:]):
        phrases.append(f"other settings for {other_layers:,}")

    is_too_large = instance.view.size.size > MAX_CHOICES
    baselines = []
    if not is_too_large:
        name = (
            f"`{instance.uniform}` everywhere" if instance.uniform else "the best uniform setting"
        )
        baselines.append(Baseline(name=name, method="uniform"))

    is_size = outcome.objective == "size"
    return Headline(
        decision=f"Compress with {joined(phrases)}",
        outcome="{} sent per step" if is_size else "all gradients sent after a predicted {}",
        is_too_large=is_too_large,
        baselines=baselines,
        comparative=LESS if is_size else FASTER,
        failures={"error-over-budget": "exceeds the error budget"},
    )
