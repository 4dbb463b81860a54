"""Flags for `vllm serve`: LoRA slots on one server, or whole models with sleep mode."""

import json
import logging
import math
import re
from collections import OrderedDict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from planner.formats.format import Format, Target
from planner.formats.model_placement.servers import NODE, Server, servers, write_flags
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import readable
from planner.models.model_placement.instance import SLACK

FORMAT = Format(
    name="vllm-models",
    summary="`vllm serve` flags for each node: LoRA adapters, or full models with sleep mode.",
    problems=("model_placement",),
    suffixes=(".txt",),
    write=f"{__name__}:write",
    options={**NODE, "mode": "`lora` or `sleep` (default: `lora` if all nodes have `slots`)"},
    target=Target(
        program="vLLM",
        loaded_in=("vLLM 0.36.0",),
        test="test_server_flags.py::test_vllm_grants_every_server_a_cache",
        note="It accepts the flags; no server was started.",
    ),
)

FIRST_PORT = 8000
HEADROOM = 0.08
"""Share of the GPU left to CUDA contexts and sleeping servers, as by vLLM's default of 0.92."""
LEAST_CACHE = 100e6
"""Bytes beside the weights below which a server is refused: under 1,000 tokens of an 8B model."""
SMALL_CACHE = 1e9
"""Bytes beside the weights below which the export warns."""

_LORA_FOOTER = ("Add --max-lora-rank if an adapter has a rank above 16.",)
_SLEEP_FOOTER = (
    "Select each node's GPUs with CUDA_VISIBLE_DEVICES; add --tensor-parallel-size for several.",
    "Set --max-model-len to what fits each server's KV cache.",
)
_SWAP_FOOTER = (
    "/sleep and /wake_up exist only with VLLM_SERVER_DEV_MODE=1; do not expose them to clients.",
    "Start the servers in order; POST /sleep?level=1 to each on-demand one before starting the "
    "next.",
    "Your router must wake them, at most one on-demand model per node at a time.",
)

log = logging.getLogger(__name__)


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the flags; raises `CapabilityError`."""
    usual = "lora" if all(node.slots for node in instance.nodes) else "sleep"
    mode = options.choice("mode", ("lora", "sleep"), usual)
    found = servers(result, instance, options)
    swaps = any(server.on_demand for server in found)
    if mode == "sleep":
        return write_flags(path, found, _sleep, _SLEEP_FOOTER + (_SWAP_FOOTER if swaps else ()))
    if not swaps:
        return write_flags(path, found, _lora, _LORA_FOOTER)
    waiting = _lru_waiting(found)
    summary = "vLLM pins no adapter and evicts by LRU"
    if waiting is not None:
        summary += f": replayed requests wait {readable(waiting, DURATION)} on average"
    log.warning("%s. The format `sglang-lora` pins the residents.", summary)
    return write_flags(path, found, _lora, (f"{summary}.", *_LORA_FOOTER))


def _lora_slots(server: Server) -> int:
    return server.node.slots or len(server.resident) + bool(server.on_demand)


def _lru_waiting(found: list[Server]) -> float | None:
    """Return the mean waiting in seconds, `None` without requests.

    Unlike the metric `lru_waiting`, this counts slots only and evicts pinned adapters too.
    """
    waited = 0.0
    for server in found:
        slots = _lora_slots(server)
        # vLLM activates every adapter at start-up, so the last ones are on the GPU.
        loaded = OrderedDict.fromkeys(model.name for model in server.models[-slots:])
        for name in server.requests:
            if name not in loaded:
                waited += server.load_time[name]
                loaded.popitem(last=False)
                loaded[name] = None
            loaded.move_to_end(name)
    requests = sum(len(server.requests) for server in found)
    return waited / requests if requests else None


def _lora(server: Server) -> Iterator[list[object]]:
    slots = server.adapter_slots(default=_lora_slots(server))
    words: list[object] = ["--enable-lora", "--max-loras", slots]
    words += ["--max-cpu-loras", max(slots, len(server.models)), "--lora-modules"]
    for model in server.models:
        name, path = model.name, model.path or model.name
        is_plain = re.fullmatch(r"\w[^=,]*", name + path)
        words.append(f"{name}={path}" if is_plain else json.dumps({"name": name, "path": path}))
    yield words


def _sleep(server: Server) -> Iterator[list[object] | str]:
    """Yield the flags of a server per model, then comments on which of them take turns."""
    shares = _memory_shares(server)
    residents = {model.name for model in server.resident}
    evicted = {name: residents - {m.name for m in kept} for name, kept in server.beside.items()}
    sleepers = set(evicted).union(*evicted.values())
    for port, model in enumerate(server.on_demand + server.resident, FIRST_PORT + server.offset):
        source = re.sub("^-", "./-", model.path or model.name)
        words: list[object] = [source, f"--served-model-name={model.name}", "--port", port]
        words += ["--gpu-memory-utilization", shares[model.name]]
        yield [*words, "--enable-sleep-mode"] if model.name in sleepers else words
    for name, others in evicted.items():
        first = f"; put {', '.join(sorted(others))} to sleep before waking it" if others else ""
        yield f"{name} is on demand{first}."
    if sleepers:
        yield server.swap_summary()
    offloaded = sum(model.size or 0 for model in server.models if model.name in sleepers)
    if server.node.host_memory is not None and offloaded > server.node.host_memory * SLACK:
        message = "Sleeping models take up to %s, above the `host_memory` of `%s`; raise `spare`."
        log.warning(message, readable(offloaded, SIZE), server.name)


def _memory_shares(server: Server) -> dict[str, float]:
    """Return `--gpu-memory-utilization` by model; raises `CapabilityError`.

    Servers that are awake together divide the free memory equally for their KV caches. The flag
    is fixed at start-up, so each model takes its smallest part over all such groups.
    """
    memory = server.node.memory or 0
    size = {model.name: model.size or math.inf for model in server.models}
    if too_large := [name for name in size if size[name] > memory]:
        raise CapabilityError(f"sleep mode needs `memory` that holds `{too_large[0]}`")
    groups = [server.resident, *([m, *server.beside[m.name]] for m in server.on_demand)]
    cache = dict.fromkeys(size, math.inf)
    for awake in filter(None, groups):
        free = max(0, memory - sum(size[model.name] for model in awake))
        headroom = min(HEADROOM * memory, free / 2)
        for model in awake:
            cache[model.name] = min(cache[model.name], (free - headroom) / len(awake))
    least, tightest = min((part, name) for name, part in cache.items())
    shortage = (
        f"`{tightest}` gets {readable(least, SIZE)} of `{server.name}` for its KV cache and "
        "activations; raise `reserved` and solve again"
    )
    if least < LEAST_CACHE:
        raise CapabilityError(f"vLLM would not start: {shortage}")
    if least < SMALL_CACHE:
        log.warning("vLLM may not start: %s.", shortage)
    return {name: 10_000 * (size[name] + cache[name]) // memory / 10_000 for name in size}
