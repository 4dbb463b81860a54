"""Sampling of random demands, at rates that a protocol between their end nodes can meet."""

import numpy as np

from planner.models.entanglement_scheduling.compiled.demands import random_rates
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.input.workload import Demand, Random
from planner.models.entanglement_scheduling.protocols.candidates import (
    published_length,
    swapped_length,
)

MAX_DRAWS = 100_000


class UnreachableLoad(ValueError):
    """Too few node pairs can be served for random demands to reach the requested load."""


def draw_demands(network: Network, workload: Random) -> tuple[Demand, ...]:
    """Return demands between end nodes whose rates add up to the load, or just above.

    As in the load experiments of arXiv 2111.13124.

    Raises `UnreachableLoad` where hardly any pair can be served.
    """
    rng = np.random.default_rng(workload.seed)
    ends = [node for node, is_end in enumerate(network.is_end) if is_end]
    rates = random_rates(network.physics.slot)
    remaining_load, demands, unservable = workload.load, list[Demand](), set[tuple[int, int]]()
    length_of = swapped_length if workload.served_by == "swaps" else published_length
    for _ in range(MAX_DRAWS):
        if len(unservable) == len(ends) * (len(ends) - 1):
            break
        source, target = (ends[end] for end in rng.choice(len(ends), 2, replace=False))
        length = length_of(network, source, target, workload.min_fidelity)
        allowed = [rate for i, rate in enumerate(rates) if length is not None and length < 2**i]
        if not allowed:
            unservable.add((source, target))
        else:
            within = [rate for rate in allowed if rate <= remaining_load] or allowed[-1:]
            rate = within[int(rng.integers(len(within)))]
            demands.append(_demand(network, source, target, workload.min_fidelity, rate))
            remaining_load -= rate
        if remaining_load <= 0:
            return tuple(demands)
    found_rate = workload.load - remaining_load
    raise UnreachableLoad(f"only {found_rate:g} of {workload.load:g} pairs per second were found")


def _demand(network: Network, source: int, target: int, fidelity: float, rate: float) -> Demand:
    return Demand.model_construct(
        source=network.names[source],
        target=network.names[target],
        min_fidelity=fidelity,
        rate=rate,
    )
