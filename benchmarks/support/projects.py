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


def job_shop(jobs: int, machines: int, seed: int) -> dict[str, Any]:
    """Return a job shop: each job visits all machines in a random order, for 1 to 99 periods."""
    rng = np.random.default_rng([seed, jobs, machines])
    activities = [
        {
            "name": f"j{job}_{step}",
            "duration": int(rng.integers(1, 100)),
            "demand": {f"m{machine}": 1},
            "successors": [f"j{job}_{step + 1}"] if step + 1 < machines else [],
        }
        for job in range(jobs)
        for step, machine in enumerate(rng.permutation(machines))
    ]
    return {
        "problem": "rcpsp",
        "schema_version": 1,
        "name": f"job shop {jobs} x {machines}, seed {seed}",
        "resources": [{"name": f"m{machine}", "capacity": 1} for machine in range(machines)],
        "activities": activities,
    }


def building_site(activities: int, seed: int) -> dict[str, Any]:
    """Return a project with overtime modes, a budget, weekends and maximum lags.

    One activity in six must start within a few periods of what its predecessor allows.
    """
    rng = np.random.default_rng([seed, activities])
    rows: list[dict[str, Any]] = []
    lags = []
    for number in range(activities):
        duration, trade = int(rng.integers(2, 7)), str(rng.choice(["crew", "fitters"]))
        crane = {"crane": 1} if rng.random() < 0.2 else {}
        overtime = {trade: 2, "money": int(rng.integers(1, 10))}
        modes = [
            {"duration": duration, "demand": {trade: 1, **crane}},
            {"duration": (duration + 1) // 2, "demand": overtime | crane},
        ]
        before = rng.integers(max(0, number - 15), number, rng.integers(1, 3)) if number else []
        for each in sorted(set(before)):
            rows[each]["successors"].append(f"a{number}")
        if number and rng.random() < 1 / 6:
            longest = rows[before[0]]["modes"][0]["duration"] + int(rng.integers(3, 9))
            lags.append({"from": f"a{before[0]}", "to": f"a{number}", "max": longest})
        rows.append({"name": f"a{number}", "modes": modes, "successors": []})
    resources: list[dict[str, Any]] = [
        {"name": name, "capacity": units, "breaks": [{"from": days, "to": 7, "every": 7}]}
        for name, units, days in (("crew", 4, 5), ("fitters", 3, 4), ("crane", 1, 6))
    ]
    resources.append({"name": "money", "capacity": 12 * activities // 5, "renewable": False})
    return {
        "problem": "rcpsp",
        "schema_version": 1,
        "name": f"building site {activities}, seed {seed}",
        "resources": resources,
        "activities": rows,
        "time_lags": lags,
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
