"""SGLang's batch limits for a planned pass, and the GPU memory to reserve for them.

SGLang's default reserve charges each GPU for the batches of all ranks, and so exceeds the memory in
a large group. The reserve here counts what one GPU holds. It is an estimate, and was not measured.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace

from planner.models.expert_placement.costs.sglang_kernels import selects_deepep
from planner.models.expert_placement.input.fields import MAX_DECODE_TOKENS
from planner.models.expert_placement.view import View

MIB = 2**20

PREFILL_CHUNK = 8192
"""SGLang's default `--chunked-prefill-size` on an H100."""
LARGEST_PAGE = 256
"""Tokens in a page of DeepSeek-V4's KV cache."""
DECODE_TOKENS = 128
"""Tokens per GPU that DeepEP's decoding buffers hold by default."""
MIN_DECODE_TOKENS = 16
MAX_BUFFER_TOKENS = 1024
"""The most tokens per GPU that SGLang allows in those buffers."""

_ASSUMED_HIDDEN = 7168
_ASSUMED_TOP_K = 8
"""Unknown sizes are those of DeepSeek-V3."""

_TOKEN_ACTIVATIONS = 1.5 * MIB
"""SGLang's own allowance for a token of a pass (`arg_groups/memory_hook.py`)."""
_GATHERED_COPIES = 8
"""Hidden states per gathered token, besides the input and output of each of its experts."""
_BUFFER_COPIES = 7
"""Hidden states per slot and decoded token: four in DeepEP's buffers, three around the GEMMs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Batches:
    """The largest batches that a server runs."""

    attention_ranks: int
    """The data-parallel ranks of attention, each with its own batch and KV cache."""
    uses_deepep: bool
    prefill_pages: int
    """Per attention rank, since each rank's part of a chunk must consist of whole pages. It is 0
    in a server that only decodes."""
    decode_tokens: int
    """Per GPU; 0 in a server that only prefills."""
    is_halved: bool = False
    """Whether a limit was lowered to leave memory to the KV cache."""

    @property
    def prefill_tokens(self) -> int:
        """The prefill chunk, over all GPUs."""
        return self.attention_ranks * self.prefill_pages * LARGEST_PAGE


def planned_batches(view: View, attention_ranks: int) -> Iterator[Batches]:
    """Yield SGLang's default limits, raised to hold the pass, and then larger decoding batches.

    The last one holds the requests, if DeepEP allows that. A smaller one leaves more memory to the
    KV cache, and so may hold more of them.
    """
    workload = view.fields.workload
    pass_tokens = workload.tokens_per_pass or 0
    pages = math.ceil(max(PREFILL_CHUNK, pass_tokens) / (attention_ranks * LARGEST_PAGE))
    batches = Batches(
        attention_ranks=attention_ranks,
        uses_deepep=selects_deepep(view, view.gpus),
        prefill_pages=0 if workload.phase == "decode" else pages,
        decode_tokens=0 if workload.phase == "prefill" else DECODE_TOKENS,
    )

    if workload.phase == "both" and DECODE_TOKENS < pass_tokens / view.gpus <= MAX_DECODE_TOKENS:
        batches = replace(batches, decode_tokens=MAX_DECODE_TOKENS)
    yield batches

    needed_tokens = (workload.running_requests or 0) / view.gpus
    if batches.uses_deepep:
        needed_tokens = min(needed_tokens, MAX_BUFFER_TOKENS)
    while 0 < batches.decode_tokens < needed_tokens:
        # Beyond DeepEP's limit, doubling keeps the candidates few.
        step = DECODE_TOKENS if batches.decode_tokens < MAX_BUFFER_TOKENS else batches.decode_tokens
        batches = replace(batches, decode_tokens=batches.decode_tokens + step)
        yield batches


def halved(view: View, batches: Batches) -> Batches | None:
    """Halve the limit that frees the most memory; `None` if both are at their minimum."""
    batches = replace(batches, is_halved=True)
    smaller = []
    if batches.prefill_pages > 1:
        smaller.append(replace(batches, prefill_pages=batches.prefill_pages // 2))
    if batches.uses_deepep and batches.decode_tokens > MIN_DECODE_TOKENS:
        smaller.append(replace(batches, decode_tokens=batches.decode_tokens // 2))
    return min(smaller, key=lambda each: batch_memory(view, each), default=None)


def batch_memory(view: View, batches: Batches) -> float:
    """Return a GPU's bytes of activations and buffers."""
    state_bytes = 2 * (view.model.hidden or _ASSUMED_HIDDEN)
    pass_tokens = max(batches.prefill_tokens, batches.decode_tokens * view.gpus)
    total = _TOKEN_ACTIVATIONS * pass_tokens / view.gpus

    # Both tensor-parallel attention and the default backend gather all tokens on every GPU.
    if batches.attention_ranks == 1 or not batches.uses_deepep:
        copies = _GATHERED_COPIES + 2 * (view.model.experts_per_token or _ASSUMED_TOP_K)
        total += pass_tokens * copies * state_bytes

    if batches.uses_deepep:
        total += _BUFFER_COPIES * view.slots_per_layer * batches.decode_tokens * state_bytes
    return total
