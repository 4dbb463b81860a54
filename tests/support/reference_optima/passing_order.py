"""The optimum of a fleet, by trying all orders."""

from itertools import permutations, product

from planner.models.passing_order.evaluate import evaluate
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import OrdersPlan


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
