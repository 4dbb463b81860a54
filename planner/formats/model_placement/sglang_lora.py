"""SGLang's LoRA server flags, with the resident adapters pinned."""

# Each node gets a comment with its name, and one line of flags, which is wrapped here:
#
#     # gpu0
#     --enable-lora --max-device-loras 2 --max-host-loras 2
#         --lora-paths '{"lora_name": "sql", "lora_path": "sql", "pinned": true}' ...

import json
import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from planner.formats.format import Format, Target
from planner.formats.model_placement.servers import NODE, Server, servers, write_flags
from planner.formats.options import Options

FORMAT = Format(
    name="sglang-lora",
    summary="SGLang flags for the LoRA adapters of each node, with the resident adapters pinned.",
    problems=("model_placement",),
    suffixes=(".txt",),
    write=f"{__name__}:write",
    options=NODE,
    target=Target(
        program="SGLang",
        loaded_in=("SGLang 1.0.2",),
        test="test_server_flags.py::test_sglang_overlaps_and_keeps_the_residents",
        note="It accepts the flags and keeps the pinned adapters; no server was started.",
    ),
)

_FOOTER = "For SGLang 1.0. Requests to the base model take one of the slots that are not pinned."

log = logging.getLogger(__name__)


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the flags; raises `CapabilityError`."""
    nodes = servers(result, instance, options)
    if any(len(server.resident) == server.node.slots for server in nodes):
        log.warning("SGLang cannot pin an adapter in its last slot; plan with `spare_slots: 1`.")
    return write_flags(path, nodes, _flags, [_FOOTER])


def _flags(server: Server) -> Iterator[list[object]]:
    # SGLang keeps its last slot for adapters that are not pinned.
    slots = server.adapter_slots(default=len(server.resident) + 1)
    pinned_count = min(len(server.resident), slots - 1)

    # The resident adapters come first in `server.models`.
    adapters = []
    for index, model in enumerate(server.models):
        adapter = {
            "lora_name": model.name,
            "lora_path": model.path or model.name,
            "pinned": index < pinned_count,
        }
        adapters.append(json.dumps(adapter))

    words: list[object] = ["--enable-lora", "--max-device-loras", slots]
    words += ["--max-host-loras", max(slots, len(server.models))]
    yield [*words, "--lora-paths", *adapters]
