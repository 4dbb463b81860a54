"""The headline: the compression of each layer, against one setting for all."""

from collections import Counter

from planner.models.base.readable import counted
from planner.models.gradient_compression.evaluate import ChoicesPlan
from planner.models.gradient_compression.instance import GradientCompression
from planner.solvers.headline import FASTER, LESS, NAMED, Baseline, Headline, Outcome, joined

MOST_CHOICES = 50_000
"""Choices of all layers together up to which the baseline is looked for."""


def headline(instance: GradientCompression, plan: ChoicesPlan, outcome: Outcome) -> Headline:
    """Return the most frequent settings, and the size or time of the gradients."""
    counts = Counter(plan.choice).most_common()
    uses = [f"`{choice}` for {counted(layers, 'layer')}" for choice, layers in counts[:NAMED]]
    if rest := sum(layers for _, layers in counts[NAMED:]):
        uses.append(f"other settings for {rest:,}")
    name = f"`{instance.uniform}` everywhere" if instance.uniform else "the best uniform setting"
    is_size = outcome.objective == "size"
    is_small = instance.view.size.size <= MOST_CHOICES
    return Headline(
        decision=f"Compress with {joined(uses)}",
        outcome="{} sent per step" if is_size else "all gradients sent after a predicted {}",
        is_too_large=not is_small,
        baselines=[Baseline(name=name, method="uniform")] if is_small else [],
        comparative=LESS if is_size else FASTER,
        failures={"error-over-budget": "exceeds the error budget"},
    )
