"""Routes on several planes and for several jobs.

Plans are scored from their exports by the independent sampler of `partial_pinning`.

The seeded fabrics have 128 NICs, one, two or four separate planes, rails or none, single or double
links, up to two failed links and sometimes a failed port. One to four jobs of different sizes share
the servers at random. The advice is the plan, or ECMP where the answer prefers that. The last two
rows are the planner's own fluid simulation, which the sampler does not check.

Where failed links make paths unequal, tuned ECMP may weight them by bandwidth. A sampled time is at
least the sum of any one job's phases, but concurrent jobs can end later. The quoted time of ECMP
and the advice follow their simulated end, so the advice can prefer ECMP to a plan with a lower
sampled time.
"""

import numpy as np

import planner as pl
from benchmarks.subjects.fabrics.partial_pinning import distribution
from benchmarks.support.formatting import number
from benchmarks.support.hashing import deployed, exported_queue_pairs, mean_time, seeded_planes

SEEDS = range(100, 160)
SAMPLES = 500
ADVICE = "advice / tuned ECMP"
LEAST_GAIN = "the job that gains least: plan / tuned ECMP"


def ratios(seed: int) -> dict[str, float]:
    """Return the ratios of times on one fabric; below 1, the plan is faster."""
    instance = seeded_planes(seed)
    result = pl.solve(instance)
    tuned = pl.solve(instance, "ecmp_tuned")
    pins, queue_pairs = deployed(instance, result)
    planned = mean_time(instance, pins, queue_pairs, SAMPLES)
    is_weighted = "bandwidth-weighted" in tuned.headline
    hashed = mean_time(instance, {}, exported_queue_pairs(tuned), SAMPLES, is_weighted=is_weighted)
    baseline = result.performance.baseline
    advised = planned
    if baseline is not None and baseline.is_advised:
        advised = mean_time(instance, {}, queue_pairs, SAMPLES, is_weighted=is_weighted)
    quoted = tuned.value if baseline is None else baseline.objective
    jobs = np.divide(*(each.metrics.get("job_times", each.value) for each in (result, tuned)))
    paced = result.metrics.get("paced_time", result.value)  # The sampler does not replay jobs.
    return {
        "plan: paced / sampled time": paced / planned,
        "tuned ECMP: quoted / sampled time": quoted / hashed,
        ADVICE: advised / hashed,
        "the job that gains most: plan / tuned ECMP": jobs.min(),
        LEAST_GAIN: jobs.max(),
    }


def report(*, quick: bool, repeats: int) -> str:
    """Return the distribution of each ratio; `repeats` is ignored."""
    measured = [ratios(seed) for seed in (SEEDS[:1] if quick else SEEDS)]

    median = np.median([each[ADVICE] for each in measured])
    worst = max(each[LEAST_GAIN] for each in measured)
    finding = (
        f"On {len(measured)} fabrics, following our advice takes a median of {number(median)} "
        f"times as long as tuned ECMP. Under the plan, a single job takes up to {number(worst)} "
        "times as long."
    )
    return f"{finding}\n\n{distribution(measured)}"
