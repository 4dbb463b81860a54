"""Tuning of the dispatch rule `reserve`, which keeps some cores for short tasks.

The rule has two settings. The *threshold*, `short_task`, is the longest task time that counts as
short, and `reserved` is the number of cores that long tasks may not take. A few thresholds are
taken from the gaps between the task times, and `reserved` is searched for each of them.

Task times are in integer ticks, of which a second has `SECOND`.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise

from planner.models.job_scheduling.instance import SECOND, JobScheduling
from planner.models.job_scheduling.plan import DispatchPlan

_MAX_THRESHOLDS = 4
"""The most values of `short_task` with which the rule `reserve` is tried."""
_THRESHOLD_RATIO = 2
"""The least ratio between two of these values."""


def short_task_thresholds(instance: JobScheduling) -> list[int]:
    """Return task times, in ticks, that separate short tasks from long ones at the widest gaps."""
    times = sorted({time for stage in instance.view.stages for time, _ in stage.task_groups})
    ratio_to_next = {time: time / longer for time, longer in pairwise(times)}

    # The smallest ratio is the widest gap.
    thresholds: list[int] = []
    for time in sorted(ratio_to_next, key=ratio_to_next.__getitem__):
        is_distinct = all(
            max(time, other) >= _THRESHOLD_RATIO * min(time, other) for other in thresholds
        )
        leaves_long_tasks = _THRESHOLD_RATIO * time <= times[-1]
        if is_distinct and leaves_long_tasks and len(thresholds) < _MAX_THRESHOLDS:
            thresholds.append(time)
    return thresholds


def tune_reserve(
    instance: JobScheduling,
    executors: int,
    thresholds: Sequence[int],
    totals: Mapping[DispatchPlan, int],
) -> Iterator[DispatchPlan]:
    """Yield plans that search the number of reserved cores, for each threshold in turn.

    Before it asks for the next plan, the caller must simulate the last one, and enter the sum of
    its completion times in `totals`.
    """
    cores = min(executors * instance.cores, instance.tasks)
    for threshold in thresholds:
        make_plan = partial(
            DispatchPlan, executors=executors, rule="reserve", short_task=threshold / SECOND
        )
        total_by_reserved: dict[int, int] = {}

        # Double the reserved cores until two doublings in a row gain nothing.
        reserved = best_reserved = 1
        while reserved < cores and reserved <= 4 * best_reserved:
            plan = make_plan(reserved=reserved)
            yield plan
            total_by_reserved[reserved] = totals[plan]
            best_reserved = min(total_by_reserved, key=total_by_reserved.__getitem__)
            reserved *= 2

        # Then try both sides of the best number, with halving steps.
        step = best_reserved // 2
        while step:
            for reserved in (best_reserved - step, best_reserved + step):
                if 0 < reserved < cores:
                    plan = make_plan(reserved=reserved)
                    yield plan
                    total_by_reserved[reserved] = totals[plan]
            best_reserved = min(total_by_reserved, key=total_by_reserved.__getitem__)
            step //= 2
