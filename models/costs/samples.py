"""Tokens of a micro-batch whose samples differ in length, or are pairs for preference tuning."""

import numpy as np

from planner.models.costs.layout import Layout, Values
from planner.models.descriptions.job import Recipe


def mean_length(recipe: Recipe, sequence: int) -> int:
    """Return the mean tokens of a sequence of a batch, without padding."""
    return sequence if recipe.packing else recipe.mean_sequence or sequence


def timed_length(layout: Layout, sequence: int) -> Values:
    """Return the expected padded length on the replica for which the others wait.

    Lengths follow a shifted exponential distribution, so the longest of n exceeds the mean by
    H(n) - 1 standard deviations, where H is the harmonic number.
    """
    recipe = layout.recipe
    mean = mean_length(recipe, sequence)

    def longest(samples: Values) -> Values:
        count = np.asarray(samples * recipe.sequences_per_sample, dtype=int)
        harmonic = np.cumsum(1 / np.arange(1, count.max(initial=1) + 1))[count - 1]
        return np.minimum(mean * (1 + recipe.sequence_variation * (harmonic - 1)), sequence)

    own = longest(layout.micro_batch)
    wait = longest(layout.micro_batch * layout.data) - own
    # From ZeRO-2 on, replicas meet in every pass. Otherwise their differences average out.
    independent_passes = 1 if layout.zero_stage > 1 else layout.micro_batches
    return own + wait / np.sqrt(independent_passes)
