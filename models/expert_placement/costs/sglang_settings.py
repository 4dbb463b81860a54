"""The choice of SGLang's attention layout, batch limits and static share for a placement.

`server_of` is the one check behind the answer, the metrics and the exported script. It takes the
first candidate that holds the load, and otherwise the one that holds the most.
"""

import bisect
from collections.abc import Iterator
from dataclasses import replace

from planner.models.expert_placement.costs.memory import default_tensor_parallel, gpu_weights
from planner.models.expert_placement.costs.sglang_batches import halved, planned_batches
from planner.models.expert_placement.costs.sglang_memory import SHARE_STEPS, Server, largest_server
from planner.models.expert_placement.costs.sglang_obstacles import size_obstacle, sizes_sglang
from planner.models.expert_placement.view import View

USUAL_SHARE = 0.8
"""The static share, unless the weights or the requests need more, or the batches leave less."""
WANTED_TOKENS = 40_960
"""What smaller batches make room for in each cache, if no load is stated. It is a tuning value:
one request of Qwen3's maximum length."""


def server_of(view: View, expert_memory: object = None) -> Server:
    """Return the first server that fits, or else the one that holds most of the load.

    `expert_memory` is a plan's bytes of routed experts on the fullest GPU; by default all slots.
    """
    too_small = []
    for server in candidates(view, expert_memory):
        if server.fits and server.cache_bytes >= _wanted_bytes(server):
            return _with_lower_share(server)
        too_small.append(server)
    return max(too_small, key=_held_load)


def candidates(view: View, expert_memory: object = None) -> Iterator[Server]:
    """Yield the servers in order of preference, each at its highest share."""
    # Data-parallel attention takes more weights, but stores no token twice.
    degrees = [default_tensor_parallel(view)]
    if sizes_sglang(view) and degrees != [1]:
        degrees.append(1)

    planned = []
    for degree in degrees:
        weights = gpu_weights(view, degree, expert_memory)
        for batches in planned_batches(view, max(view.gpus // degree, 1)):
            planned.append(largest_server(view, degree, weights, batches))
    yield from planned

    # Smaller batches leave more memory, but cost throughput, so they are the last resort.
    for server in planned:
        smaller = halved(view, server.batches)
        while smaller:
            yield largest_server(view, server.tensor_parallel, server.weights, smaller)
            smaller = halved(view, smaller)


def has_headroom(view: View) -> bool:
    """Return whether the server fits with its weights in `USUAL_SHARE`, as advice requires."""
    if sizes_sglang(view) and size_obstacle(view):
        return False

    server = server_of(view)
    is_known = view.fields.topology.gpu_memory and view.expert_bytes
    return not is_known or (server.fits and server.weights <= USUAL_SHARE * server.memory)


def _held_load(server: Server) -> tuple[float, ...]:
    """Return the key by which servers that are too small are ranked."""
    if not server.starts:
        return 0, -server.missing_bytes
    if _has_no_load(server):
        return 1, server.held_share, server.tokens_per_cache or 0

    # A prefill is limited by its pass too, which only `held_share` counts.
    workload = server.view.fields.workload
    decodes_requests = workload.running_requests and workload.phase != "prefill"
    requests = server.capacity if decodes_requests else None
    return 1, requests or 0, server.held_share, server.held_context


def _has_no_load(server: Server) -> bool:
    """Return whether the cache's capacity is known, but neither requests nor a prefill fill it."""
    workload = server.view.fields.workload
    has_pass = workload.phase == "prefill" and workload.tokens_per_pass
    return server.token_bytes is not None and not (workload.running_requests or has_pass)


def _wanted_bytes(server: Server) -> float:
    """Return the size that a cache should have, whatever the load needs."""
    if not _has_no_load(server):
        return server.min_cache_bytes
    return max(WANTED_TOKENS * (server.token_bytes or 0), server.min_cache_bytes)


def _with_lower_share(largest: Server) -> Server:
    """Lower the share to the usual one, or as far towards it as the load allows."""

    def server_at(step: int) -> Server:
        return replace(largest, share=min(step / SHARE_STEPS, largest.share))

    steps = range(round(SHARE_STEPS * _lowest_share(largest)), SHARE_STEPS)
    first_fit = bisect.bisect_left(steps, True, key=lambda step: server_at(step).fits)
    return server_at(steps.start + first_fit)


def _lowest_share(largest: Server) -> float:
    """Return the share below which a server does not go, however small its load is."""
    wanted = largest.share_for(_wanted_bytes(largest))

    # With more than that, the cache would shrink on a GPU that affords larger batches.
    if _has_no_load(largest) and largest.batches.is_halved:
        return wanted
    if largest.view.fields.workload.running_requests and largest.cache_requests is not None:
        return max(wanted, USUAL_SHARE)

    # The reserve omits images and long contexts. So beyond the usual share, a cache of unknown need
    # gets only half of the spare memory.
    half_spare = (largest.share_for(largest.min_cache_bytes) + largest.share) / 2
    return max(wanted, USUAL_SHARE, half_spare)
