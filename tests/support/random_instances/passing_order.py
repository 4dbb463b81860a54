"""Small random fleets."""

from typing import Any

import numpy as np


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return the data of three robots on four places; some fleets deadlock in every order."""
    robots = []
    for index, (origin, goal) in enumerate(zip("abc", rng.permutation(list("abc")), strict=True)):
        between = rng.choice(list("abcd"), rng.integers(3 - index)).tolist()
        legs = [[origin], between, [str(goal)]]
        path = [{"places": places, "time": f"{rng.integers(1, 9) / 2} s"} for places in legs]
        ends = {name: bool(rng.random() < 0.25) for name in ("starts_inside", "ends_inside")}
        robots.append({"name": f"r{index}", "start": f"{rng.integers(3)} s", "path": path, **ends})

    exclusive_lane_or_hall: tuple[dict[str, Any], ...] = ({}, {"following": True}, {"robots": 2})
    return {
        "problem": "passing_order",
        "schema_version": 1,
        "name": "sample",
        "robots": robots,
        "places": {"a": exclusive_lane_or_hall[rng.integers(3)]},
        "clearance": f"{rng.choice([0, 0, 1])} s",
        "headway": f"{rng.integers(3)} s",
        "waiting": str(rng.choice(["inside", "inside", "between"])),
        "swaps": bool(rng.integers(2)),
        "objective": str(rng.choice(["mean_arrival", "makespan"])),
    }
