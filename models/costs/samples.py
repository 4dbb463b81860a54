"""The expected padded length of a micro-batch whose samples differ in length.

A micro-batch is padded to its longest sequence, and data-parallel replicas wait for the slowest.
"""

import numpy as np

from planner.models.costs.layout import Layout, Values
from planner.models.descriptions.job import Recipe


def mean_length(recipe: Recipe, sequence: int) -> int:
    """Return the mean tokens of a sequence of a batch, without padding."""
    return sequence if recipe.packing else recipe.mean_sequence or sequence


def timed_length(layout: Layout, sequence: int) -> Values:
    """Return the sequence length that determines the step time; `sequence` is the upper limit.

    It is the expected padded length of a micro-batch, plus the wait for the slowest replica.
    Lengths follow a shifted exponential distribution, so the longest of n exceeds the mean by
    H(n) - 1 standard deviations, where H is the harmonic number.
    """
    recipe = layout.recipe
    mean = mean_length(recipe, sequence)

    def expected_longest(samples: Values) -> Values:
        count = np.asarray(samples * recipe.sequences_per_sample, dtype=int)
        harmonic_numbers = np.cumsum(1 / np.arange(1, count.max(initial=1) + 1))
        deviations = harmonic_numbers[count - 1] - 1
        return np.minimum(mean * (1 + recipe.sequence_variation * deviations), sequence)

    padded_length = expected_longest(layout.micro_batch)
    straggler_excess = expected_longest(layout.micro_batch * layout.data) - padded_length

    # From ZeRO-2 on, replicas meet in every pass. Otherwise their differences average out.
    independent_passes = 1 if layout.zero_stage > 1 else layout.micro_batches
    return padded_length + straggler_excess / np.sqrt(independent_passes)
