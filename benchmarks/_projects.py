"""Random projects by the parameters of ProGen (Kolisch, Sprecher, Drexl 1995) and ProGen/max."""

from typing import Any

import numpy as np

_RESOURCES = 4
_COMPLEXITY = 1.8
"""Arcs per activity, none of which follows from others."""


def draw(
    activities: int, factor: float, strength: float, seed: int, *, lags: bool = False
) -> dict[str, Any]:
    """Return the data of a project with durations and demands from 1 to 10.

    `factor` is the share of the resources that an activity uses. `strength` puts each capacity
    between the largest demand (0) and the peak of the earliest starts (1). With `lags` the arcs
    are minimum lags, and one in ten also has a maximum, so that there may be no plan.
    """
    rng = np.random.default_rng([seed, activities])
    duration = rng.integers(1, 11, activities)
    used = rng.random((activities, _RESOURCES))
    demand = rng.integers(1, 11, used.shape) * ((used < factor) | (used == used.min(1)[:, None]))
    arcs = _network(activities, rng)
    wait = {(i, j): round(duration[i] * (rng.uniform(0, 2) if lags else 1)) for i, j in arcs}
    early = np.zeros(activities, np.int64)
    for i, j in arcs:
        early[j] = max(early[j], early[i] + wait[i, j])
    peak = (((early <= early[:, None]) & (early[:, None] < early + duration)) @ demand).max(axis=0)
    capacity = np.rint((1 - strength) * demand.max(axis=0) + strength * peak)
    return {
        "problem": "rcpsp",
        "schema_version": 1,
        "name": f"random {activities}, factor {factor}, strength {strength}{', lags' * lags}",
        "resources": [{"name": f"r{k}", "capacity": int(c)} for k, c in enumerate(capacity)],
        "activities": [
            {
                "name": f"a{i}",
                "duration": int(duration[i]),
                "demand": {f"r{k}": int(units) for k, units in enumerate(demand[i]) if units},
                "successors": [f"a{j}" for source, j in arcs if source == i and not lags],
            }
            for i in range(activities)
        ],
        "time_lags": [
            {"from": f"a{i}", "to": f"a{j}", "min": wait[i, j]}
            | ({"max": int(early[j] - early[i] + rng.integers(15))} if rng.random() < 0.1 else {})
            for i, j in arcs
            if lags
        ],
    }


def _network(activities: int, rng: np.random.Generator) -> list[tuple[int, int]]:
    """Return sorted arcs from lower to higher numbers; three activities have no predecessor."""
    arcs: list[tuple[int, int]] = []
    reaches = np.eye(activities, dtype=bool)
    for j in range(3, activities):
        wanted = len(arcs) + 1 + rng.binomial(2, (_COMPLEXITY - 1) / 2)
        chosen: list[int] = []
        for i in rng.permutation(np.arange(j // 3, j)).tolist():
            if len(arcs) < wanted and not reaches[i, j] and not reaches[chosen, i].any():
                chosen.append(i)
                arcs.append((i, j))
                reaches[:, j] |= reaches[:, i]
    return sorted(arcs)
