"""Balanced partitioning of consecutive layers: ExFlow's ILP (Yao et al., arXiv 2401.08383).

Each expert of a mixture-of-experts model gets one GPU, so that few tokens change GPU between their
expert in one layer and their expert in the next. The code uses the symbols below. A *part* is a
GPU, or a node where the same constraints apply to nodes.

Sets and data:

    l, e, f, g   layers, experts of a layer and of the next one, and GPUs
    a[l, e, f]   affinity: tokens that visit e in layer l, and then f
    w[l, e]      tokens of an expert
    v[g], c      speed and slots of a GPU
    d            cost of changing GPU
    r            the user's limit on the ratio of peak to average load, `limits.peak_to_average`
    cap[l]       token limit of a GPU of speed 1: r sum_e w[l, e] / sum_g v[g]

Variables, all binary:

    n[l, e, g]   1 if e is on g
    z[l, e, f]   1 if e and f are on different GPUs

Minimise the sum of d a[l, e, f] z[l, e, f], subject to:

    1. assignment  sum_g n[l, e, g] = 1
    2. slots       sum_e n[l, e, g] = c
    3. crossing    z[l, e, f] >= n[l, e, g] - n[l + 1, f, g], and >= the opposite difference
    4. pin         n[l, e, g] = 0 where the user has pinned e to other GPUs
    5. load_cap    sum_e w[l, e] n[l, e, g] <= v[g] cap[l]

A second set of z, with n summed over each node in 3, adds the extra cost of changing node.
Tokens with the same two experts share one variable, which changes no optimum. The LP relaxation has
the value 0 (n is equal everywhere), so the solver's bound is weak.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.view import View
from planner.solvers.engines.pulp_model import Problem, Variable, pulp

Members = NDArray[Any]
"""Whether an expert is in a part, which is a GPU or a node: [layer, expert, part]."""
Crossings = dict[tuple[int, int, int], Variable]
"""The variables z by layer, expert and expert of the next layer."""


def build_affinity_ilp(view: View, gpu_cost: float, node_cost: float) -> tuple[Problem, Members]:
    """Return the whole program and its variables n.

    A token costs `gpu_cost` if it changes GPU, and `node_cost` more if it also changes node.
    """
    problem = Problem("affinity")
    a = view.profile.transitions
    n = _partition(problem, view.layers, [view.slots] * view.gpus)

    terms = []
    levels = (("changes_gpu", gpu_cost, n), ("changes_node", node_cost, _by_node(view, n)))
    for name, cost, members in levels:
        if cost:
            z = add_crossing(problem, a, members, name)
            terms += [cost * float(a[pair]) * crosses for pair, crosses in z.items()]
    problem += pulp.lpSum(terms)

    add_pin(view, n)
    add_load_cap(problem, view, n)
    return problem, n


def build_partition_ilp(a: FloatArray, sizes: list[int]) -> tuple[Problem, Members, Crossings]:
    """Return one stage of the baseline `exflow`, with its variables n and z.

    It has only constraints 1 to 3, for the affinities `a` and parts with `sizes` slots.
    """
    problem = Problem("exflow")
    n = _partition(problem, len(a) + 1, sizes)
    z = add_crossing(problem, a, n, "r")
    problem += pulp.lpSum(float(a[pair]) * crosses for pair, crosses in z.items())
    return problem, n, z


def _partition(problem: Problem, layers: int, sizes: list[int]) -> Members:
    """Return the variables n, which divide each layer into parts of these sizes."""
    n = np.empty((layers, sum(sizes), len(sizes)), dtype=object)
    for layer, expert, part in np.ndindex(n.shape):
        n[layer, expert, part] = problem.add_variable(f"x_{layer}_{expert}_{part}", cat="Binary")

    for layer in range(layers):
        add_assignment(problem, n, layer)
        add_slots(problem, n, layer, sizes)
    return n


def _by_node(view: View, n: Members) -> Members:
    """Return n summed over the GPUs of each node."""
    on_node = np.empty((view.layers, view.experts, view.nodes), dtype=object)
    for layer, expert, node in np.ndindex(on_node.shape):
        on_node[layer, expert, node] = pulp.lpSum(n[layer, expert, view.node_of_gpu == node])
    return on_node


def add_assignment(problem: Problem, n: Members, layer: int) -> None:
    """(1) An expert is in one part."""
    for expert, parts in enumerate(n[layer]):
        problem += pulp.lpSum(parts) == 1, f"assignment_{layer}_{expert}"


def add_slots(problem: Problem, n: Members, layer: int, sizes: list[int]) -> None:
    """(2) Every slot of a part is filled."""
    for part, size in enumerate(sizes):
        problem += pulp.lpSum(n[layer, :, part]) == size, f"slots_{layer}_{part}"


def add_crossing(problem: Problem, a: FloatArray, n: Members, name: str) -> Crossings:
    """(3) Return z for the pairs with tokens; it is 1 if their parts differ."""
    z = {}
    for layer, e, f in np.argwhere(a).tolist():
        crosses = z[layer, e, f] = problem.add_variable(f"{name}_{layer}_{e}_{f}", cat="Binary")
        for part, (here, there) in enumerate(zip(n[layer, e], n[layer + 1, f], strict=True)):
            problem += crosses >= here - there, f"crossing_{crosses.name}_from_{part}"
            problem += crosses >= there - here, f"crossing_{crosses.name}_to_{part}"
    return z


def add_pin(view: View, n: Members) -> None:
    """(4) A pinned expert is on no other GPU; these are bounds of variables, not rows."""
    if view.pin_mask is None:
        return
    for layer, gpu, expert in np.argwhere(~view.pin_mask).tolist():
        n[layer, expert, gpu].upBound = 0


def add_load_cap(problem: Problem, view: View, n: Members) -> None:
    """(5) The load of a GPU stays within `limits.peak_to_average`."""
    if view.fields.limits.peak_to_average is None:
        return
    for layer, gpu in np.ndindex(view.layers, view.gpus):
        load = pulp.lpDot(view.profile.loads[layer].tolist(), list(n[layer, :, gpu]))
        cap = float(view.load_cap[layer] * view.speed[gpu])
        problem += load <= cap, f"load_cap_{layer}_{gpu}"
