"""Small random instances for tests that run over every problem."""

from typing import Any

import numpy as np


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return the data of a random project of three to seven activities.

    A third has maximum lags; few of these have no plan.
    """
    n, m = int(rng.integers(3, 8)), int(rng.integers(1, 3))
    capacity = [int(rng.integers(2, 6)) for _ in range(m)]
    activities = [
        {
            "name": f"a{number}",
            "duration": int(rng.integers(0, 6)),
            "demand": {f"r{k}": int(rng.integers(0, capacity[k] + 1)) for k in range(m)},
            "successors": [f"a{later}" for later in range(number + 1, n) if rng.random() < 0.2],
        }
        for number in range(n)
    ]
    return {
        "problem": "rcpsp",
        "schema_version": 1,
        "name": "sample",
        "resources": [{"name": f"r{k}", "capacity": capacity[k]} for k in range(m)],
        "activities": activities,
        "time_lags": _lags(rng, n),
    }


def draw_any(rng: np.random.Generator) -> dict[str, Any]:
    """Return a project of `draw` or, one time in three, of `draw_modes`; some have dates."""
    data = draw_modes(rng) if rng.random() < 1 / 3 else draw(rng)
    return with_dates(data, rng) if len(data["activities"]) <= 5 and rng.random() < 0.4 else data


def with_dates(data: dict[str, Any], rng: np.random.Generator) -> dict[str, Any]:
    """Add time windows to a project and, every other time, the objective `weighted_tardiness`."""
    activities = data["activities"]
    for activity in activities:
        if rng.random() < 0.4:
            activity["earliest_start"] = int(rng.integers(0, 7))
        if rng.random() < 0.3:
            activity["latest_end"] = activity.get("earliest_start", 0) + int(rng.integers(4, 16))
    if rng.random() < 0.5:
        data["objective"] = "weighted_tardiness"
        for activity in activities:
            if activity is activities[-1] or rng.random() < 0.7:
                activity["due"] = int(rng.integers(0, 9))
                activity["weight"] = int(rng.integers(0, 5))
    return data


def draw_modes(rng: np.random.Generator) -> dict[str, Any]:
    """Return three to five activities with modes and two budgets, with breaks, or with both."""
    data = draw(rng)
    while len(data["activities"]) > 5:
        data = draw(rng)
    resources, activities, kind = data["resources"], data["activities"], rng.random()
    if kind > 0.35:
        for resource in resources:
            weekly, once, length = rng.integers((0, 0, 1), (6, 9, 3)).tolist()
            resource["breaks"] = [
                {"from": weekly, "to": weekly + 1, "every": 7},
                {"from": once, "to": once + length},
            ][rng.integers(2) :]
        for activity in activities:
            activity["pauses"] = activity["duration"] > 3 or bool(rng.random() < 0.6)
    if kind < 0.75:
        for name in ("n0", "n1"):
            units = int(rng.integers(len(activities), 2 * len(activities) + 2))
            resources.append({"name": name, "capacity": units, "renewable": False})
        for activity in activities[1:]:
            longest = max(3, activity.pop("duration"))
            activity["modes"] = [
                {
                    "duration": int(rng.integers(0, longest + 1)),
                    "demand": {each["name"]: int(rng.integers(0, 4)) for each in resources},
                }
                for _ in range(rng.integers(2, 4))
            ]
    return data


def _lags(rng: np.random.Generator, n: int) -> list[dict[str, Any]]:
    lags: list[dict[str, Any]] = []
    kind = rng.random()
    if kind < 0.4:
        return lags
    for _ in range(int(rng.integers(1, 4))):
        source = int(rng.integers(0, n - 1))
        target = int(rng.integers(source + 1, n))
        lag: dict[str, Any] = {"from": f"a{source}", "to": f"a{target}"}
        least = int(rng.integers(0, 6))
        if rng.random() < 0.7 or kind < 0.67:
            lag["min"] = least
        if kind >= 0.67 and (rng.random() < 0.6 or "min" not in lag):
            lag["max"] = least + int(rng.integers(2, 12))
        lags.append(lag)
    return lags
