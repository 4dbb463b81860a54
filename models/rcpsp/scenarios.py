"""Activities that take longer, for what-if studies."""

from collections.abc import Iterator
from typing import Annotated, Any

import numpy as np
from pydantic import Field

from planner.models.base.numbers import SHARE
from planner.models.base.record import Count, Index
from planner.models.rcpsp.instance import Rcpsp


def delays(
    instance: Rcpsp,
    *,
    share: Annotated[float, Field(ge=0, le=100), SHARE] = 0.2,
    count: Count = 20,
    seed: Index = 0,
) -> Iterator[tuple[str, dict[str, Any]]]:
    """`count` draws in which every activity takes up to a `share` longer, rounded at random."""
    rng = np.random.default_rng(seed)
    planned = instance.project.duration
    activity_of_mode = instance.project.activity_of

    # There is one planned duration per mode, where an activity without `modes` counts as one.
    paths = []
    for number, activity in enumerate(instance.activities):
        if not activity.modes:
            paths.append(f"activities[{number}].duration")
        for mode in range(len(activity.modes)):
            paths.append(f"activities[{number}].modes[{mode}].duration")

    for draw in range(count):
        # All modes of an activity share its random numbers. Adding a uniform number before the
        # floor rounds without bias, so that short activities are sometimes delayed too.
        stretch, rounding = rng.random((2, len(instance.activities)))[:, activity_of_mode]
        actual = np.floor(planned * (1 + share * stretch) + rounding).astype(int)
        delayed = np.flatnonzero(actual > planned)
        yield f"draw {draw + 1}", {paths[mode]: int(actual[mode]) for mode in delayed}
