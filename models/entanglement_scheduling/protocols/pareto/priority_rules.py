"""Priority rules for scheduling a protocol tree backwards, from its root to its leaves.

The tree is a list of tasks: generations on links, swaps and distillations. A swap or distillation
has two inputs, which are given as indices into the list and may compete for the same qubits. A task
makes a pair that starts at the node `begin`, and `path_time` is the length of its critical path.
"""

from typing import Literal

from planner.models.entanglement_scheduling.protocols.tree import Task

Order = Literal["short", "long", "left", "right"]
"""Priority rule: which of an operation's two inputs is placed first, and so gets the later slots.

`short` and `long` refer to the input's critical path, `left` and `right` to its position.
"""
ORDERS: tuple[Order, ...] = ("short", "long", "left", "right")


def distinct_orders(tasks: list[Task]) -> list[Order]:
    """Return `ORDERS` without those that arrange all inputs of a tree as an earlier one does."""
    pairs = [inputs_left_first(tasks, task) for task in tasks if task.kind != "link"]
    distinct: dict[tuple[bool, ...], Order] = {}
    for order in ORDERS:
        arrangement = tuple(has_priority(tasks, order, *pair) for pair in pairs)
        distinct.setdefault(arrangement, order)
    return list(distinct.values())


def inputs_left_first(tasks: list[Task], task: Task) -> tuple[int, int]:
    """Return the two inputs of an operation, the left one first in a swap."""
    first, second = task.inputs
    if task.kind == "swap" and tasks[first].begin != task.begin:
        return second, first
    return first, second


def has_priority(tasks: list[Task], order: Order, first: int, second: int) -> bool:
    """Return whether the task `first` is placed before the task `second` under a priority rule."""
    one, other = tasks[first], tasks[second]
    match order:
        case "short":
            return one.path_time < other.path_time
        case "long":
            return one.path_time > other.path_time
        case "left":
            return (one.begin, first) < (other.begin, second)
        case "right":
            return (one.begin, first) > (other.begin, second)
