"""Robots that cross a grid of aisles; writes `passing_order/warehouse_250.yaml`."""

import random
from pathlib import Path
from typing import Any


def warehouse(robots: int, side: int, seed: int = 0) -> dict[str, Any]:
    """Return a fleet that starts within a minute and drives up to 6 cells, turns, and 6 more."""
    rng, fleet = random.Random(seed), []
    for at in range(robots):
        cell, pace = [rng.randrange(side), rng.randrange(side)], rng.randint(2, 4)
        cells = [tuple(cell)]
        for axis in rng.sample((0, 1), 2):
            goal = rng.choice([to for to in range(side) if 2 <= abs(to - cell[axis]) <= 6])
            while cell[axis] != goal:
                cell[axis] += 1 if goal > cell[axis] else -1
                cells.append(tuple(cell))
        path = [{"places": [f"x{x}y{y}"], "time": f"{pace} s"} for x, y in cells]
        fleet.append({"name": f"r{at}", "start": f"{rng.randrange(60)} s", "path": path})
    return {
        "problem": "passing_order",
        "schema_version": 2,
        "name": f"warehouse_{robots}",
        "source": f"instances/generators/warehouse.py, {side} x {side} cells, seed {seed}",
        "clearance": "1 s",
        "robots": fleet,
    }


if __name__ == "__main__":
    data = warehouse(250, 24)
    rows = [f"  - {robot}".replace("'", "") for robot in data.pop("robots")]
    lines = [*(f"{key}: {value}" for key, value in data.items()), "robots:", *rows, ""]
    path = Path(__file__).parents[1] / "passing_order" / "warehouse_250.yaml"
    path.write_text("\n".join(lines), encoding="utf-8")
