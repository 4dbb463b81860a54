"""Small random instances of resource-constrained project scheduling, for tests.

The probabilities and ranges are arbitrary. They mix all features, in projects that are small enough
for brute force.
"""

from typing import Any

import numpy as np

_MAX_ACTIVITIES_WITH_EXTRAS = 5
"""Only projects up to this size get modes, breaks or dates, which make brute force slower."""


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return the data of a random single-mode project of three to seven activities.

    A third of the projects may have maximum lags, and a few of those are infeasible.
    """
    activity_count = int(rng.integers(3, 8))
    resource_count = int(rng.integers(1, 3))
    capacities = {f"r{k}": int(rng.integers(2, 6)) for k in range(resource_count)}

    activities = []
    for number in range(activity_count):
        duration = int(rng.integers(0, 6))
        demand = {name: int(rng.integers(0, units + 1)) for name, units in capacities.items()}
        # Successors have higher numbers, so that the precedences form no cycle.
        candidates = range(number + 1, activity_count)
        successors = [f"a{later}" for later in candidates if rng.random() < 0.2]
        activities.append(
            {"name": f"a{number}", "duration": duration, "demand": demand, "successors": successors}
        )

    return {
        "problem": "rcpsp",
        "schema_version": 1,
        "name": "sample",
        "resources": [{"name": name, "capacity": units} for name, units in capacities.items()],
        "activities": activities,
        "time_lags": _draw_lags(rng, activity_count),
    }


def draw_any(rng: np.random.Generator) -> dict[str, Any]:
    """Return a project of `draw` or, one time in three, of `draw_modes`; some have dates."""
    data = draw_modes(rng) if rng.random() < 1 / 3 else draw(rng)
    if len(data["activities"]) <= _MAX_ACTIVITIES_WITH_EXTRAS and rng.random() < 0.4:
        return with_dates(data, rng)
    return data


def with_dates(data: dict[str, Any], rng: np.random.Generator) -> dict[str, Any]:
    """Add time windows to a project and, half of the time, the objective `weighted_tardiness`."""
    activities = data["activities"]
    for activity in activities:
        if rng.random() < 0.4:
            activity["earliest_start"] = int(rng.integers(0, 7))
        if rng.random() < 0.3:
            activity["latest_end"] = activity.get("earliest_start", 0) + int(rng.integers(4, 16))

    if rng.random() < 0.5:
        data["objective"] = "weighted_tardiness"
        for activity in activities:
            # This objective requires a due date, so the last activity always gets one.
            if activity is activities[-1] or rng.random() < 0.7:
                activity["due"] = int(rng.integers(0, 9))
                activity["weight"] = int(rng.integers(0, 5))
    return data


def draw_modes(rng: np.random.Generator) -> dict[str, Any]:
    """Return three to five activities with modes and two budgets, with breaks, or with both."""
    data = draw(rng)
    while len(data["activities"]) > _MAX_ACTIVITIES_WITH_EXTRAS:
        data = draw(rng)

    # Up to 0.35 a project gets only modes, from 0.75 only breaks, and in between both.
    variant = rng.random()
    if variant > 0.35:
        _add_breaks(data, rng)
    if variant < 0.75:
        _add_modes_and_budgets(data, rng)
    return data


def _add_breaks(data: dict[str, Any], rng: np.random.Generator) -> None:
    """Give every resource a single break and, half of the time, a weekly one."""
    for resource in data["resources"]:
        weekday, begin, length = rng.integers(low=(0, 0, 1), high=(6, 9, 3)).tolist()
        resource["breaks"] = []
        if rng.integers(2) == 0:
            resource["breaks"].append({"from": weekday, "to": weekday + 1, "every": 7})
        resource["breaks"].append({"from": begin, "to": begin + length})

    # There are at most two resources, whose weekly breaks always leave three periods in a row. A
    # longer activity might never fit between them, so it is allowed to pause during breaks.
    for activity in data["activities"]:
        activity["pauses"] = activity["duration"] > 3 or bool(rng.random() < 0.6)


def _add_modes_and_budgets(data: dict[str, Any], rng: np.random.Generator) -> None:
    """Add two budgets, and give two or three modes to each activity except the first."""
    resources, activities = data["resources"], data["activities"]
    for name in ("n0", "n1"):
        units = int(rng.integers(len(activities), 2 * len(activities) + 2))
        resources.append({"name": name, "capacity": units, "renewable": False})

    for activity in activities[1:]:
        max_duration = max(3, activity.pop("duration"))
        activity["modes"] = []
        for _ in range(rng.integers(2, 4)):
            duration = int(rng.integers(0, max_duration + 1))
            demand = {resource["name"]: int(rng.integers(0, 4)) for resource in resources}
            activity["modes"].append({"duration": duration, "demand": demand})


def _draw_lags(rng: np.random.Generator, activity_count: int) -> list[dict[str, Any]]:
    # 40 % of the projects get no lags, 27 % only minimum lags, and 33 % may get maximum lags.
    variant = rng.random()
    if variant < 0.4:
        return []
    allows_maximum = variant >= 0.67

    lags = []
    for _ in range(int(rng.integers(1, 4))):
        source = int(rng.integers(0, activity_count - 1))
        target = int(rng.integers(source + 1, activity_count))
        minimum = int(rng.integers(0, 6))

        # Every lag needs at least one of `min` and `max`.
        lag: dict[str, Any] = {"from": f"a{source}", "to": f"a{target}"}
        if rng.random() < 0.7 or not allows_maximum:
            lag["min"] = minimum
        if allows_maximum and (rng.random() < 0.6 or "min" not in lag):
            lag["max"] = minimum + int(rng.integers(2, 12))
        lags.append(lag)
    return lags
