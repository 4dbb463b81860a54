"""Flags for `vllm serve`: LoRA slots on one server, or whole models with sleep mode."""

# In the mode `lora`, each node runs one server, which swaps adapters itself:
#
#     # gpu0
#     --enable-lora --max-loras 2 --max-cpu-loras 3 --lora-modules sql=sql faq=faq law=law
#
# In the mode `sleep`, each model has a server of its own. A resident model stays in GPU memory. An
# on-demand model sleeps in host memory, and the user's router wakes it:
#
#     # gpu0
#     code --served-model-name=code --port 8000 --gpu-memory-utilization 0.39 --enable-sleep-mode
#     chat --served-model-name=chat --port 8001 --gpu-memory-utilization 0.52

# A `Server` describes one node of the plan, with its `resident` and `on_demand` models. A node's
# `slots`, if given, is the number of models or adapters that its GPU memory holds at once.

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
from planner.models.model_placement.expand import SMALL_CACHE
from planner.models.model_placement.view import ROUNDING_FACTOR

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
MIN_CACHE = 100e6
"""Bytes beside the weights below which a server is refused: under 1,000 tokens of an 8B model."""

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
    default_mode = "lora" if all(node.slots for node in instance.nodes) else "sleep"
    mode = options.choice("mode", ("lora", "sleep"), default_mode)
    nodes = servers(result, instance, options)
    has_on_demand = any(server.on_demand for server in nodes)

    if mode == "sleep":
        footer: list[str] = list(_SLEEP_FOOTER)
        if has_on_demand:
            footer += _SWAP_FOOTER
        return write_flags(path, nodes, _sleep_flags, footer)

    if not has_on_demand:
        return write_flags(path, nodes, _lora_flags, _LORA_FOOTER)

    # vLLM cannot keep the planned adapters resident, so state the waiting under its own rule.
    waiting = _lru_waiting(nodes)
    summary = "vLLM pins no adapter and evicts by LRU"
    if waiting is not None:
        summary += f": replayed requests wait {readable(waiting, DURATION)} on average"
    log.warning("%s. The format `sglang-lora` pins the residents.", summary)
    return write_flags(path, nodes, _lora_flags, (f"{summary}.", *_LORA_FOOTER))


def _lora_slots(server: Server) -> int:
    """Return the node's `slots`, or else one per resident and one for all on-demand adapters."""
    if server.node.slots:
        return server.node.slots
    return len(server.resident) + 1 if server.on_demand else len(server.resident)


def _lru_waiting(nodes: list[Server]) -> float | None:
    """Return the mean seconds that a request waits for its adapter, or `None` without requests.

    Each node's `requests` name adapters. They are replayed on a cache of its slots, which evicts
    the least recently used adapter, even a pinned one.
    """
    waited = 0.0
    for server in nodes:
        slots = _lora_slots(server)
        # vLLM activates every adapter at start-up, so the last ones are on the GPU.
        loaded = OrderedDict.fromkeys(model.name for model in server.models[-slots:])
        for name in server.requests:
            if name not in loaded:
                waited += server.load_time[name]
                loaded.popitem(last=False)
                loaded[name] = None
            loaded.move_to_end(name)

    requests = sum(len(server.requests) for server in nodes)
    return waited / requests if requests else None


def _lora_flags(server: Server) -> Iterator[list[object]]:
    # `adapter_slots` also warns if so many slots exceed the node's memory.
    slots = server.adapter_slots(default=_lora_slots(server))
    words: list[object] = ["--enable-lora", "--max-loras", slots]
    words += ["--max-cpu-loras", max(slots, len(server.models)), "--lora-modules"]

    # The short form `name=path` cannot hold `=` or a comma, and must not look like a flag or JSON.
    for model in server.models:
        name = model.name
        path = model.path or model.name
        # The name `sql` with the path `/loras/sql` is plain; the name `a,b` or `-x` is not.
        is_plain = re.fullmatch(r"\w[^=,]*", name + path)
        words.append(f"{name}={path}" if is_plain else json.dumps({"name": name, "path": path}))
    yield words


def _sleep_flags(server: Server) -> Iterator[list[object] | str]:
    """Yield the flags of a server per model, then comments on which of them take turns."""
    memory_shares = _memory_shares(server)

    residents = {model.name for model in server.resident}
    sleepers = {model.name for model in server.on_demand}
    evicted_by: dict[str, set[str]] = {}
    for name, staying in server.residents_beside.items():
        evicted_by[name] = residents - {model.name for model in staying}
        sleepers |= evicted_by[name]

    # On-demand servers come first, so that they can be asleep before the residents start.
    # The ports continue after those of the models on all earlier nodes.
    first_port = FIRST_PORT + server.earlier_copies
    for port, model in enumerate(server.on_demand + server.resident, start=first_port):
        source = model.path or model.name
        if source.startswith("-"):
            source = f"./{source}"  # It must not be read as a flag.
        words: list[object] = [source, f"--served-model-name={model.name}", "--port", port]
        words += ["--gpu-memory-utilization", memory_shares[model.name]]
        if model.name in sleepers:
            words.append("--enable-sleep-mode")
        yield words

    for name, evicted in evicted_by.items():
        comment = f"{name} is on demand"
        if evicted:
            comment += f"; put {', '.join(sorted(evicted))} to sleep before waking it"
        yield f"{comment}."
    if sleepers:
        yield server.swap_summary()

    # Sleeping models lie in host memory.
    offloaded = sum(model.size or 0 for model in server.models if model.name in sleepers)
    host_memory = server.node.host_memory
    if host_memory is not None and offloaded > host_memory * ROUNDING_FACTOR:
        message = "Sleeping models take up to %s, above the `host_memory` of `%s`; raise `spare`."
        log.warning(message, readable(offloaded, SIZE), server.name)


def _memory_shares(server: Server) -> dict[str, float]:
    """Return `--gpu-memory-utilization` by model; raises `CapabilityError`.

    Servers that are awake together get their `cache`, and divide the remaining memory equally. The
    flag is fixed at start-up, so each model takes its smallest part over all such groups.
    """
    memory = server.node.memory or 0
    size = {}
    for model in server.models:
        if not model.size or model.loaded_size > memory:
            raise CapabilityError(f"sleep mode needs `memory` that holds `{model.name}`")
        size[model.name] = model.size

    # Either all residents are awake, or one on-demand model and the residents that fit beside it.
    groups = [server.resident] if server.resident else []
    groups += [[model, *server.residents_beside[model.name]] for model in server.on_demand]

    cache = dict.fromkeys(size, math.inf)
    for awake in groups:
        free_memory = max(0, memory - sum(size[model.name] for model in awake))
        headroom = min(HEADROOM * memory, free_memory / 2)  # The caches get at least half.
        unplanned = max(0, free_memory - headroom - sum(model.cache for model in awake))
        for model in awake:
            cache[model.name] = min(cache[model.name], model.cache + unplanned / len(awake))

    _check_smallest_cache(server, cache)

    # Round down to four decimals, so that the servers together still fit.
    return {name: 10_000 * (size[name] + cache[name]) // memory / 10_000 for name in size}


def _check_smallest_cache(server: Server, cache: dict[str, float]) -> None:
    smallest_cache, tightest = min((cache[name], name) for name in cache)
    shortage = (
        f"`{tightest}` gets {readable(smallest_cache, SIZE)} of `{server.name}` for its KV cache "
        "and activations; raise `reserved` and solve again"
    )
    if smallest_cache < MIN_CACHE:
        raise CapabilityError(f"vLLM would not start: {shortage}")
    if smallest_cache < SMALL_CACHE:
        log.warning("vLLM may not start: %s.", shortage)
