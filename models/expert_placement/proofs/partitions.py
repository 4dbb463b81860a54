"""All labelled partitions of a small layer, what they cost, and the optimum over them.

Empty slots count as experts without tokens, so that every GPU has c of n = G x c. The method
`viterbi` has its own list of partitions, symmetry and prices: `least_cost` shares none of them.
"""

import itertools
import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray, View, holdings

STATES = 50_000
WORK = 3e9
"""Pairs of partitions that are priced, all layers together: some seconds."""


def partition_count(parts: int, size: int) -> int:
    """Return the number of ways to deal `size` items to each of `parts` labelled parts."""
    return int(math.factorial(parts * size) // math.factorial(size) ** parts)


def labelled_partitions(parts: int, size: int) -> IntArray:
    """Return these ways as [ways, parts, size]; the items of a part rise."""
    items = range(parts * size)
    if parts == 1:
        return np.array([[items]])
    firsts = list(itertools.combinations(items, size))
    others = np.array([[item for item in items if item not in first] for first in firsts])
    rest = others[:, labelled_partitions(parts - 1, size)]
    heads = np.repeat(np.array(firsts)[:, None, None], rest.shape[1], axis=1)
    return np.concatenate([heads, rest], axis=2).reshape(-1, parts, size)


def work(view: View) -> float:
    """Return the size of the enumeration in the unit of `WORK`; infinite where there is none."""
    goal = view.fields.objective
    if view.has_copies or goal == "distance" or view.width > 20:
        return math.inf
    states = partition_count(view.gpus, view.slots)
    if states > STATES:
        return math.inf
    orbits = states / math.prod(math.factorial(len(each)) for each in view.twins)
    if goal == "fan_out":
        return orbits * view.layers * view.gpus * min(len(view.profile.records), 1 << view.experts)
    return orbits * states * (view.layers - 1) * (view.gpus**2 if goal == "max_link" else 1)


def all_homes(view: View) -> IntArray:
    """Return [ways, E]: the GPU of each expert, in every way that overfills none."""
    homes = np.zeros((1, 0), dtype=np.int64)
    for _ in range(view.experts):
        way, gpu = np.nonzero((homes[:, :, None] == np.arange(view.gpus)).sum(axis=1) < view.slots)
        homes = np.column_stack([homes[way], gpu])
    return homes


def peak_loads(view: View, homes: IntArray, layer: int) -> FloatArray:
    """Return [ways]: the most tokens over speed of a GPU."""
    loads = view.profile.loads[layer]
    times = [(homes == gpu) @ loads / speed for gpu, speed in enumerate(view.speed)]
    return np.asarray(np.max(times, axis=0))


def keep_pins(view: View, homes: IntArray, layer: int) -> BoolArray:
    """Return [ways]: whether every expert is on a GPU that `pin` allows."""
    if view.allowed is None:
        return np.ones(len(homes), dtype=bool)
    return np.asarray(view.allowed[layer][homes, np.arange(view.experts)].all(axis=1))


def least_cost(view: View) -> float:
    """Return the optimum, by the cost to go from the last layer back; infinite without a plan."""
    homes = all_homes(view)
    kinds, kind = np.unique(_renumbered(view, homes), axis=0, return_inverse=True)
    is_on, to_go = np.eye(view.gpus)[homes], np.zeros(len(kinds))
    blocks = np.array_split(kinds, -(-len(kinds) // max(16, 500_000 // len(homes))))
    for layer in reversed(range(view.layers)):
        if view.fields.objective == "fan_out":
            to_go = to_go.min() + _fan_outs(view, kinds, layer)
        elif layer < view.layers - 1:
            later = to_go[kind.ravel()]
            to_go = np.concatenate(
                [(_steps(view, some, is_on, layer) + later).min(axis=1) for some in blocks]
            )
        to_go[peak_loads(view, kinds, layer) > view.load_cap[layer]] = np.inf
        to_go[~keep_pins(view, kinds, layer)] = np.inf
    return float(to_go.min())


def _renumbered(view: View, homes: IntArray) -> IntArray:
    """Return homes with the same cost to go: of two GPUs that are alike the lower is used first."""
    tables = [view.distance]
    if view.fields.objective == "fan_out":
        tables = [part[:, None] == part for _, part in view.fan_out_levels]
    for low, high in itertools.combinations(range(view.gpus), 2):
        if view.allowed is not None and (view.allowed[:, low] != view.allowed[:, high]).any():
            continue
        swap = np.arange(view.gpus)
        swap[[low, high]] = high, low
        if all((each[swap][:, swap] == each).all() for each in (*tables, np.diag(view.speed))):
            first = ((homes == low) | (homes == high)).argmax(axis=1, keepdims=True)
            homes = np.where(np.take_along_axis(homes, first, axis=1) == high, swap[homes], homes)
    return homes


def _steps(view: View, homes: IntArray, is_on: FloatArray, layer: int) -> FloatArray:
    """Return [n, ways]: the cost from `homes` [n, E] to each next layer, `is_on` [ways, E, G]."""
    counts = view.profile.transitions[layer]
    if view.fields.objective == "affinity":
        return np.tensordot(counts.T @ view.distance[homes], is_on, axes=((1, 2), (1, 2)))
    worst = np.zeros((len(homes), len(is_on)))
    for target in range(view.gpus):
        arriving = counts @ is_on[:, :, target].T
        for source in np.flatnonzero(view.distance[:, target]):
            np.maximum(
                worst, view.distance[source, target] * (homes == source) @ arriving, out=worst
            )
    return worst


def _fan_outs(view: View, homes: IntArray, layer: int) -> FloatArray:
    """Return [n]: what the parts cost that the tokens reach."""
    chosen, tokens = np.unique(np.sort(view.profile.records[:, layer]), axis=0, return_counts=True)
    wants, total = holdings(chosen, view.experts).T.astype(np.float64), np.zeros(len(homes))
    for cost, part in view.fan_out_levels:
        members = np.eye(part.max() + 1)[part[homes]]
        total += [cost * ((each.T @ wants > 0) @ tokens).sum() for each in members]
    return total
