"""Branch and bound for the `step_load` of one tiny layer, on arrays of partial placements.

Each level gives one expert its replica set, heaviest expert first. There are n partial placements,
G GPUs with c slots, and T steps. Moves are neither limited nor priced.
"""

import itertools

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.proofs.replica_sets import can_enumerate, replica_sets
from planner.models.expert_placement.view import View

MAX_SLOTS = 16
"""Maximum slots of a layer for the search to run."""
MAX_ENTRIES = 20_000_000
"""Array entries of one level at which the search gives up: about half a second."""


def applies(view: View) -> bool:
    """Return whether a layer is small enough, and its placement determines the shares."""
    return view.width <= MAX_SLOTS and view.fields.split != "uneven" and can_enumerate(view)


def placements_below(view: View, layer: int, value: float) -> IntArray | None:
    """Return the layers [n, G, c] with a lower `step_load`, best first; `None` if unknown.

    Symmetric ones are left out. If there are none, `value` is a lower bound, up to rounding.
    """
    if not applies(view):
        return None
    steps = view.profile.by_step(layer)
    order = np.argsort(-steps.sum(axis=0), kind="stable")
    mean = steps.sum(axis=1) / view.speed.sum()
    placed = np.full((1, view.gpus, view.slots), -1)
    loads = np.zeros((1, view.gpus, len(steps)))
    for done, expert in enumerate(order.tolist(), start=1):
        replicas, shares = replica_sets(view, expert)
        if len(placed) * replicas.size > MAX_ENTRIES:
            return None
        parent, choice = _branches(view, layer, placed, expert, replicas, view.experts - done)
        if len(parent) * view.gpus * (len(steps) + view.slots) > MAX_ENTRIES:
            return None
        # Sorting keeps the empty slots first.
        is_new = np.arange(view.slots) < replicas[choice, :, None]
        placed = np.sort(np.where(is_new, expert, placed[parent]))
        loads = loads[parent] + shares[choice, :, None] * steps[:, expert]
        bounds = np.maximum((loads / view.speed[:, None]).max(axis=1), mean).sum(axis=1)
        kept = np.argsort(bounds, kind="stable")[: np.count_nonzero(bounds < value * (1 - 1e-13))]
        placed, loads = placed[kept], loads[kept]
    return placed


def _branches(
    view: View, layer: int, placed: IntArray, expert: int, replicas: IntArray, left: int
) -> tuple[IntArray, ...]:
    """Return the pairs of placement and replica set that leave slots for `left` more experts."""
    free = (placed < 0).sum(axis=2)
    free_after = free.sum(axis=1)[:, None] - replicas.sum(axis=1)
    fits = free_after >= left if left else free_after == 0
    if view.allowed is not None:
        free *= view.allowed[layer, :, expert]
    if view.groups:
        size = view.experts // view.groups
        by_node = placed.reshape(len(placed), view.nodes, view.width // view.nodes, 1)
        holds = (by_node // size == np.arange(view.groups)).any(axis=2)
        holds[..., expert // size] = True
        free *= (holds.sum(axis=2) <= view.groups // view.nodes)[:, view.node]
    for gpu in range(view.gpus):
        fits &= replicas[:, gpu] <= free[:, gpu, None]
    # Of two interchangeable GPUs with the same experts, the first takes at least as many replicas.
    for gpus in () if view.planning_rule else view.gpu_classes:
        for first, second in itertools.pairwise(gpus):
            differ = (placed[:, first] != placed[:, second]).any(axis=1)
            fits &= differ[:, None] | (replicas[:, first] >= replicas[:, second])
    return np.nonzero(fits)
