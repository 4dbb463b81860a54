"""The verdict on whether a server fits, worded for the answer, its warning and the exports."""

import math
from dataclasses import replace
from typing import NamedTuple

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import SIZE
from planner.models.base.readable import counted, readable
from planner.models.expert_placement.costs.memory import (
    catalog_model,
    other_weights,
    published_context,
)
from planner.models.expert_placement.costs.sglang_batches import batch_memory
from planner.models.expert_placement.costs.sglang_memory import (
    ADMISSION_TOKENS,
    CACHE_MARGIN,
    Server,
    with_margin,
)
from planner.models.expert_placement.costs.sglang_obstacles import sizes_sglang, start_obstacle
from planner.models.expert_placement.view import View

EXCEEDS_MEMORY = "experts-exceed-memory"
_MARGIN = f"a margin of {100 * CACHE_MARGIN:g} %"
_NOTABLE_BATCH_SHARE = 0.1
"""The part of a GPU from which the batches, and not the weights, are said to prevent a start."""


class Shortfall(NamedTuple):
    """How a server misses its requirements."""

    verdict: str
    """The start of a sentence."""
    reason: str
    """A clause with the amounts."""
    warning: PlanWarning
    note: str | None = None
    """A few words for the plan's row, if the cause is not a lack of memory."""


def shortfall_of(server: Server) -> Shortfall | None:
    """Return why the server does not start or hold its load; `None` if nothing is known to fail."""
    view = server.view
    is_memory_known = view.fields.topology.gpu_memory and view.expert_bytes
    if is_memory_known and server.weights > server.memory:
        return _weights_exceed_memory(server)
    if is_memory_known and not server.starts:
        return _does_not_start(server)
    if sizes_sglang(view) and (obstacle := start_obstacle(view)):
        return _no_known_flags(server, obstacle)
    if server.fits or not is_memory_known:
        return _exceeded_context(view)

    workload = view.fields.workload
    requests = workload.running_requests
    admitted = server.cache_requests
    if server.held_context < 1 and not (requests and admitted):
        return _too_long_request(server)

    if requests and admitted is not None and admitted < with_margin(requests):
        return _too_few_requests(server, requests, admitted)
    if server.held_context == server.held_share:
        return _too_long_request(server)
    return _too_small_pass(server)


def fit_sentence(server: Server) -> str | None:
    """Return that the stated requests fit; `None` without any, or if the capacity is unknown."""
    workload = server.view.fields.workload
    requests = workload.running_requests
    if not requests or server.capacity is None:
        return None

    load = f"{counted(requests, 'request')} of {counted(workload.context or 0, 'token')}"
    verb = "fits" if requests == 1 else "fit"
    return f"{load} {verb}, with room for {server.capacity:,} in all."


def attention_layout(server: Server) -> str:
    """Return `tensor-parallel attention` or `data-parallel attention`."""
    return f"{'tensor' if server.tensor_parallel > 1 else 'data'}-parallel attention"


def held_requests(server: Server, requests: int) -> str:
    """Return a phrase such as "240 requests of 4,096 tokens"."""
    workload = server.view.fields.workload
    held = f"{counted(requests, 'request')} of {counted(workload.context or 0, 'token')}"
    if workload.phase == "decode":
        held += f" with {ADMISSION_TOKENS} reserved for each"
    return held


def _weights_exceed_memory(server: Server) -> Shortfall:
    view = server.view
    others = other_weights(view, server.tensor_parallel)
    taken = readable(server.weights - (others or 0), SIZE)
    if others:
        taken += f" and the other weights {readable(others, SIZE)}"

    # The weights outside the experts, such as attention, are counted only for a known model.
    field = "model.bytes_per_weight"
    uncounted = "the KV cache" if others else "attention and the KV cache"
    message = (
        f"A GPU lacks {readable(server.weights - server.memory, SIZE)} at "
        f"`{field}: {view.model.bytes_per_weight:g}`, without counting {uncounted}."
    )
    return Shortfall(
        "The experts do not fit",
        f"they take {taken} of a GPU with {readable(server.memory, SIZE)}",
        PlanWarning(code=EXCEEDS_MEMORY, field=field, message=message),
    )


def _does_not_start(server: Server) -> Shortfall:
    layout = f"with {attention_layout(server)}, " if server.view.gpus > 1 else ""
    weights = f"{readable(server.weights, SIZE)} of a GPU with {readable(server.memory, SIZE)}"
    lack = f"A GPU lacks {readable(server.missing_bytes, SIZE)}"

    # The smallest batches are large only in a wide group, where a GPU gathers those of all ranks.
    batch_bytes = batch_memory(server.view, server.batches)
    if batch_bytes > max(server.missing_bytes, _NOTABLE_BATCH_SHARE * server.memory):
        reason = (
            f"{layout}even the smallest batches of {counted(server.view.gpus, 'GPU')} need a "
            f"reserve of {readable(batch_bytes, SIZE)}, beside weights that take {weights}"
        )
        field = "topology.gpus"
        message = f"{lack} for the reserve of its batches."
    else:
        reason = (
            f"{layout}the weights take {weights}, and leave too little memory for activations and "
            "the KV cache"
        )
        field = "model.bytes_per_weight"
        width = server.view.model.bytes_per_weight
        message = f"{lack} at `{field}: {width:g}`, even with the smallest batches."

        sharded = _with_sharded_attention(server)
        if sharded.starts:
            message += (
                f" With attention sharded over {sharded.tensor_parallel} GPUs, for which no flags "
                f"are exported, the weights would take {readable(sharded.weights, SIZE)}."
            )

    warning = PlanWarning(code="server-does-not-start", field=field, message=message)
    return Shortfall("The server does not start", reason, warning)


def _with_sharded_attention(server: Server) -> Server:
    """Return the server with the weights that remain if the most GPUs share attention's heads."""
    view = server.view
    model = catalog_model(view)
    if model is None:
        return server

    degree = math.gcd(view.gpus, model.heads)
    exported = other_weights(view, server.tensor_parallel) or 0
    sharded = other_weights(view, degree) or 0
    return replace(server, tensor_parallel=degree, weights=server.weights - exported + sharded)


def _no_known_flags(server: Server, obstacle: str) -> Shortfall:
    reason = (
        f"no flags of SGLang are known for this model on {counted(server.view.gpus, 'such GPU')}"
    )
    message = f"SGLang cannot run this plan: {obstacle}."
    warning = PlanWarning(code="server-does-not-start", field="", message=message)
    return Shortfall("The server does not start", reason, warning, note="does not start")


def _exceeded_context(view: View) -> Shortfall | None:
    """Return that the requests are longer than the model accepts, if that is known."""
    longest = view.model.longest_context or published_context(view)
    context = view.fields.workload.context or 0
    if longest is None or context <= longest:
        return None

    reason = f"they have {context:,} tokens, but the model accepts at most {longest:,}"
    message = f"SGLang refuses a request of more than `model.longest_context: {longest}` tokens."
    warning = PlanWarning(code="context-exceeds-model", field="workload.context", message=message)
    return Shortfall("The requests are too long", reason, warning, note="refuses the requests")


def _too_few_requests(server: Server, requests: int, admitted: int) -> Shortfall:
    held = held_requests(server, server.capacity or 0)
    needed = with_margin(requests)
    reason = f"it holds {held}, but needs room for {needed:,} to run {requests:,} with {_MARGIN}"
    missing = counted(needed - admitted, "more request")
    message = (
        f"With {_MARGIN}, the KV cache needs room for {missing}, even at a memory "
        f"fraction of {server.share:g}."
    )
    warning = PlanWarning(code="load-exceeds-memory", field="workload.requests", message=message)
    return Shortfall("The KV cache is too small", reason, warning)


def _too_long_request(server: Server) -> Shortfall:
    held = server.tokens_per_cache or 0
    needed = with_margin(server.request_tokens or 0)
    context = server.view.fields.workload.context or 0
    reason = (
        f"a request cannot span attention ranks, and one holds {counted(held, 'token')}"
        if server.batches.attention_ranks > 1
        else f"it holds {counted(held, 'token')}"
    )
    reason += f", but needs room for {needed:,} to run a request of {context:,} with {_MARGIN}"
    message = (
        f"With {_MARGIN}, a KV cache needs room for {counted(needed - held, 'more token')}, even "
        f"at a memory fraction of {server.share:g}."
    )
    warning = PlanWarning(code="load-exceeds-memory", field="workload.context", message=message)
    return Shortfall("The KV cache is too small", reason, warning)


def _too_small_pass(server: Server) -> Shortfall:
    """Describe a prefill that exceeds the chunk or the cache, or a decoding batch the buffers."""
    workload = server.view.fields.workload
    if workload.phase == "prefill":
        field, unit, stated = "workload.tokens_per_pass", "token", workload.tokens_per_pass or 0
    else:
        field, unit, stated = "workload.requests", "request", workload.running_requests or 0

    held = server.batch_requests
    if workload.phase == "prefill":
        held = round(server.held_share * stated)
    reason = f"the server has room for {held:,} of its {counted(stated, unit)}"
    message = f"A pass needs room for {counted(stated - held, f'more {unit}')}."
    warning = PlanWarning(code="load-exceeds-memory", field=field, message=message)
    return Shortfall("The pass is too large", reason, warning)
