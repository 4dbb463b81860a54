"""Initial routes on a multi-tier fabric, by hierarchical edge colouring or by random hashing.

A route chooses a plane or lane, a spine and a core switch. Colouring balances all three choices but
ignores failures; `rehash_broken` then moves subflows off the links that are down.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.evaluation.outcome import DEMAND_TOLERANCE
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import PerFlow, count_of
from planner.solvers.flow_splitting.common.edge_colouring.equitable import Multigraph, colour
from planner.solvers.flow_splitting.common.edge_colouring.euler_splits import halve

FIT_FACTOR = 1 + 1e-9
"""Factor by which rounding error may exceed a target time."""

_LEAF_TIER, _POD_TIER = 0, 2
"""Indices in `Routes.ends` of the sending side; the receiving side follows each."""


def merge_subflows(*pieces: Routed) -> Routed:
    """Concatenate subflows and sort them by flow, merging those of one flow on one route."""
    flow, route, size = map(np.concatenate, zip(*pieces, strict=True))
    key = flow * (route.max(initial=0) + 1) + route
    _, first, place = np.unique(key, return_index=True, return_inverse=True)
    return Routed(flow[first], route[first], sum_by(place, size, len(first)))


def serves_every_flow(routes: Routes, subflows: Routed) -> bool:
    """Return whether the subflows of each routed flow add up to its size, within tolerance."""
    served = sum_by(subflows.flow, subflows.size, len(routes.flows))[routes.routed]
    return np.allclose(served, routes.flows.size[routes.routed], rtol=DEMAND_TOLERANCE, atol=0.0)


def colour_routes(routes: Routes, pieces: IntArray) -> Routed:
    """Split each flow into pieces[flow] equal subflows, and balance them as if no link were down.

    Each choice is made one prime factor p at a time, by an equitable edge colouring with p colours.
    Its vertices are blocks of p similar subflows: of one host, then of the remainders at one leaf,
    then at one pod. As these nest, halving equal flows between pods balances every tier at once.
    """
    flow = np.repeat(routes.routed, pieces[routes.routed])
    size = routes.flows.size[flow] / pieces[flow]
    order = np.argsort(-size, kind="stable")
    flow, size, fabric = flow[order], size[order], routes.fabric
    pods = [] if fabric.core is None else [_POD_TIER]
    ports = [] if fabric.port is None else [len(routes.ends) - 2]
    group, chosen = np.zeros_like(flow), []
    # The tiers whose links depend on the choice of lane, of spine and of core.
    affected = [*ports, _LEAF_TIER, *pods], [_LEAF_TIER, *pods], pods
    for tiers, count in zip(affected, routes.shape, strict=False):
        choice = np.zeros_like(flow)
        for prime in _prime_factors(count):
            active = np.flatnonzero(np.maximum(*routes.ends[tiers[0] : tiers[0] + 2])[flow] >= 0)
            flow_key = [flow[active]] if len(flow) > len(routes.routed) else []
            keys = (
                [routes.ends[tier + side][flow[active]] + 1 for tier in tiers] for side in (0, 1)
            )
            left, right = (
                _blocks(group[active], flow_key + side_keys, prime) for side_keys in keys
            )
            edge_colour = np.zeros_like(flow)
            edge_colour[active] = _colour_edges(left, right, prime) if len(active) else 0
            choice, group = choice * prime + edge_colour, group * prime + edge_colour
        chosen.append(choice)
    lane, spine, core = chosen
    return Routed(flow, routes.number(lane, spine, core, lane), size)


def _prime_factors(number: int) -> list[int]:
    prime = next((divisor for divisor in range(2, number + 1) if number % divisor == 0), None)
    return [] if prime is None else [prime, *_prime_factors(number // prime)]


def _blocks(group: IntArray, keys: list[IntArray], size: int) -> IntArray:
    """Return block[subflow]: blocks of `size` with equal group and key.

    Subflows that do not fill a block under one key are grouped again under the next.
    """
    block, rest = np.empty_like(group), np.arange(len(group))
    for level, key in enumerate(keys):
        owner = group[rest] * (key.max(initial=0) + 1) + key[rest]
        goes_higher = keys[min(level + 1, len(keys) - 1)][rest] > 0
        order = np.argsort(2 * owner + goes_higher, kind="stable")
        rest, first = rest[order], np.flatnonzero(np.diff(owner[order], prepend=-1))
        count = np.diff(first, append=len(rest))
        rank = np.arange(len(rest)) - np.repeat(first, count)
        block[rest] = rest[np.arange(len(rest)) - rank % size]
        rest = rest[rank >= np.repeat(count - count % size, count)]
    return block


def _colour_edges(left: IntArray, right: IntArray, colours: int) -> IntArray:
    if colours == 2:
        return halve(left, right).astype(np.int64)
    key = left * len(right) + right
    _, first, count = np.unique(key, return_index=True, return_counts=True)
    colouring = colour(Multigraph(left[first], right[first], count), colours)
    edge_colour = np.empty_like(key)
    edge_colour[np.argsort(key, kind="stable")] = np.repeat(colouring.colour, colouring.count)
    return edge_colour


def random_routes(routes: Routes, rng: np.random.Generator, pieces: PerFlow = 1) -> Routed:
    """Return equal pieces of every flow on random working paths, as ECMP places them."""
    flow = np.repeat(routes.routed, count_of(pieces, routes.routed))
    subflows = Routed(flow, _draw_route(routes, flow, rng), (routes.flows.size / pieces)[flow])
    return rehash_broken(routes, subflows, rng)


def rehash_broken(routes: Routes, subflows: Routed, rng: np.random.Generator) -> Routed:
    """Give each subflow whose path is down a random working path."""
    route, broken = subflows.route.copy(), np.arange(len(subflows.flow))
    while len(broken := broken[routes.width(subflows.flow[broken], route[broken]) == 0]):
        route[broken] = _draw_route(routes, subflows.flow[broken], rng)
    return subflows._replace(route=route)


def _draw_route(routes: Routes, flow: IntArray, rng: np.random.Generator) -> IntArray:
    """Return a random route for each flow, whether or not it works."""
    up, spine, core, down = routes.choices(rng.integers(routes.count, size=len(flow)))
    if routes.fabric.core is not None:
        core[routes.ends[_POD_TIER][flow] < 0] = 0
    is_local = routes.ends[_LEAF_TIER][flow] < 0
    # A flow within one leaf uses a spine only to get around a port that is down.
    is_local &= routes.width(flow, routes.number(up, np.zeros_like(spine), core, up)) > 0
    return routes.number(up, np.where(is_local, 0, spine), core, np.where(is_local, up, down))
