"""The memory of an SGLang server with given settings, and the requests that its KV cache holds.

SGLang gives the *static share* of a GPU (`--mem-fraction-static`) to the weights and the KV cache,
and reserves the rest for its batches. Each data-parallel rank of attention has its own cache.
`sglang_settings.py` chooses the settings.
"""

import math
from dataclasses import dataclass, replace

from planner.models.expert_placement.costs import kv_cache
from planner.models.expert_placement.costs.memory import catalog_model
from planner.models.expert_placement.costs.sglang_batches import MIB, Batches, batch_memory
from planner.models.expert_placement.costs.sglang_obstacles import start_obstacle
from planner.models.expert_placement.view import View

GIB = 2**30

CACHE_MARGIN = 0.05
"""The part of the capacity that a load may not use, as the estimate can be that much too high."""
ADMISSION_TOKENS = 512
"""What a server that only decodes keeps free for each request (`--num-reserved-decode-tokens`)."""
SHARE_STEPS = 10_000
"""Shares have four decimals, so that their rounding seldom changes the requests in a cache."""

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
_FEW_REQUESTS = 32
"""Up to this many requests in a cache, SGLang adds two windows for each, for those in transfer."""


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
    window_bytes: float = 0.0
    """A GPU's bytes for the sliding windows of a request, if their pool is sized by requests."""
    batches: Batches
    share: float

    @property
    def cache_bytes(self) -> float:
        """What the static share leaves of a GPU to the cache; negative if the weights exceed it."""
        return self.share * _free_memory(self.memory) - self.weights

    @property
    def min_cache_bytes(self) -> float:
        """The size of the smallest useful cache."""
        return _MIN_CACHE_SHARE * self.memory

    @property
    def missing_bytes(self) -> float:
        """What a GPU lacks for the smallest useful cache."""
        return max(self.min_cache_bytes - self.cache_bytes, 0)

    @property
    def starts(self) -> bool:
        """Whether the weights leave memory for the batches and a cache."""
        return not self.missing_bytes

    @property
    def can_size_windows_by_requests(self) -> bool:
        """Whether `--max-running-requests` would size a pool for sliding windows."""
        model = catalog_model(self.view)
        if model is None or self.token_bytes is None:
            return False

        # A server that only decodes has no radix cache, and so keeps only the running windows.
        workload = self.view.fields.workload
        has_both_pools = 0 < len(model.window_layers) < model.layers
        return has_both_pools and workload.phase == "decode" and workload.context is not None

    @property
    def request_tokens(self) -> int | None:
        """The tokens of capacity that a request takes."""
        workload = self.view.fields.workload
        model = catalog_model(self.view)
        if workload.context is None or model is None:
            return None

        tokens = workload.context
        if workload.phase == "decode":
            tokens += ADMISSION_TOKENS
        return tokens if self.window_bytes else kv_cache.request_tokens(model, tokens)

    @property
    def tokens_per_cache(self) -> int | None:
        """The capacity of one attention rank, as SGLang logs it."""
        if not self.token_bytes:
            return None
        if not self.starts:
            return 0
        if not self.window_bytes:
            return int(self.cache_bytes / self.token_bytes)

        # The flags allow as many requests as fit with their windows.
        request_tokens = self.request_tokens or 0
        request_bytes = request_tokens * self.token_bytes
        windows = self.window_bytes
        if self.cache_bytes // (request_bytes + windows) <= _FEW_REQUESTS:
            windows *= 3
        return int(request_tokens * self.cache_bytes / (request_bytes + windows))

    @property
    def cache_tokens(self) -> int | None:
        """The capacity of all caches."""
        tokens = self.tokens_per_cache
        return None if tokens is None else self.batches.attention_ranks * tokens

    @property
    def cache_requests(self) -> int | None:
        """The requests that the scheduler admits to all caches; none can span two of them."""
        tokens, request_tokens = self.tokens_per_cache, self.request_tokens
        if tokens is None or request_tokens is None:
            return None
        return self.batches.attention_ranks * (tokens // request_tokens)

    @property
    def batch_requests(self) -> int:
        """The requests of the largest decoding batch, over all GPUs."""
        return self.batches.decode_tokens * self.view.gpus

    @property
    def capacity(self) -> int | None:
        """The requests that both the caches and a decoding batch hold."""
        admitted = self.cache_requests
        if admitted is None or self.view.fields.workload.phase == "prefill":
            return admitted
        return min(admitted, self.batch_requests)

    @property
    def held_context(self) -> float:
        """The part of one request that a cache holds; SGLang aborts a longer one."""
        tokens, request_tokens = self.tokens_per_cache, self.request_tokens
        if tokens is None or request_tokens is None:
            return 1.0
        return min(tokens / with_margin(request_tokens), 1.0)

    @property
    def held_share(self) -> float:
        """The part of the stated load that the server holds, as far as its capacity is known."""
        workload = self.view.fields.workload
        requests = workload.running_requests
        shares = [self.held_context if self.starts else 0.0]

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

    def share_for(self, cache_bytes: float) -> float:
        """Return the lowest share that leaves these bytes to the cache."""
        share = (self.weights + cache_bytes) / _free_memory(self.memory)
        return math.ceil(SHARE_STEPS * share) / SHARE_STEPS


def with_margin(load: int) -> int:
    """Return the capacity that a number of requests or tokens needs."""
    return math.ceil(round(load / (1 - CACHE_MARGIN), 6))


def largest_server(view: View, tensor_parallel: int, weights: float, batches: Batches) -> Server:
    """Return the server with these batches, and the highest share that they leave."""
    memory = view.fields.topology.gpu_memory
    batch_bytes = batch_memory(view, batches)
    if not memory:
        # A static share that suits this GPU also suits every larger one.
        needed = weights + _WORKSPACE + batch_bytes
        memory = max(_ASSUMED_MEMORY, needed / (1 - 2 * _MAX_CONTEXT_SHARE))

    reserve = min(_WORKSPACE, _MAX_WORKSPACE_SHARE * memory) + batch_bytes
    server = Server(
        view=view,
        memory=memory,
        tensor_parallel=tensor_parallel,
        weights=weights,
        token_bytes=_token_bytes(view, tensor_parallel),
        batches=batches,
        share=math.floor(100 * (1 - reserve / memory)) / 100,
    )
    return _with_better_window_pool(server)


def _token_bytes(view: View, tensor_parallel: int) -> float | None:
    """Return `token_bytes` of a server whose pools have SGLang's default ratio."""
    model = catalog_model(view)
    if not view.fields.topology.gpu_memory or model is None or start_obstacle(view):
        return None
    return kv_cache.token_bytes(model, view.model.bytes_per_cached_value, tensor_parallel)


def _with_better_window_pool(by_ratio: Server) -> Server:
    """Size the pool for sliding windows by requests, if the server can and then holds more."""
    model = catalog_model(by_ratio.view)
    if model is None or not by_ratio.can_size_windows_by_requests:
        return by_ratio

    value_bytes = by_ratio.view.model.bytes_per_cached_value
    full, windowed = kv_cache.pool_bytes(model, value_bytes, by_ratio.tensor_parallel)
    window_bytes = windowed * kv_cache.window_tokens(model)
    by_requests = replace(by_ratio, token_bytes=full, window_bytes=window_bytes)

    # Such a pool reserves a whole window even for a shorter request.
    return max(by_requests, by_ratio, key=lambda server: server.cache_requests or 0)


def _free_memory(memory: float) -> float:
    """Return the bytes that are free before the weights load, to which the share applies."""
    driver = max(_DRIVER_SHARE * memory, _MIN_DRIVER_BYTES)
    context = min(_CONTEXT, _MAX_CONTEXT_SHARE * memory)
    return memory - driver - context
