"""Small random fleets, and their optimum by trying all orders."""

from itertools import permutations, product
from typing import Any

import numpy as np

from planner.models.passing_order.evaluate import evaluate
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import OrdersPlan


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


def optimum(instance: PassingOrder) -> float | None:
    """Return the best objective of all orders of entry and leaving; `None` if all deadlock."""
    view = instance.view

    def all_orders(places: list[str]) -> list[dict[str, tuple[str, ...]]]:
        """Return every way to choose one order of the robots in each of these places."""
        choices = []
        for place in places:
            names = [view.names[view.stays[stay].robot] for stay in view.stays_in[place]]
            choices.append(set(permutations(names)))
        return [dict(zip(places, orders, strict=True)) for orders in product(*choices)]

    # Only a hall, which holds several robots, has its own order of leaving.
    halls = [place for place, capacity in view.capacity.items() if capacity > 1]
    values = []
    for entering, leaving in product(all_orders(list(view.capacity)), all_orders(halls)):
        value = evaluate(instance, OrdersPlan(orders=entering, leaving=leaving)).objective.value
        if value is not None:
            values.append(value)
    return min(values, default=None)
