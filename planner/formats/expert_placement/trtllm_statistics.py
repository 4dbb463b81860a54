"""TensorRT-LLM's expert statistics: a safetensors file for each rank, keyed `iteration_layer`.

Under a load balancer TensorRT-LLM counts slots, not experts, and the files do not say which. Give
the balancer's file as `placement`: slots are mapped back to their experts, and replicas are added
up. Without it the counts are assumed to be of experts. A recording under online rebalancing
(`layer_updates_per_iter` above 0) cannot be mapped back and is refused.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.formats.accounting import note
from planner.formats.expert_placement import maps
from planner.formats.expert_placement.files import read_bytes, reading, sources
from planner.formats.expert_placement.recorded import (
    OPTIONS,
    add_pass_size,
    instance_of,
    named_model,
    of_whole_decoder,
)
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.loading.documents.json_reader import unique_keys
from planner.loading.documents.text import decode
from planner.models.base.arrays import IntArray
from planner.models.expert_placement.costs.replicas import by_expert
from planner.models.expert_placement.input.fields import MAX_SIZE

FORMAT = Format(
    name="trtllm-statistics",
    summary="TensorRT-LLM's expert statistics: a folder of safetensors files.",
    problems=maps.PROBLEMS,
    suffixes=(".safetensors",),
    read=f"{__name__}:read",
    signature="planner.formats.expert_placement.trtllm_statistics:signature",
    options={
        **OPTIONS,
        "counts": (
            "what was counted: `slots` (default with `placement`), or `experts` if no load "
            "balancer was active"
        ),
    },
)

_EXPECTED = "the folder with the rank*.safetensors of TensorRT-LLM's expert statistics"
_TYPES = {"I32": "<i4", "I64": "<i8", "F32": "<f4", "F64": "<f8"}
_GIVE_PLACEMENT = "Give the load balancer's file of the recorded run: `--option placement=FILE`."


def signature(sample: Sample) -> Match:
    """Match a safetensors header whose tensors are named `iteration_layer`."""
    header = sample.inside("*.safetensors").head[8:]  # after the header's length
    return Match.of(header.startswith(b"{") and re.search(rb'"\d+_\d+"\s*:\s*\{\s*"', header))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance with the counts of all ranks added up; raises `InputError`."""
    counts: dict[tuple[int, int], NDArray[Any]] = {}
    for path in sources(source, "*.safetensors"):
        with reading(path, _EXPECTED):
            for key, tokens in _tensors(read_bytes(path)):
                counts[key] = counts.get(key, 0) + tokens
    with reading(source, _EXPECTED):
        if len({len(tokens) for tokens in counts.values()}) != 1:
            raise ValueError("there are no counts, or their lengths differ")
        iterations, layers = np.array(list(counts)).T
        step, rows = np.unique(iterations, return_inverse=True)[1], np.array(list(counts.values()))
        rows = _per_expert(rows, layers, options)
        loads = np.zeros((step.max() + 1, layers.max() + 1, rows.shape[1]), dtype=rows.dtype)
        loads[step, layers] = rows
        data = of_whole_decoder(instance_of(source, options, "loads", loads))
    add_pass_size(data, rows.sum(axis=1), named_model(options).experts_per_token)
    if len(set(layers)) - 1 == named_model(options).layers:
        data["model"]["layers"] = len(set(layers))
        data.comments["model"] = "The last layer is assumed to be the multi-token prediction layer."
    return data


def _per_expert(counts: NDArray[Any], layers: IntArray, options: Options) -> NDArray[Any]:
    """Return tokens [n, experts], and note how they were read.

    `counts` [n, slots or experts] are as recorded, and `layers` [n] are their decoder layers.
    """
    width = counts.shape[1]
    stated = options.choice("counts", ("slots", "experts"), "") if "counts" in options else None
    if stated == "experts":
        return counts
    if "placement" not in options:
        experts = options.whole(
            "experts", named_model(options).experts or width, least=1, most=MAX_SIZE
        )
        if stated == "slots" or width > experts:
            message = f"it is needed to map the counts of {width} slots to experts"
            raise options.refuse("placement", message, _GIVE_PLACEMENT)
        note(
            f"Assumed: no load balancer was on, so the {width} counts of a layer are of experts. "
            "Otherwise they are of slots: give its file as the option `placement`."
        )
        return counts
    path = Path(options.text("placement", ""))
    placement = maps.read_placement(path)
    slots = placement.shape[1]
    experts = int(placement.max()) + 1
    if width != slots:
        if width == experts and stated is None:
            note(f"The {width} counts of a layer are of experts, not of the {slots} slots.")
            return counts
        message = f"it has {slots} slots in a layer, and the recording has {width}"
        raise options.refuse("placement", message, _GIVE_PLACEMENT)
    recorded = np.unique(layers).tolist()
    placed = _placed_layers(path, len(placement), recorded, options)
    if missing := [layer for layer in recorded if layer not in placed]:
        message = f"it lacks layer {missing[0]} of the recording"
        raise options.refuse("placement", message, _GIVE_PLACEMENT)
    tokens = by_expert(placement[np.searchsorted(placed, layers)], experts, counts)
    note(f"The counts of {slots} slots are mapped to {experts} experts through `{path.name}`.")
    return tokens.astype(counts.dtype)


def _placed_layers(path: Path, rows: int, recorded: list[int], options: Options) -> list[int]:
    """Return the decoder layer of each of the `rows` of a static placement, ascending."""
    import yaml

    if path.suffix.lower() not in (".yaml", ".yml"):
        return recorded if rows == len(recorded) else list(range(rows))
    settings = yaml.safe_load(decode(read_bytes(path)))
    if settings.get("layer_updates_per_iter"):
        message = "`layer_updates_per_iter` is above 0, so experts changed slots while recording"
        fix = "Record with it at 0; if the load balancer was off, give `--option counts=experts`."
        raise options.refuse("placement", message, fix)
    return sorted(map(int, settings["initial_global_assignments"]))


def _tensors(raw: bytes) -> Iterator[tuple[tuple[int, int], NDArray[Any]]]:
    """Yield the vectors of a safetensors file: 8 bytes of length, a JSON header, the numbers."""
    start = 8 + int.from_bytes(raw[:8], "little")
    if start > len(raw):
        raise ValueError("the file is truncated or not a safetensors file")
    header = json.loads(raw[8:start], object_pairs_hook=unique_keys)
    header.pop("__metadata__", None)
    for name, entry in header.items():
        key, (begin, end) = re.fullmatch(r"(\d{1,15})_(\d{1,3})", name), entry["data_offsets"]
        if key is None or entry["dtype"] not in _TYPES:
            raise ValueError(f"the tensor name `{name}` is not of the form `iteration_layer`")
        tokens = np.frombuffer(raw[start + begin : start + end], _TYPES[entry["dtype"]])
        if [len(tokens)] != entry["shape"]:
            raise ValueError(f"the tensor `{name}` is truncated or not a vector")
        yield (int(key[1]), int(key[2])), tokens.astype(np.result_type(tokens, np.int64))
