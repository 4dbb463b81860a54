"""Whether SGLang starts with a placement's weights, and how many requests its KV cache holds.

`server_of` is the one check behind the answer, the metrics and the exported flags. SGLang gives the
*static share* of a GPU (`--mem-fraction-static`) to the weights and the KV cache, and reserves the
rest for its batches. Each data-parallel rank of attention has its own cache.
"""

import bisect
import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import chain

from planner.models.expert_placement.costs import kv_cache
from planner.models.expert_placement.costs.memory import (
    catalog_model,
    default_tensor_parallel,
    gpu_weights,
)
from planner.models.expert_placement.costs.sglang_batches import (
    MIB,
    Batches,
    batch_memory,
    halved,
    planned_batches,
)
from planner.models.expert_placement.costs.sglang_obstacles import (
    size_obstacle,
    sizes_sglang,
    start_obstacle,
)
from planner.models.expert_placement.view import View

GIB = 2**30

USUAL_SHARE = 0.8
"""The static share, unless the weights or the requests need more, or the batches leave less."""
CACHE_MARGIN = 0.05
"""The part of the capacity that a load may not use, as the estimate can be that much too high."""
ADMISSION_TOKENS = 512
"""What a server that only decodes keeps free for each request (`--num-reserved-decode-tokens`)."""
WANTED_TOKENS = 40_960
"""What smaller batches make room for in each cache, if no load is stated or it cannot be held. It
is a tuning value: one request of Qwen3's maximum length."""

_ASSUMED_MEMORY = 80e9
_DRIVER_SHARE = 0.005
_MIN_DRIVER_BYTES = 469 * MIB
"""The driver hides that share of a GPU from CUDA, or at least what it hides of an H100."""
_CONTEXT = 2.8 * GIB
"""What CUDA and NCCL take before the weights load; fitted to four start-up logs."""
_MAX_CONTEXT_SHARE = 0.04
"""An assumption for GPUs below 80 GB, of which there is no log."""
_WORKSPACE = 8 * GIB
"""For CUDA graphs, NCCL and the kernels' workspaces."""
_MAX_WORKSPACE_SHARE = 0.125
_MIN_CACHE_SHARE = 0.015
"""For the smallest useful KV cache."""
_SHARE_STEPS = 10_000
"""Shares have four decimals, so that their rounding seldom changes the requests in a cache."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """The settings of a server that decide its memory, and what it then holds."""

    view: View
    memory: float
    """Bytes of a GPU. Without `topology.gpu_memory`, those of the smallest that suffices."""
    tensor_parallel: int
    """The GPUs that share one copy of attention."""
    weights: float
    """A GPU's bytes of the weights whose sizes are known."""
    token_bytes: float | None
    """A GPU's bytes for each token of its cache; `None` if the model or the GPU is unknown, or if
    SGLang cannot run the server."""
    batches: Batches
    share: float

    @property
    def cache_bytes(self) -> float:
        """What the static share leaves of a GPU to the cache; negative if the weights exceed it."""
        return self.share * _free_memory(self.memory) - self.weights

    @property
    def missing_bytes(self) -> float:
        """What a GPU lacks for the smallest useful cache."""
        return max(_min_bytes(self) - self.cache_bytes, 0)

    @property
    def starts(self) -> bool:
        """Whether the weights leave memory for the batches and a cache."""
        return not self.missing_bytes

    @property
    def tokens_per_cache(self) -> int | None:
        """The capacity of one attention rank, as SGLang logs it."""
        if not self.token_bytes:
            return None
        return int(self.cache_bytes / self.token_bytes) if self.starts else 0

    @property
    def cache_tokens(self) -> int | None:
        """The capacity of all caches."""
        tokens = self.tokens_per_cache
        return None if tokens is None else self.batches.attention_ranks * tokens

    @property
    def cache_requests(self) -> int | None:
        """The requests that the scheduler admits to all caches."""
        workload = self.view.fields.workload
        model = catalog_model(self.view)
        if workload.context is None or model is None or self.tokens_per_cache is None:
            return None

        # A request cannot span two caches.
        reserved_tokens = ADMISSION_TOKENS if workload.phase == "decode" else 0
        request_tokens = kv_cache.request_tokens(model, workload.context + reserved_tokens)
        return self.batches.attention_ranks * (self.tokens_per_cache // request_tokens)

    @property
    def batch_requests(self) -> int:
        """The requests of the largest decoding batch, over all GPUs."""
        return self.batches.decode_tokens * self.view.gpus

    @property
    def held_share(self) -> float:
        """The part of the stated load that the server holds, as far as its capacity is known."""
        workload = self.view.fields.workload
        requests = workload.running_requests
        shares = [1.0 if self.starts else 0.0]

        if requests and self.cache_requests is not None:
            shares.append(self.cache_requests / with_margin(requests))
        if requests and workload.phase != "prefill":
            shares.append(self.batch_requests / requests)

        if workload.phase == "prefill" and workload.tokens_per_pass:
            shares.append(self.batches.prefill_tokens / workload.tokens_per_pass)
            if self.cache_tokens is not None:
                shares.append(self.cache_tokens / with_margin(workload.tokens_per_pass))
        return min(shares)

    @property
    def fits(self) -> bool:
        """Whether the server starts, and holds the stated load."""
        return self.held_share == 1


def with_margin(load: int) -> int:
    """Return the capacity that a number of requests or tokens needs."""
    return math.ceil(round(load / (1 - CACHE_MARGIN), 6))


def server_of(view: View, expert_memory: object = None) -> Server:
    """Return the first server that fits, or else the one that holds most of the load.

    `expert_memory` is a plan's bytes of routed experts on the fullest GPU; by default all slots.
    """
    degrees = [default_tensor_parallel(view)]

    # Data-parallel attention takes more weights, but stores no token twice.
    if sizes_sglang(view) and degrees != [1]:
        degrees.append(1)

    planned = []
    for degree in degrees:
        weights = gpu_weights(view, degree, expert_memory)
        for batches in planned_batches(view, max(view.gpus // degree, 1)):
            planned.append(_largest_server(view, degree, weights, batches))

    if _has_no_load(planned[0]):
        sufficient = (each for each in planned if each.cache_bytes >= _wanted_bytes(each))
    else:
        # Smaller batches leave more memory, but cost throughput, so they are the last resort.
        candidates = chain(planned, *map(_with_halved_batches, planned))
        sufficient = (each for each in candidates if each.fits)
    if server := next(sufficient, None):
        return _with_share(server)

    tight = map(_with_small_cache, planned)
    return max(tight, key=lambda each: (each.starts, each.held_share, -each.missing_bytes))


def has_headroom(view: View) -> bool:
    """Return whether the server fits with its weights in `USUAL_SHARE`, as advice requires."""
    if sizes_sglang(view) and size_obstacle(view):
        return False

    server = server_of(view)
    is_known = view.fields.topology.gpu_memory and view.expert_bytes
    return not is_known or (server.fits and server.weights <= USUAL_SHARE * server.memory)


def _largest_server(view: View, tensor_parallel: int, weights: float, batches: Batches) -> Server:
    """Return the server with these batches and the highest share that they leave."""
    memory = view.fields.topology.gpu_memory
    model = catalog_model(view)
    token_bytes = None
    if memory and model and not start_obstacle(view):
        value_bytes = view.model.bytes_per_cached_value
        token_bytes = kv_cache.token_bytes(model, value_bytes, tensor_parallel)

    if not memory:
        # A static share that suits this GPU also suits every larger one.
        needed = weights + _WORKSPACE + batch_memory(view, batches)
        memory = max(_ASSUMED_MEMORY, needed / (1 - 2 * _MAX_CONTEXT_SHARE))

    return Server(
        view=view,
        memory=memory,
        tensor_parallel=tensor_parallel,
        weights=weights,
        token_bytes=token_bytes,
        batches=batches,
        share=_max_share(view, batches, memory),
    )


def _has_no_load(server: Server) -> bool:
    """Return whether the cache's capacity is known, but no load says how much it must hold."""
    workload = server.view.fields.workload
    has_pass = workload.phase == "prefill" and workload.tokens_per_pass
    return server.token_bytes is not None and not (workload.running_requests or has_pass)


def _with_share(largest: Server) -> Server:
    """Lower the share to the usual one, or as far towards it as the load allows."""
    min_share = _share_for(largest, _min_bytes(largest))
    lowest = max(min_share, USUAL_SHARE)
    if not largest.view.fields.workload.running_requests or largest.cache_requests is None:
        # The reserve omits images and long contexts. So beyond the usual share, a cache of unknown
        # need gets only half of the spare memory.
        lowest = max(lowest, (min_share + largest.share) / 2)
    if _has_no_load(largest):
        lowest = max(lowest, _share_for(largest, _wanted_bytes(largest)))

    def server_at(step: int) -> Server:
        return replace(largest, share=min(step / _SHARE_STEPS, largest.share))

    steps = range(round(_SHARE_STEPS * lowest), _SHARE_STEPS)
    first_fit = bisect.bisect_left(steps, True, key=lambda step: server_at(step).fits)
    return server_at(steps.start + first_fit)


def _with_halved_batches(server: Server) -> Iterator[Server]:
    """Yield the server with ever smaller batches, each at the highest share that they leave."""
    while batches := halved(server.view, server.batches):
        share = _max_share(server.view, batches, server.memory)
        server = replace(server, batches=batches, share=share)
        yield server


def _with_small_cache(planned: Server) -> Server:
    """Halve the batches until the cache has `WANTED_TOKENS`, or else until the server starts.

    The cache gets no more than that, or it would shrink on a GPU that affords larger batches.
    """
    smaller = list(_with_halved_batches(planned))
    for cache_bytes in (_wanted_bytes(planned), _min_bytes(planned)):
        if planned.cache_bytes >= cache_bytes:
            return planned

        for server in smaller:
            if server.cache_bytes >= cache_bytes:
                return replace(server, share=min(_share_for(server, cache_bytes), server.share))

    return smaller[-1] if smaller else planned


def _free_memory(memory: float) -> float:
    """Return the bytes that are free before the weights load, to which the share applies."""
    driver = max(_DRIVER_SHARE * memory, _MIN_DRIVER_BYTES)
    context = min(_CONTEXT, _MAX_CONTEXT_SHARE * memory)
    return memory - driver - context


def _min_bytes(server: Server) -> float:
    return _MIN_CACHE_SHARE * server.memory


def _wanted_bytes(server: Server) -> float:
    return max(WANTED_TOKENS * (server.token_bytes or 0), _min_bytes(server))


def _share_for(server: Server, cache_bytes: float) -> float:
    """Return the lowest share that leaves these bytes to the cache."""
    share = (server.weights + cache_bytes) / _free_memory(server.memory)
    return math.ceil(_SHARE_STEPS * share) / _SHARE_STEPS


def _max_share(view: View, batches: Batches, memory: float) -> float:
    """Return the share that leaves the reserve, rounded down to a percent."""
    reserve = min(_WORKSPACE, _MAX_WORKSPACE_SHARE * memory) + batch_memory(view, batches)
    return math.floor(100 * (1 - reserve / memory)) / 100
