"""Min-max bin packing with replicas: the ILP of `load`, `step_load` and `activated_experts`.

In each layer of a mixture-of-experts model, the GPUs' slots are filled with replicas of experts so
that the busiest GPU has the fewest tokens. The code uses the symbols below, and has one function
for each constraint.

The three objectives differ only in the data w. `load` has the total tokens, `step_load` those of
each recorded batch or time window (a *step*), and `activated_experts` the share of the steps in
which an expert gets any token.

Sets and data; the index of the layer is left out:

    e, g, t, r   experts, GPUs, steps (only `step_load` has several), and numbers of replicas
    w[t, e]      tokens of an expert in a step
    v[g], c      speed and slots of a GPU
    u            most replicas of an expert on one GPU: 1 under `limits.distinct_gpus`, or else c
    p            price of a move

Variables:

    n[e, g]      `copies`: replicas of e on g, from 0 to u
    y[e, r]      1 if e has r replicas
    x[e, r, g]   how many of those r are on g
    s[e, g]      share of e's tokens on g; with even splits, the expression sum_r x[e, r, g] / r
    P[t]         peak load
    h[k, node]   1 if a node holds the expert group k
    f[e, g]      1 if g fetches e; only where g does not hold e now
    M            moves in all layers, at most `limits.moves`

Minimise the sum of P[t] over layers and steps, plus p M, subject to:

     1. pin            n[e, g] = 0 where `pin` excludes g
     2. replica_count  sum_r y[e, r] = 1
     3. replicas       sum_g x[e, r, g] = r y[e, r]
     4. copies         sum_r x[e, r, g] = n[e, g]
     5. peak           sum_e w[t, e] s[e, g] <= v[g] P[t]
     6. lower_bound    sum_t P[t] >= a bound that is known for the layer
     7. slots          sum_e n[e, g] = c
     8. groups         sum_k h[k, node] = groups / nodes, and n[e, g] <= u h[group of e, node of g]
     9. fetched        n[e, g] <= u f[e, g]
    10. gpu_moves      sum_e f[e, g] <= `limits.moves_per_gpu`
    11. moves          the sum of f over all layers <= M
    12. served         sum_g n[e, g] >= 1

By default the replicas of an expert split its tokens evenly. With `split: uneven` they may take any
shares, so s is a variable, and 13 replaces 2 to 4.

The sets q of GPUs for an expert's replicas are then enumerated with their shares beforehand, and
the binary b[e, q] only chooses among them. 14 replaces 2 and 3. Constraint 4 becomes n[e, g] =
sum_q b[e, q] (replicas that q has on g), and the shares become s[e, g] = sum_q b[e, q] (share that
q gives to g).

If the number of replicas r[e] is given, 15 replaces 2 to 4, and s[e, g] = n[e, g] / r[e].

    13. shares         sum_g s[e, g] = 1, and s[e, g] <= n[e, g]
    14. replica_set    sum_q b[e, q] = 1
    15. given_count    sum_g n[e, g] = r[e]

Shares, peaks and the objective are multiplied by a scale, which makes them integers for CP-SAT.
`program.scaled` applies it to a number, and `program.variable(b)` is an integer from 0 to b. In the
shapes of arrays, L, G and E are the numbers of layers, GPUs and experts.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.proofs.peaks.layers import step_weights
from planner.models.expert_placement.proofs.replica_sets import max_replicas, replica_sets
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.formulation.scaled_program import ScaledProgram

Copies = list[list[Any]]
"""The variables n of one layer, by GPU and then by expert."""
ByReplicas = dict[int, Any]
"""Variables by the number of replicas r."""

PRICING_CONSTRAINTS = ("peak", "replica_count", "replicas", "replica_set", "copies")
"""The constraints that serve to compute the peaks.

They also imply that every expert has a replica, so a caller that drops them must add `served`.
"""
MOVE_CONSTRAINTS = ("fetched", "gpu_moves", "moves")


def build_load_ilp(
    view: View,
    layers: list[int],
    lower_bounds: FloatArray,
    *,
    is_integral: bool,
    replicas: IntArray | None = None,
) -> tuple[ScaledProgram, list[Copies]]:
    """Return the program for some `layers`, and the variables n of each of them.

    `lower_bounds` has a bound on the sum of the peaks for every layer of the model. `is_integral`
    selects CP-SAT instead of PuLP. `replicas` [L, E] are the replica counts, if they are given.
    The constraint `served` is not added, since the others imply it.
    """
    program = ScaledProgram(view, lower_bounds[layers].max(), is_integral=is_integral)
    steps = step_weights(view, view.profile.step_count)  # w as [step, layer, expert]
    experts = range(view.experts)
    replica_limit = max_replicas(view)

    copies: list[Copies] = []
    layer_peaks = []
    for layer in layers:
        n = []
        for _ in range(view.gpus):
            n.append([program.variable(_max_copies(view)) for _ in experts])
        add_pin(program, view, layer, n)

        by_expert = [[on_gpu[e] for on_gpu in n] for e in experts]
        tokens = steps[:, layer]
        if replicas is None:
            s = [_shares(program, view, e, by_expert[e], replica_limit) for e in experts]
        else:
            add_given_count(program, by_expert, replicas[layer])
            # The factor 1 / r goes into the tokens, since rows of plain variables build faster.
            s = by_expert
            tokens = tokens * program.scale / replicas[layer]

        # No peak exceeds the time of the slowest GPU with all tokens.
        limits = steps[:, layer].sum(axis=1) / view.speed.min()
        peaks = sum(
            add_peak(program, view, w, s, limit) for w, limit in zip(tokens, limits, strict=True)
        )
        add_lower_bound(program, peaks, float(lower_bounds[layer]))
        add_slots(program, view, n)
        add_groups(program, view, n)
        copies.append(n)
        layer_peaks.append(peaks)

    objective = sum(layer_peaks)
    if view.counts_moves:  # Moves have a price or a limit.
        objective += program.scaled(view.move_price) * _move_count(program, view, layers, copies)
    program.minimise(objective)
    return program, copies


def _shares(
    program: ScaledProgram, view: View, expert: int, n: list[Any], replica_limit: int
) -> list[Any]:
    """Tie an expert's replicas n [G] to its shares s [G] as `split` demands, and return s."""
    if view.fields.split == "uneven":
        return add_shares(program, n)
    if view.planning_rule:  # The engine's replica rule; `None` if the shares are even.
        return _shares_by_rule(program, view, expert, n)

    counts = range(1, replica_limit + 1)
    y = {r: program.variable(1) for r in counts}
    x = []
    for _ in range(view.gpus):
        x.append({r: program.variable(min(r, _max_copies(view))) for r in counts})

    add_replica_count(program, y)
    add_replicas(program, x, y)
    add_copies(program, [sum(on_gpu.values()) for on_gpu in x], n)
    return [sum(program.scaled(1 / r) * on_gpu[r] for r in counts) for on_gpu in x]


def _shares_by_rule(program: ScaledProgram, view: View, expert: int, n: list[Any]) -> list[Any]:
    """Choose one of an expert's enumerated replica sets, and return its shares s [G]."""
    replicas, shares = replica_sets(view, expert)  # Both are [set q, GPU].
    b = [program.variable(1) for _ in replicas]
    add_replica_set(program, b)

    counts = []
    s = []
    for gpu in range(view.gpus):
        sets = np.flatnonzero(replicas[:, gpu])
        counts.append(sum(int(replicas[q, gpu]) * b[q] for q in sets))
        s.append(sum(program.scaled(shares[q, gpu]) * b[q] for q in sets))
    add_copies(program, counts, n)
    return s


def _move_count(program: ScaledProgram, view: View, layers: list[int], copies: list[Copies]) -> Any:
    """Count and limit the moves from the current placement, and return M."""
    limit = view.fields.limits.moves
    total = program.variable(len(layers) * view.slots_per_layer if limit is None else limit)

    received = []
    for n, held in zip(copies, view.held_now[layers], strict=True):
        for on_gpu, is_held in zip(n, held, strict=True):
            f = [add_fetched(program, view, on_gpu[e]) for e in np.flatnonzero(~is_held)]
            add_gpu_moves(program, view, f)
            received.append(program.sum(f))
    add_moves(program, received, total)
    return total


def add_pin(program: ScaledProgram, view: View, layer: int, n: Copies) -> None:
    """(1) A pinned expert has no replica on other GPUs."""
    if view.pin_mask is None:
        return
    for gpu, expert in np.argwhere(~view.pin_mask[layer]):
        program.add("pin", n[gpu][expert] == 0)


def add_replica_count(program: ScaledProgram, y: ByReplicas) -> None:
    """(2) An expert has one number of replicas."""
    program.add("replica_count", sum(y.values()) == 1)


def add_replicas(program: ScaledProgram, x: list[ByReplicas], y: ByReplicas) -> None:
    """(3) The GPUs together hold the chosen number of replicas of an expert."""
    for r in y:
        program.add("replicas", sum(on_gpu[r] for on_gpu in x) == r * y[r])


def add_copies(program: ScaledProgram, counts: list[Any], n: list[Any]) -> None:
    """(4) An expert's n [G] equals the `counts` [G] from which its shares follow."""
    for count, copies in zip(counts, n, strict=True):
        program.add("copies", count == copies)


def add_peak(
    program: ScaledProgram, view: View, w: FloatArray, s: list[list[Any]], limit: float
) -> Any:
    """(5) Return the peak P <= `limit` of a step with the tokens w [E] and the shares s [E][G]."""
    peak = program.variable(program.scaled(limit) + 1, "Continuous")
    tokens = program.coefficients(w)

    for gpu, speed in enumerate(view.speed.tolist()):
        load = program.dot(tokens, [share[gpu] for share in s])
        # In an integral program every speed is 1.
        program.add("peak", load <= (peak if program.is_integral else speed * peak))
    return peak


def add_lower_bound(program: ScaledProgram, peaks: Any, bound: float) -> None:
    """(6) A layer's peaks sum to at least a known bound, which tightens the relaxation."""
    # The bound is lowered slightly, so that its rounding error cannot cut off the optimum.
    program.add("lower_bound", peaks >= program.scaled(bound * (1 - 1e-12)))


def add_slots(program: ScaledProgram, view: View, n: Copies) -> None:
    """(7) Every slot of a GPU is filled."""
    for on_gpu in n:
        program.add("slots", program.sum(on_gpu) == view.slots)


def add_groups(program: ScaledProgram, view: View, n: Copies) -> None:
    """(8) Each node holds equally many expert groups, and no expert of another group."""
    if not view.confined_groups:
        return
    for node in range(view.nodes):
        h = [program.variable(1) for _ in range(view.confined_groups)]
        program.add("groups", sum(h) == view.confined_groups // view.nodes)
        for gpu in np.flatnonzero(view.node_of_gpu == node).tolist():
            for expert, copies in enumerate(n[gpu]):
                group = expert * view.confined_groups // view.experts
                program.add("groups", copies <= _max_copies(view) * h[group])


def add_fetched(program: ScaledProgram, view: View, copies: Any) -> Any:
    """(9) Return the binary f, which is 1 if a GPU gets `copies` of an expert that it lacks."""
    f = program.variable(1)
    program.add("fetched", copies <= _max_copies(view) * f)
    return f


def add_gpu_moves(program: ScaledProgram, view: View, f: list[Any]) -> None:
    """(10) A GPU fetches at most `limits.moves_per_gpu` experts of a layer."""
    limit = view.fields.limits.moves_per_gpu
    if limit is not None and f:
        program.add("gpu_moves", program.sum(f) <= limit)


def add_moves(program: ScaledProgram, received: list[Any], total: Any) -> None:
    """(11) The `total` M covers what all GPUs fetch in all layers."""
    program.add("moves", total >= program.sum(received))


def add_served(program: ScaledProgram, copies: list[Copies]) -> None:
    """(12) Every expert has a replica, also without the `PRICING_CONSTRAINTS`."""
    for n in copies:
        for of_expert in zip(*n, strict=True):
            program.add("served", program.sum(list(of_expert)) >= 1)


def add_shares(program: ScaledProgram, n: list[Any]) -> list[Any]:
    """(13) Return an expert's shares s [G], which sum to 1 over the GPUs that hold it."""
    s = [program.variable(1, "Continuous") for _ in n]
    program.add("shares", sum(s) == 1)
    for share, copies in zip(s, n, strict=True):
        program.add("shares", share <= copies)
    return [program.scale * share for share in s]


def add_replica_set(program: ScaledProgram, b: list[Any]) -> None:
    """(14) An expert has one set of replicas."""
    program.add("replica_set", sum(b) == 1)


def add_given_count(program: ScaledProgram, n: list[list[Any]], replicas: IntArray) -> None:
    """(15) The GPUs together hold the given `replicas` [E] of each expert; n is [E][G]."""
    for of_expert, count in zip(n, replicas.tolist(), strict=True):
        program.add("given_count", program.sum(of_expert) == count)


def _max_copies(view: View) -> int:
    """Return u, the maximum number of replicas of an expert on one GPU."""
    return 1 if view.fields.limits.distinct_gpus else view.slots
