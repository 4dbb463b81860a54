"""Initial routes on a multi-tier fabric, by hierarchical edge colouring or at random.

A route chooses a lane, a spine and a core switch. `colour_routes` balances all three choices but
ignores failures; `rehash_broken` then moves subflows off the links that are down.

The lower end of a link is a host, a leaf or a pod. `routes.ends[tier][flow]` is that end for a
flow, or -1 if the flow can skip the tier.
"""

import numpy as np

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.evaluation.outcome import DEMAND_TOLERANCE
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.flow_splitting.common.edge_colouring.equitable import Multigraph, colour
from planner.solvers.flow_splitting.common.edge_colouring.euler_splits import halve

TIME_SLACK = 1 + 1e-9
"""Factor by which rounding error may exceed a target time."""

_LEAF_TIER = 0
_POD_TIER = 2
"""Indices in `Routes.ends` of the upward tiers. The matching downward tier has the next index."""


def merge_subflows(*tables: Routed) -> Routed:
    """Concatenate subflows and sort them by flow, merging those of one flow on one route."""
    flow, route, size = map(np.concatenate, zip(*tables, strict=True))
    flow_and_route = flow * (route.max(initial=0) + 1) + route
    _, first, merged = np.unique(flow_and_route, return_index=True, return_inverse=True)
    return Routed(flow[first], route[first], sum_by(merged, size, len(first)))


def serves_every_flow(routes: Routes, subflows: Routed) -> bool:
    """Return whether the subflows of each routed flow add up to its size, within tolerance."""
    served = sum_by(subflows.flow, subflows.size, len(routes.flows))[routes.flows_to_route]
    return np.allclose(
        served, routes.flows.size[routes.flows_to_route], rtol=DEMAND_TOLERANCE, atol=0.0
    )


def colour_routes(routes: Routes, pieces: IntArray) -> Routed:
    """Split each flow into pieces[flow] equal subflows, and balance them as if no link were down.

    The subflows choose a lane, then a spine, then its core link. A choice among n options is made
    one prime factor of n at a time: for 6 spines, first among 2 halves, then among 3 spines of the
    half. Each of these decisions is one edge colouring (see `_colour_subflows`).

    Each class of flows with barred links is balanced by itself, over the choices left to it.
    """
    bars = routes.flows.bars
    if bars is None:
        return _colour_within(routes, pieces, np.zeros(len(routes.rate), dtype=bool))

    classes = [
        _colour_within(routes, np.where(bars.of_flow == own, pieces, 0), bars.links[own])
        for own in np.unique(bars.of_flow)
    ]
    return Routed(*map(np.concatenate, zip(*classes, strict=True)))


def _colour_within(routes: Routes, pieces: IntArray, is_barred: BoolArray) -> Routed:
    """Colour the subflows with the spines and core links that is_barred[link] leaves."""
    # Colouring balances numbers of subflows, not bytes: it spreads small blocks of consecutive
    # subflows over the options. Sorting by size makes the subflows of a block similar in size.
    flow = np.repeat(routes.flows_to_route, pieces[routes.flows_to_route])
    size = routes.flows.size[flow] / pieces[flow]
    largest_first = np.argsort(-size, kind="stable")
    flow = flow[largest_first]
    size = size[largest_first]

    lane_tiers, spine_tiers, core_tiers = _tiers_by_choice(routes)
    open_spines, open_core_links = _open_choices(routes, is_barred)
    lanes = routes.fabric.lanes
    spines = len(open_spines)
    core_links = len(open_core_links)

    # Subflows are in the same group while all their decisions agree, and each decision is balanced
    # within every group. Each decision appends a digit: half 1 and then spine 2 of 3 is spine 5.
    group = np.zeros_like(flow)
    choices: list[IntArray] = []
    for tiers, options in (lane_tiers, lanes), (spine_tiers, spines), (core_tiers, core_links):
        if tiers is core_tiers and routes.flows.bars is not None and routes.fabric.port is None:
            # All lanes to a spine share its core links. With bars, no mod-k start makes up for it.
            group = choices[-1]

        choice = np.zeros_like(flow)
        for prime in _prime_factors(options):
            decision = _colour_subflows(routes, flow, group, tiers, prime)
            choice = choice * prime + decision
            group = group * prime + decision
        choices.append(choice)

    # A flow keeps the choice 0 for a switch that it skips.
    lane, spine, core_link = choices
    if is_barred.any():
        spine = np.where(routes.ends[_LEAF_TIER][flow] < 0, 0, open_spines[spine])
    if is_barred.any() and routes.fabric.core is not None:
        core_link = np.where(routes.ends[_POD_TIER][flow] < 0, 0, open_core_links[core_link])

    # `number` encodes the four choices as a route. A subflow goes down in the lane that it went up.
    core = routes.core_of_link(core_link)
    return Routed(flow, routes.number(lane, spine, core, lane), size)


def _open_choices(routes: Routes, is_barred: BoolArray) -> tuple[IntArray, IntArray]:
    """Return the spines that no leaf has barred, and the core links that most of them may use.

    If that would leave none, all are returned, and `rehash_broken` has to find the routes.
    """
    fabric = routes.fabric
    _, *by_tier = np.split(is_barred, routes.tier_start[:-1])
    at_leaves = (by_tier[_LEAF_TIER] | by_tier[_LEAF_TIER + 1]).reshape(fabric.up.shape)
    is_closed = at_leaves.all(axis=2).any(axis=0)
    spines = np.flatnonzero(~is_closed | is_closed.all())
    if fabric.core is None:
        return spines, np.zeros(1, dtype=np.int64)

    at_pods = (by_tier[_POD_TIER] | by_tier[_POD_TIER + 1]).reshape(fabric.core.shape)
    is_closed = at_pods.any(axis=(0, 3))[spines].mean(axis=0) > 0.5
    return spines, np.flatnonzero(~is_closed | is_closed.all())


def _tiers_by_choice(routes: Routes) -> tuple[list[int], list[int], list[int]]:
    """Return the upward tiers whose links depend on the lane, on the spine and on the core switch.

    Each list runs from the hosts to the core.
    """
    core_tiers = [] if routes.fabric.core is None else [_POD_TIER]
    spine_tiers = [_LEAF_TIER, *core_tiers]
    if routes.fabric.port is None:
        return spine_tiers, spine_tiers, core_tiers

    # The lane also decides the NIC's port. The ports, up and down, are the last two tiers.
    port_tier = len(routes.ends) - 2
    return [port_tier, *spine_tiers], spine_tiers, core_tiers


def _colour_subflows(
    routes: Routes, flow: IntArray, group: IntArray, tiers: list[int], colours: int
) -> IntArray:
    """Return a colour for each subflow, such that the links of `tiers` carry all colours evenly.

    A colour is one option of the decision, and `flow` and `group` have an entry for each subflow.

    1. Within each group, form sender blocks of `colours` subflows: first from the subflows of one
       flow, then from those left over at one sending host, at one leaf, and at one pod.
    2. Form receiver blocks in the same way, from the receiving hosts, leaves and pods.
    3. Take each subflow as an edge from its sender block to its receiver block. No vertex of this
       bipartite graph has more than `colours` edges, so they can all get different colours.

    A full block then has each colour once. The subflows of a host, leaf or pod are full blocks plus
    fewer than `colours` leftovers, so all these tiers are balanced at once.
    """
    # Only the subflows that use the lowest tier, up or down, are coloured. The rest keep colour 0.
    lowest = tiers[0]
    uses_tier = np.maximum(routes.ends[lowest], routes.ends[lowest + 1]) >= 0
    active = np.flatnonzero(uses_tier[flow])
    active_flow = flow[active]

    # The keys for steps 1 and 2. The flow is a key only if some flow has several subflows.
    # Adding 1 to the ends gives the key 0 where a tier is skipped.
    has_split_flows = len(flow) > len(routes.flows_to_route)
    flow_keys = [active_flow] if has_split_flows else []
    sender_keys = [routes.ends[tier][active_flow] + 1 for tier in tiers]
    receiver_keys = [routes.ends[tier + 1][active_flow] + 1 for tier in tiers]
    sender_block = _blocks(group[active], flow_keys + sender_keys, colours)
    receiver_block = _blocks(group[active], flow_keys + receiver_keys, colours)

    subflow_colour = np.zeros_like(flow)
    if len(active):
        subflow_colour[active] = _colour_edges(sender_block, receiver_block, colours)
    return subflow_colour


def _prime_factors(number: int) -> list[int]:
    """Return the prime factors in ascending order, with repetitions."""
    for divisor in range(2, number + 1):
        if number % divisor == 0:
            return [divisor, *_prime_factors(number // divisor)]
    return []


def _blocks(group: IntArray, keys: list[IntArray], size: int) -> IntArray:
    """Return block[subflow], where a block has up to `size` subflows with equal group and key.

    Each of the `keys` has a value for every subflow. In the key of a tier, 0 means that the subflow
    skips that tier. Subflows that fill no block under one key are grouped again under the next, and
    those left after the last key stay in incomplete blocks. A block is numbered by its first
    subflow.

    Say `size` is 2, the keys are host and then leaf, and two hosts of a leaf send 3 subflows each.
    Each host fills one block, and the two subflows that are left over form a block of the leaf.
    """
    block = np.empty_like(group)
    leftover = np.arange(len(group))
    for level, key in enumerate(keys):
        # Sort into buckets of equal group and key. Subflows that also use the next tier come last
        # in their bucket, so that they are the ones that are left over.
        bucket = group[leftover] * (key.max(initial=0) + 1) + key[leftover]
        sort_key = 2 * bucket
        if level + 1 < len(keys):
            uses_next_tier = keys[level + 1][leftover] > 0
            sort_key = sort_key + uses_next_tier
        order = np.argsort(sort_key, kind="stable")
        leftover = leftover[order]

        # Cut each bucket into consecutive blocks of `size`.
        rank_in_bucket, bucket_size = _rank_and_bucket_size(bucket[order])
        first_of_block = np.arange(len(leftover)) - rank_in_bucket % size
        block[leftover] = leftover[first_of_block]

        # The last block of a bucket may be incomplete. Its subflows go on to the next key.
        in_full_blocks = bucket_size - bucket_size % size
        leftover = leftover[rank_in_bucket >= in_full_blocks]
    return block


def _rank_and_bucket_size(bucket: IntArray) -> tuple[IntArray, IntArray]:
    """Return each item's rank in its bucket, and that bucket's size, given the sorted buckets.

    The buckets 4, 4, 4, 7 give the ranks 0, 1, 2, 0 and the sizes 3, 3, 3, 1.
    """
    start = np.flatnonzero(np.diff(bucket, prepend=-1))
    size = np.diff(start, append=len(bucket))
    rank = np.arange(len(bucket)) - np.repeat(start, size)
    return rank, np.repeat(size, size)


def _colour_edges(left: IntArray, right: IntArray, colours: int) -> IntArray:
    """Return colour[edge] of an equitable colouring, given the two ends of each edge."""
    if colours == 2:
        return halve(left, right).astype(np.int64)

    # `colour` takes parallel edges as one entry with a count.
    ends = left * len(right) + right
    _, first, count = np.unique(ends, return_index=True, return_counts=True)
    colouring = colour(Multigraph(left[first], right[first], count), colours)

    # The result counts the edges of each colour, entry by entry. Hand these colours to the edges.
    edge_colour = np.empty_like(ends)
    edge_colour[np.argsort(ends, kind="stable")] = np.repeat(colouring.colour, colouring.count)
    return edge_colour


def random_routes(routes: Routes, rng: np.random.Generator) -> Routed:
    """Give each flow a random working path."""
    flow = routes.flows_to_route
    unsplit = Routed(flow, _draw_route(routes, flow, rng), routes.flows.size[flow])
    return rehash_broken(routes, unsplit, rng)


def rehash_broken(routes: Routes, subflows: Routed, rng: np.random.Generator) -> Routed:
    """Give each subflow whose path is down a random working path, by rejection sampling."""
    route = subflows.route.copy()
    unchecked = np.arange(len(subflows.flow))
    while True:
        # The width of a path is the rate of its slowest link.
        is_down = routes.width(subflows.flow[unchecked], route[unchecked]) == 0
        if not is_down.any():
            return subflows._replace(route=route)

        unchecked = unchecked[is_down]
        route[unchecked] = _draw_route(routes, subflows.flow[unchecked], rng)


def _draw_route(routes: Routes, flow: IntArray, rng: np.random.Generator) -> IntArray:
    """Return a random route for each flow, whether or not it works."""
    return without_detours(routes, flow, rng.integers(routes.count, size=len(flow)))


def without_detours(routes: Routes, flow: IntArray, route: IntArray) -> IntArray:
    """Return each route without the spine or the core switch, where its flow can skip that."""
    up_lane, spine, core, down_lane = routes.choices(route)

    # A route has the number 0 for each switch that it skips.
    if routes.fabric.core is not None:
        stays_in_pod = routes.ends[_POD_TIER][flow] < 0
        core[stays_in_pod] = 0

    # A flow within one leaf skips the spine and keeps its lane, if that direct path works.
    # Otherwise it keeps the drawn route, which may change planes at a spine.
    stays_in_leaf = routes.ends[_LEAF_TIER][flow] < 0
    direct_route = routes.number(up_lane, np.zeros_like(spine), core, up_lane)
    direct_path_works = routes.width(flow, direct_route) > 0
    is_direct = stays_in_leaf & direct_path_works
    return routes.number(
        up_lane, np.where(is_direct, 0, spine), core, np.where(is_direct, up_lane, down_lane)
    )
