"""Tiny instances with lanes and qubit budgets, and their optimum by a search of its own.

Only the candidate protocols are the planner's. Lanes, allocations and starts are enumerated here.
"""

import functools
import itertools
import math

import numpy as np
from scipy.stats import binom

import planner as pl
from planner.models.entanglement_scheduling.protocols.occupation import shape_of

SLOT = 0.01


def line(demands, *, limits=None, objective="throughput", swap_success=1.0, **topology):
    """Return three nodes in a line whose links take one slot; `demands` may be short tuples."""
    keys = ("from", "to", "rate")
    rows = [
        each if isinstance(each, dict) else dict(zip(keys, each, strict=True)) for each in demands
    ]
    data = {
        "problem": "entanglement_scheduling",
        "schema_version": 1,
        "name": "line",
        "topology": {"kind": "line", "size": 3, "storage_qubits": 0, **topology},
        "hardware": {
            "capabilities": [{"fidelity": 0.95, "rate": "100 Hz"}],
            "swap_success": swap_success,
        },
        "protocols": {"fidelity": "decohered", "most": 2},
        "workload": {"kind": "demands", "demands": [{"min_fidelity": 0.7} | row for row in rows]},
        "objective": objective,
        "limits": {"hyperperiod": 6, **(limits or {})},
    }
    return pl.load(data)._prepared()


def draw(seed, periods=None):
    """Return three or four demands; odd seeds have a budget, even ones fixed pools."""
    rng = np.random.default_rng(seed)
    demands = []
    for _ in range(rng.integers(3, 5)):
        source, target = rng.choice(3, 2, replace=False)
        rate = rng.choice([4, 8, 15, 30, 60] if abs(source - target) == 1 else [2, 4, 8, 12])
        row = {"from": str(source), "to": str(target), "rate": f"{rate} Hz"}
        row |= {"weight": int(rng.integers(1, 6)), "mandatory": bool(rng.random() < 0.15)}
        demands.append(row | ({"window": "2 s", "confidence": 0.9} if rng.random() < 0.3 else {}))
    qubits = {"communication_qubits": int(rng.integers(2, 5))}
    if seed % 2:
        qubits = {"qubit_budget": int(rng.integers(4, 11))}
    return line(
        demands,
        limits={} if periods is None else {"periods": periods[: len(demands)]},
        objective=str(rng.choice(["throughput", "demands", "weight"])),
        swap_success=float(rng.choice([0.6, 1.0])),
        storage_qubits=int(rng.choice([0, 0, 2])),
        **qubits,
    )


def lanes(demand, period, success):
    """Return the fewest lanes that deliver a demand's rate, with its confidence if it has one."""
    for count in itertools.count(1):
        is_enough = count * success / (period * SLOT) >= demand.rate
        if is_enough and demand.confidence is not None:
            attempts = count * (round(demand.window / SLOT) // period - 1)
            pairs = math.ceil(demand.rate * demand.window)
            is_enough = binom.sf(pairs - 1, attempts, success) >= demand.confidence
        if is_enough:
            return count
    raise AssertionError


def allocations(topology):
    """Return the communication qubits that the three nodes may have."""
    if topology.qubit_budget is None:
        return [(topology.communication_qubits,) * 3]
    counts = range(topology.communication_qubits, topology.qubit_budget)
    every = itertools.product(counts, repeat=3)
    return [each for each in every if sum(each) == topology.qubit_budget]


def _uses(instance, place):
    """Yield the qubits held per pool and slot, for every protocol and all starts of a demand."""
    view, demand = instance.view, instance.workload.demands[place]
    period, slots = instance.limits.periods[place], view.hyperperiod
    for offer in view.candidates[place]:
        shape = shape_of(view.network, offer.protocol, int(demand.source), int(demand.target))
        count = lanes(demand, period, offer.quality.success)
        for offsets in itertools.product(range(period - shape.length + 1), repeat=slots // period):
            held = np.zeros((6, slots), np.int8)
            for repetition, offset in enumerate(offsets):
                start = repetition * period + offset
                for pool, begin, end in zip(shape.pool, shape.begin, shape.end, strict=True):
                    held[pool, start + begin : start + end] += count
            yield held


@functools.cache
def admissible(instance, allocation=None):
    """Return every set of demands, mandatory or not, that one or any allocation can schedule."""
    if allocation is None:
        return set().union(*(admissible(instance, each) for each in allocations(instance.topology)))
    capacity = np.full((6, 1), instance.topology.storage_qubits)
    capacity[::2, 0] = allocation
    states = {(): np.zeros((1, 6, instance.view.hyperperiod), np.int8)}
    for place in range(len(instance.workload.demands)):
        uses = np.array(list(_uses(instance, place)), np.int8).reshape(-1, *states[()].shape[1:])
        for members, held in list(states.items()):
            both = (held[:, None] + uses).reshape(-1, *held.shape[1:])
            if (fits := (both <= capacity).all(axis=(1, 2))).any():
                states[(*members, place)] = np.unique(both[fits], axis=0)
    return set(states)


def optimum(instance, allocation=None):
    """Return the best objective, or `None` if the mandatory demands have no schedule."""
    demands = instance.workload.demands
    mandatory = {place for place, each in enumerate(demands) if each.mandatory}
    worth = [
        {"throughput": each.rate, "demands": 1, "weight": each.weight}[instance.objective]
        for each in demands
    ]
    feasible = (each for each in admissible(instance, allocation) if mandatory <= set(each))
    return max((sum(worth[place] for place in each) for each in feasible), default=None)
