"""Plans for `routes: per_target_or_ecmp`, scored from their exports by an independent sampler.

The seeded fabrics have 64 or 128 NICs, 4 to 12 uplinks per leaf, single or double links, and up to
two failed links. Their traffic is rings, rings on rails, permutations of equal and unequal flows,
halving-doubling, all-to-alls, two jobs, or an exported training step. ECMP gets 16 queue pairs.
Then one more link fails, and the old routes stay with 16 queue pairs.
"""

import numpy as np

import planner as pl
from benchmarks.support.formatting import number, table
from benchmarks.support.hashing import KINDS, deployed, mean_time, seeded


def ratios(seed: int) -> dict[str, float]:
    """Return the ratios of times on one fabric; below 1, the plan is faster."""
    instance, damaged = seeded(seed), seeded(seed, further_failures=1)
    result = pl.solve(instance)
    pins, queue_pairs = deployed(instance, result)
    time, old = mean_time(instance, pins, queue_pairs), mean_time(damaged, pins, 16)
    revised, fresh = (
        mean_time(damaged, *deployed(damaged, pl.solve(damaged, previous=previous)))
        for previous in (result, None)
    )
    return {
        "`value` / sampled time": result.value / time,
        "plan / tuned ECMP": time / mean_time(instance, {}, 16),
        "plan / full pinning": time / pl.solve(instance, "pinned").value,
        "after a failure: with `previous` / old routes": revised / old,
        "after a failure: fresh plan / old routes": fresh / old,
    }


def report(*, quick: bool, repeats: int) -> str:
    """Return the distribution of each ratio; `repeats` is ignored."""
    return distribution([ratios(seed) for seed in range(len(KINDS) if quick else 100)])


def distribution(measured: list[dict[str, float]]) -> str:
    """Return a table of each ratio over the fabrics."""
    rows = []
    for name in measured[0]:
        ratio = np.array([each[name] for each in measured])
        counts = len(ratio), (ratio < 0.99).sum(), (ratio > 1.01).sum()
        quantiles = map(number, np.quantile(ratio, [0, 0.5, 1]))
        rows.append([name, *quantiles, *map(str, counts)])
    return table(["ratio", "least", "median", "most", "fabrics", "below 0.99", "above 1.01"], rows)
