"""Plans and bounds against a brute force in plain Python that shares no code with them."""

import itertools
import math
from collections import Counter

import numpy as np
import pytest
from repeats import repeated
from scipy.optimize import linprog

import planner as pl
from planner.models.expert_placement.proofs.packings import is_lower_bound


def hold_to(instance, optimum):
    for method in pl.methods("expert_placement"):
        if method.proves == "baseline" or method.refuses(instance):
            continue
        # Only validity is asked of a heuristic here, so a short search will do.
        options = {"effort": 0.02} if "effort" in method.options else {}
        result = pl.solve(instance, method.name, options=options)
        if math.isinf(optimum) or result.status == "unknown":
            # Under these limits a local search may find neither a plan nor a proof of none.
            limits = instance.limits
            is_hard = limits.groups_on_nodes or limits.moves_per_gpu is not None
            is_hard |= bool(instance.pin) and math.isinf(optimum)
            may_miss = is_hard and method.proves != "exact"
            assert result.status == "infeasible" or (may_miss and result.plan is None), method.name
            continue
        assert result.bound <= optimum * (1 + 1e-9) <= result.value * (1 + 2e-9), method.name
        if method.proves == "exact":
            assert result.status == "optimal", method.name
            assert result.value == pytest.approx(optimum)


def peak(layer, weights, speeds, split):
    if split == "even":
        copies = Counter(itertools.chain(*layer))
        return max(
            sum(weights[e] / copies[e] for e in gpu) / speeds[h] for h, gpu in enumerate(layer)
        )
    # Hall's condition: some GPUs carry all experts that no other one holds.
    gpus, worst = range(len(layer)), 0
    for some in (s for size in gpus for s in itertools.combinations(gpus, size + 1)):
        outside = {e for h in gpus if h not in some for e in layer[h]}
        confined = sum(w for e, w in enumerate(weights) if e not in outside)
        worst = max(worst, confined / sum(speeds[h] for h in some))
    return worst


@repeated("seed", range(50), quick=[1], in_ci=7)
def test_load_balancing_agrees_with_brute_force(make, seed):
    rng = np.random.default_rng(seed)
    shapes = [(2, 3, 4), (3, 2, 4), (3, 2, 6), (4, 2, 4), (4, 1, 3), (2, 3, 6), (3, 2, 5)]
    gpus, slots, experts = shapes[seed % 7]
    loads = (rng.lognormal(2, 1.2, (2, experts)).astype(int) * rng.choice([1, 1, 0.37])).tolist()
    speeds = rng.choice([0.6, 1.0, 1.3] if rng.random() < 0.3 else [1.0], gpus).tolist()
    distinct, grouped, moving = (rng.random(3) < [0.7, 0.5, 0.5]).tolist()
    grouped &= seed % 7 in (3, 5)
    split = "uneven" if rng.random() < 0.2 else "even"
    choose = itertools.combinations if distinct else itertools.combinations_with_replacement
    layers = itertools.product(choose(range(experts), slots), repeat=gpus)
    layers = [each for each in layers if len(set().union(*each)) == experts]
    old = np.array([layers[at] for at in rng.integers(len(layers), size=2)])
    if rng.random() < 0.4:
        old = rng.integers(-1, experts, (2, gpus, rng.integers(1, 4)))
    if grouped:
        halves = (slice(gpus // 2), slice(gpus // 2, None))
        layers = [
            each
            for each in layers
            if all(len({2 * e // experts for gpu in each[at] for e in gpu}) == 1 for at in halves)
        ]
    price = int(rng.integers(3)) * moving
    budget = int(rng.integers(8)) if moving and rng.random() < 0.7 else None
    fronts = [{}, {}]
    for front, weights, before in zip(fronts, loads, old.tolist(), strict=True):
        for layer in layers:
            moves = sum(len(set(a) - set(b)) for a, b in zip(layer, before, strict=True))
            cost = peak(layer, weights, speeds, split) + price * moves
            front[moves] = min(cost, front.get(moves, math.inf))
    pairs = [(a, b) for a, b in itertools.product(*fronts) if budget is None or a + b <= budget]
    instance = make(
        {"gpus": gpus, "nodes": 1 + grouped, "speeds": speeds},
        {"loads": loads},
        model={"groups": 2},
        split=split,
        migration={"placement": old.reshape(2, -1).tolist(), "price": price},
        limits={
            "slots_per_gpu": slots,
            "distinct_gpus": distinct,
            "groups_on_nodes": grouped,
            "moves": budget,
        },
    )
    hold_to(instance, min((fronts[0][a] + fronts[1][b] for a, b in pairs), default=math.inf))


def replica_shares(layer, split):
    """Return each GPU's share of the experts that it holds; every GPU is a node of its own."""
    gpus = len(layer)
    shares = [Counter() for _ in layer]
    for expert in set().union(*layer):
        holders = [h for h, gpu in enumerate(layer) for e in gpu if e == expert]
        for rank in range(gpus):
            targets = holders
            if split == "by_rank":
                targets = [holders[rank % len(holders)]]
            elif split == "nearest" and rank in holders:
                targets = [rank]
            for target in targets:
                shares[target][expert] += 1 / gpus / len(targets)
    return shares


def summed_peaks(layer, steps, speeds, split):
    if split != "uneven":
        shares = replica_shares(layer, split)
        return sum(
            max(
                sum(step[e] * share for e, share in gpu.items()) / speed
                for gpu, speed in zip(shares, speeds, strict=True)
            )
            for step in steps
        )
    slots = [(h, e) for h, gpu in enumerate(layer) for e in gpu]
    whole = [[e == expert for _, e in slots] + [0] * len(steps) for expert in range(len(steps[0]))]
    below = [
        [step[e] * (h == gpu) for h, e in slots] + [-speed * (t == at) for t in range(len(steps))]
        for at, step in enumerate(steps)
        for gpu, speed in enumerate(speeds)
    ]
    cost = [0] * len(slots) + [1] * len(steps)
    return linprog(cost, below, [0] * len(below), whole, [1] * len(whole)).fun


@pytest.mark.exhaustive
@repeated("seed", range(40), quick=(0, 1, 2, 4, 5, 6, 19))
def test_step_load_and_moves_per_gpu_agree_with_brute_force(make, seed):
    rng = np.random.default_rng(seed)
    shapes = [(2, 3, 4), (3, 2, 4), (3, 2, 6), (4, 2, 4), (4, 1, 3), (2, 3, 6), (3, 2, 5)]
    gpus, slots, experts = shapes[seed % 7]
    split = ["even", "nearest", "uneven", "even", "by_rank"][seed % 5]
    loads = rng.lognormal(2, 1.2, (rng.integers(1, 5), 2, experts)).astype(int)
    loads = loads * rng.choice([1, 1, 0.37])
    speeds = rng.choice([0.6, 1.0, 1.3] if rng.random() < 0.3 else [1.0], gpus).tolist()
    distinct, grouped, moving, pinned = (rng.random(4) < [0.7, 0.5, 0.7, 0.3]).tolist()
    distinct |= split in ("by_rank", "uneven")
    grouped &= seed % 7 in (3, 5) and split != "nearest"
    choose = itertools.combinations if distinct else itertools.combinations_with_replacement
    layers = itertools.product(choose(range(experts), slots), repeat=gpus)
    layers = [each for each in layers if len(set().union(*each)) == experts]
    if grouped:
        halves = (slice(gpus // 2), slice(gpus // 2, None))
        layers = [
            each
            for each in layers
            if all(len({2 * e // experts for gpu in each[at] for e in gpu}) == 1 for at in halves)
        ]
    old = np.array([layers[at] for at in rng.integers(len(layers), size=2)])
    if rng.random() < 0.4:
        old = rng.integers(-1, experts, old.shape)
    if pinned:
        layers = [each for each in layers if 0 not in set().union(*each[1:])]
    price = int(rng.integers(3)) * moving
    budget = int(rng.integers(8)) if moving and rng.random() < 0.4 else None
    per_gpu = int(rng.choice([0, 1, 1, 1, 2])) if moving and rng.random() < 0.7 else None
    fronts = [{}, {}]
    for front, steps, before in zip(fronts, loads.swapaxes(0, 1), old.tolist(), strict=True):
        for layer in layers:
            received = [len(set(a) - set(b)) for a, b in zip(layer, before, strict=True)]
            if per_gpu is None or max(received) <= per_gpu:
                moves = sum(received)
                cost = summed_peaks(layer, steps.tolist(), speeds, split) + price * moves
                front[moves] = min(cost, front.get(moves, math.inf))
    pairs = [(a, b) for a, b in itertools.product(*fronts) if budget is None or a + b <= budget]
    instance = make(
        {"gpus": gpus, "nodes": 2 if grouped else gpus, "speeds": speeds},
        {"loads": loads.tolist(), "held_back": 0 if seed % 4 else None},
        "step_load" if len(loads) > 1 or seed % 2 else "load",
        model={"groups": 2},
        split=split,
        pin={"expert_0": "gpu_0"} if pinned else {},
        migration={"placement": old.reshape(2, -1).tolist(), "price": price},
        limits={
            "slots_per_gpu": slots,
            "distinct_gpus": distinct,
            "groups_on_nodes": grouped,
            "moves": budget,
            "moves_per_gpu": per_gpu,
        },
    )
    hold_to(instance, min((fronts[0][a] + fronts[1][b] for a, b in pairs), default=math.inf))


@repeated("seed", range(300), quick=4, in_ci=12)
def test_the_exhaustive_search_overlooks_no_packing(make, seed):
    """The methods hand it optima, on which a search that finds nothing would pass as well."""
    rng = np.random.default_rng(seed)
    gpus, slots, experts = [(2, 4, 5), (3, 2, 4), (3, 3, 4), (4, 2, 3), (2, 3, 6)][seed % 5]
    loads, distinct = rng.lognormal(2, 1.2, experts).round().tolist(), seed % 2 == 0
    speeds = rng.choice([0.7, 1.0, 1.0], gpus).tolist()
    choose = itertools.combinations if distinct else itertools.combinations_with_replacement
    layers = itertools.product(choose(range(experts), slots), repeat=gpus)
    least = min(
        peak(each, loads, speeds, "even") for each in layers if len(set().union(*each)) == experts
    )
    limits = {"slots_per_gpu": slots, "distinct_gpus": distinct}
    view = make({"gpus": gpus, "speeds": speeds}, {"loads": [loads]}, limits=limits).view
    assert is_lower_bound(view, 0, least)
    assert not is_lower_bound(view, 0, least * (1 + 1e-9))


@repeated("seed", range(80), quick=[2], in_ci=8)
def test_traffic_objectives_agree_with_brute_force(make, seed):
    rng = np.random.default_rng(seed)
    goal = ["affinity", "max_link", "fan_out", "distance"][seed % 4]
    gpus, nodes, experts = [(2, 1, 6), (4, 2, 4), (2, 2, 5), (3, 1, 3), (4, 2, 3)][seed % 5]
    slots, node = -(-experts // gpus), [h * nodes // gpus for h in range(gpus)]
    trace = rng.random((20, 3, experts)).argsort(axis=2)[:, :, :2].tolist()
    far = [[(g != h) + 4 * (node[g] != node[h]) for h in range(gpus)] for g in range(gpus)]
    if rng.random() < 0.4:
        far = (rng.integers(0, 9, (gpus, gpus)) * 0.3 * (1 - np.eye(gpus))).tolist()
    speeds = rng.choice([0.8, 1.0] if rng.random() < 0.3 else [1.0], gpus).tolist()
    cap = float(rng.choice([1.1, 1.25, 1.6])) if goal != "distance" and rng.random() < 0.5 else None
    most = -(-3 * experts // gpus) if goal == "distance" else 3 * slots
    stops = rng.integers(gpus, size=4).tolist() if goal == "distance" else None
    homes = itertools.product(range(gpus), repeat=experts)
    homes = [home for home in homes if max(Counter(home).values()) <= slots]

    def own(layer, home):
        sets = [[home[e] for e in token[layer]] for token in trace]
        load = Counter(itertools.chain(*sets))
        if cap and any(load[h] / speeds[h] > cap * 40 / sum(speeds) + 1e-9 for h in load):
            return math.inf
        if stops:
            return sum(
                n * (far[stops[layer]][h] + far[h][stops[layer + 1]]) for h, n in load.items()
            )
        return (goal == "fan_out") * sum(len(set(s)) + 2 * len({node[h] for h in s}) for s in sets)

    def step(layer, here, there):
        links = Counter((here[token[layer][0]], there[token[layer + 1][0]]) for token in trace)
        costs = [n * far[g][h] for (g, h), n in links.items()]
        return {"affinity": sum(costs), "max_link": max(costs)}.get(goal, 0)

    a, b, c = (np.array([own(layer, home) for home in homes]) for layer in range(3))
    ab, bc = (np.array([[step(at, x, y) for y in homes] for x in homes]) for at in range(2))
    held = np.array([np.bincount(home, minlength=gpus) for home in homes])
    fits = (held[:, None, None] + held[:, None] + held).max(axis=3) <= most
    instance = make(
        {"gpus": gpus, "nodes": nodes, "distance": far, "speeds": speeds, "attention_gpus": stops},
        {"trace": trace},
        goal,
        model={"experts": experts},
        runtime_model="hierarchical",
        migration={"placement": rng.integers(experts, size=(3, gpus)).tolist()},
        limits={"peak_to_average": cap, "experts_per_gpu": most},
    )
    hold_to(instance, ((a[:, None] + ab + b)[:, :, None] + bc + c)[fits].min())
