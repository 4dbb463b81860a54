"""Reads the passing orders back from their table."""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.edited_table import EditedTable
from planner.models.base.quantities import DURATION
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import OrdersPlan


def from_table(instance: PassingOrder, table: EditedTable) -> OrdersPlan:
    """Return the orders that the columns `enters` and `leaves` give; only their ranks count."""
    view = instance.view
    places = list(view.stays_in)
    place_of_row = table.positions("place", places)
    robot_of_row = table.positions("robot", view.names)

    def orders_by(times: FloatArray) -> dict[str, tuple[str, ...]]:
        orders: dict[str, list[str]] = {place: [] for place in places}
        for row in np.argsort(times, kind="stable"):
            orders[places[place_of_row[row]]].append(view.names[robot_of_row[row]])
        return {place: tuple(robots) for place, robots in orders.items()}

    entering = orders_by(table.numbers("enters", DURATION))

    # Only a hall, which holds several robots, has its own order of leaving.
    halls = [place for place in places if view.capacity[place] > 1]
    leaving: dict[str, tuple[str, ...]] = {}
    if halls:
        leaving = orders_by(table.numbers("leaves", DURATION, empty=math.inf))
    return OrdersPlan(orders=entering, leaving={hall: leaving[hall] for hall in halls})
