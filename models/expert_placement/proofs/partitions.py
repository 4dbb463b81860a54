"""Exact traffic optimum by dynamic programming over all partitions of each small layer.

A *state*, or assignment, puts each of the E experts of a layer on one of G GPUs, without replicas.
A GPU has `view.slots` slots for the experts of each layer. The traffic between two layers depends
only on their two states, so the recursion runs from the last layer back:

    cost_to_go[l, x] = min over states y of (traffic from x to y + cost_to_go[l + 1, y])

States that break the load cap or a pin (a restriction of an expert to some GPUs) cost infinity.
States that differ only by swapping interchangeable GPUs have the same cost to go, so it is computed
for one *canonical* state of each such *orbit*.

The objective `affinity` sums tokens times distance over all pairs of GPUs, and `max_link` counts
only the most expensive pair after each layer. `fan_out` counts the GPUs or nodes that tokens reach.
"""

import itertools
import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray, View, holdings

MAX_STATES = 50_000
"""Maximum number of partitions of a layer."""
WORK = 3e9
"""Maximum pairs of partitions to evaluate over all layers; they take a few seconds."""
MAX_SLOTS = 20
"""Maximum number of slots of a layer."""
BLOCK_ENTRIES = 500_000
"""Pairs of partitions that are evaluated in one array, which limits the memory."""
MIN_BLOCK_STATES = 16
"""Lower limit on the block size in states, however many partitions there are."""


def partition_count(parts: int, size: int) -> int:
    """Return the number of partitions into `parts` labelled parts of `size` items each."""
    return int(math.factorial(parts * size) // math.factorial(size) ** parts)


def labelled_partitions(parts: int, size: int) -> IntArray:
    """Return all partitions of `parts * size` items as [partitions, parts, size], parts sorted."""
    items = range(parts * size)
    if parts == 1:
        return np.array([[items]])

    # Choose the first part in every way, and partition the other items recursively. The recursion
    # gives positions among those items, so its n partitions serve for every first part.
    first_parts = list(itertools.combinations(items, size))
    other_items = np.array([[item for item in items if item not in part] for part in first_parts])
    tail_positions = labelled_partitions(parts - 1, size)  # [n, parts - 1, size]
    tails = other_items[:, tail_positions]  # [first parts, n, parts - 1, size]
    heads = np.repeat(np.array(first_parts)[:, None, None], tails.shape[1], axis=1)
    return np.concatenate([heads, tails], axis=2).reshape(-1, parts, size)


def work(view: View) -> float:
    """Estimate the size of the enumeration in the unit of `WORK`; infinite if unsupported."""
    objective = view.fields.objective

    # The objective `distance`, the length of a token's path via its experts, is not covered here.
    if view.may_replicate or objective == "distance" or view.slots_per_layer > MAX_SLOTS:
        return math.inf
    states = partition_count(view.gpus, view.slots)
    if states > MAX_STATES:
        return math.inf

    # The GPUs of one class are interchangeable, so each permutation of them stays in the orbit.
    orbits = states / math.prod(math.factorial(len(gpus)) for gpus in view.gpu_classes)
    if objective == "fan_out":
        # Tokens that choose the same set of experts are evaluated together. A token is one record.
        expert_sets = min(len(view.profile.trace_or_steps), 2**view.experts)
        return orbits * view.layers * view.gpus * expert_sets

    state_pairs = orbits * states * (view.layers - 1)
    if objective == "max_link":
        return state_pairs * view.gpus**2
    return state_pairs


def all_assignments(view: View) -> IntArray:
    """Return [states, E]: the GPU of each expert, in every assignment that fits the slots."""
    assignments = np.zeros((1, 0), dtype=np.int64)
    for _ in range(view.experts):
        # Extend each partial assignment by every GPU that has a free slot.
        used_slots = (assignments[:, :, None] == np.arange(view.gpus)).sum(axis=1)
        parent, gpu = np.nonzero(used_slots < view.slots)
        assignments = np.column_stack([assignments[parent], gpu])
    return assignments


def peak_loads(view: View, assignments: IntArray, layer: int) -> FloatArray:
    """Return [states]: the maximum over GPUs of tokens / speed."""
    loads = view.profile.loads[layer]  # [E] tokens of each expert
    times = [(assignments == gpu) @ loads / speed for gpu, speed in enumerate(view.speed)]
    return np.asarray(np.max(times, axis=0))


def satisfy_pins(view: View, assignments: IntArray, layer: int) -> BoolArray:
    """Return [states]: whether every expert is on a GPU that `pin` allows."""
    if view.pin_mask is None:
        return np.ones(len(assignments), dtype=bool)
    return np.asarray(view.pin_mask[layer][assignments, np.arange(view.experts)].all(axis=1))


def optimal_cost(view: View) -> float:
    """Return the minimum of `affinity`, `max_link` or `fan_out`; infinite if infeasible.

    This verifies the results of the solver `viterbi`, so it shares neither that solver's states,
    nor its symmetry reduction, nor its cost formulas.
    """
    assignments = all_assignments(view)
    one_hot = np.eye(view.gpus)[assignments]  # [states, E, G]

    # `canonical` is [orbits, E], and `orbit` gives each state the row of its canonical state.
    canonical, orbit = np.unique(_break_symmetry(view, assignments), axis=0, return_inverse=True)

    block_size = max(MIN_BLOCK_STATES, BLOCK_ENTRIES // len(assignments))
    blocks = np.array_split(canonical, math.ceil(len(canonical) / block_size))

    cost_to_go = np.zeros(len(canonical))
    for layer in reversed(range(view.layers)):
        if view.fields.objective == "fan_out":
            # The fan-out of a layer does not depend on the other layers.
            cost_to_go = cost_to_go.min() + _fan_outs(view, canonical, layer)
        elif layer < view.layers - 1:
            next_cost_to_go = cost_to_go[orbit.ravel()]  # [states]
            block_minima = []
            for block in blocks:
                costs = _transition_costs(view, block, one_hot, layer) + next_cost_to_go
                block_minima.append(costs.min(axis=1))
            cost_to_go = np.concatenate(block_minima)

        cost_to_go[peak_loads(view, canonical, layer) > view.load_cap[layer]] = np.inf
        cost_to_go[~satisfy_pins(view, canonical, layer)] = np.inf
    return float(cost_to_go.min())


def _break_symmetry(view: View, assignments: IntArray) -> IntArray:
    """Relabel states so that the lower of two interchangeable GPUs is used first."""
    # Two GPUs are interchangeable if they have the same pins, and swapping them changes none of
    # these [G, G] tables.
    tables: list[FloatArray | BoolArray] = [view.distance]
    if view.fields.objective == "fan_out":
        # `fan_out` counts the *parts* that a token reaches: GPUs, and at a second level possibly
        # nodes. Each level is (cost, part[G]). All that matters is whether two GPUs share a part.
        tables = [part[:, None] == part for _, part in view.fan_out_levels]
    tables.append(np.diag(view.speed))

    for low, high in itertools.combinations(range(view.gpus), 2):
        if view.pin_mask is not None and (view.pin_mask[:, low] != view.pin_mask[:, high]).any():
            continue
        swap = np.arange(view.gpus)
        swap[[low, high]] = high, low
        if not all((table[swap][:, swap] == table).all() for table in tables):
            continue

        # Swap the two GPUs in the states whose first expert on either of them is on `high`.
        is_on_pair = (assignments == low) | (assignments == high)
        first_expert = is_on_pair.argmax(axis=1, keepdims=True)
        uses_high_first = np.take_along_axis(assignments, first_expert, axis=1) == high
        assignments = np.where(uses_high_first, swap[assignments], assignments)
    return assignments


def _transition_costs(
    view: View, assignments: IntArray, next_one_hot: FloatArray, layer: int
) -> FloatArray:
    """Return the costs [n, m] from n states of a layer to m states of the next.

    `assignments` is [n, E]. `next_one_hot` [m, E, G] is 1 where an expert is on a GPU.
    """
    counts = view.profile.transitions[layer]  # [E, E] tokens from expert to expert

    if view.fields.objective == "affinity":
        # [n, E, G]: the cost of the tokens that arrive at an expert if it is on a given GPU.
        arrival_costs = counts.T @ view.distance[assignments]
        return np.tensordot(arrival_costs, next_one_hot, axes=((1, 2), (1, 2)))

    # The objective is `max_link`.
    worst_link = np.zeros((len(assignments), len(next_one_hot)))
    for target in range(view.gpus):
        to_target = counts @ next_one_hot[:, :, target].T  # [E, m] tokens from each expert
        for source in np.flatnonzero(view.distance[:, target]):
            link_costs = view.distance[source, target] * (assignments == source) @ to_target
            np.maximum(worst_link, link_costs, out=worst_link)
    return worst_link


def _fan_outs(view: View, assignments: IntArray, layer: int) -> FloatArray:
    """Return [states]: the GPUs or nodes (*parts*) that a layer's tokens reach, times the cost."""
    # Tokens that choose the same set of experts are evaluated together.
    sorted_choices = np.sort(view.profile.trace_or_steps[:, layer])
    expert_sets, token_counts = np.unique(sorted_choices, axis=0, return_counts=True)
    is_in_set = holdings(expert_sets, view.experts).T.astype(np.float64)  # [E, sets]

    total = np.zeros(len(assignments))
    for cost, part_of_gpu in view.fan_out_levels:
        one_hot = np.eye(part_of_gpu.max() + 1)[part_of_gpu[assignments]]  # [states, E, parts]
        for state, is_in_part in enumerate(one_hot):
            is_reached = is_in_part.T @ is_in_set > 0  # [parts, sets]
            total[state] += cost * (is_reached @ token_counts).sum()
    return total
