"""TensorRT-LLM's expert statistics: a safetensors file for each rank, keyed `iteration_layer`.

Under a load balancer TensorRT-LLM counts slots, not experts, and the files do not say which. Give
the balancer's file as `placement`: slots are mapped back to their experts, and replicas are added
up. Without it the counts are assumed to be of experts. A recording under online rebalancing
(`layer_updates_per_iter` above 0) cannot be mapped back and is refused.

The ranks' counts are added up. Without attention DP every rank counts all tokens, so files with
equal counts count once.
"""

# A safetensors file has 8 bytes with the length of a JSON header, that header, and the numbers:
#
#     {"100_3": {"dtype": "I64", "shape": [256], "data_offsets": [0, 2048]},
#      "100_4": {"dtype": "I64", "shape": [256], "data_offsets": [2048, 4096]}}
#
# The vector `100_3` has the tokens of each expert or slot in iteration 100 and decoder layer 3.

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
    with_no_other_dense_layers,
)
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.loading.documents.json_reader import unique_keys
from planner.loading.documents.text import decode
from planner.models.base.arrays import IntArray
from planner.models.expert_placement.costs.replicas import sum_by_expert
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
_HEADER_START = 8
_TYPES = {"I32": "<i4", "I64": "<i8", "F32": "<f4", "F64": "<f8"}
_GIVE_PLACEMENT = "Give the load balancer's file of the recorded run as the option `placement`."


def signature(sample: Sample) -> Match:
    """Match a safetensors header whose tensors are named `iteration_layer`."""
    # `head` is the start of the file, or of one in the folder. The pattern finds `"100_3": {"`.
    header = sample.inside("*.safetensors").head[_HEADER_START:]
    return Match.of(header.startswith(b"{") and re.search(rb'"\d+_\d+"\s*:\s*\{\s*"', header))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance of a recording; raises `InputError`."""
    counts = _summed_counts(sources(source, "*.safetensors"))

    with reading(source, _EXPECTED):
        if len({len(tokens) for tokens in counts.values()}) != 1:
            raise ValueError("there are no counts, or their lengths differ")

        # These arrays have one row per tensor. The recorded iterations become the steps 0, 1, ...
        iterations, layers = np.array(list(counts)).T
        _, steps = np.unique(iterations, return_inverse=True)
        tensors = np.array(list(counts.values()))
        expert_tokens = _per_expert(tensors, layers, options)

        # [steps, decoder layers, experts]. Dense layers have no tensor, and stay zero.
        shape = (steps.max() + 1, layers.max() + 1, expert_tokens.shape[1])
        loads = np.zeros(shape, dtype=expert_tokens.dtype)
        loads[steps, layers] = expert_tokens
        data = with_no_other_dense_layers(instance_of(source, options, "loads", loads))

    model = named_model(options)
    add_pass_size(data, routed=expert_tokens.sum(axis=1), top_k=model.experts_per_token)

    layer_count = len(set(layers))
    has_extra_layer = model.layers is not None and layer_count == model.layers + 1
    if has_extra_layer:
        data["model"]["layers"] = layer_count
        data.comments["model"] = "The last layer is assumed to be the multi-token prediction layer."
    return data


def _summed_counts(paths: list[Path]) -> dict[tuple[int, int], NDArray[Any]]:
    """Return the counts by iteration and layer, summed over the ranks that differ."""
    counts: dict[tuple[int, int], NDArray[Any]] = {}
    rank_hashes: set[int] = set()
    for path in paths:
        with reading(path, _EXPECTED):
            tensors = list(_tensors(read_bytes(path)))

            # Whole files are compared, because single layers of a small batch can agree by chance.
            rank_hash = hash(frozenset((key, tokens.tobytes()) for key, tokens in tensors))
            if rank_hash in rank_hashes:
                continue
            rank_hashes.add(rank_hash)

            for key, tokens in tensors:
                counts[key] = counts.get(key, 0) + tokens

    if len(rank_hashes) < len(paths):
        note("Ranks with equal counts, as without attention DP, count once.")
    return counts


def _per_expert(counts: NDArray[Any], layers: IntArray, options: Options) -> NDArray[Any]:
    """Return tokens [n, experts], and note how they were read.

    `counts` [n, slots or experts] are as recorded, and `layers` [n] are their decoder layers.
    """
    counted = options.choice("counts", ("slots", "experts"), "") if "counts" in options else None
    if counted == "experts":
        return counts
    if "placement" in options:
        return _through_placement(counts, layers, options, must_be_slots=counted == "slots")

    columns = counts.shape[1]
    default_experts = named_model(options).experts or columns
    experts = options.whole("experts", default_experts, least=1, most=MAX_SIZE)
    if counted == "slots" or columns > experts:
        message = f"it is needed to map the counts of {columns} slots to experts"
        raise options.refuse("placement", message, _GIVE_PLACEMENT)
    note(
        f"Assumed: no load balancer was on, so the {columns} counts of a layer are of experts. "
        "Otherwise they are of slots: give its file as the option `placement`."
    )
    return counts


def _through_placement(
    counts: NDArray[Any], layers: IntArray, options: Options, *, must_be_slots: bool
) -> NDArray[Any]:
    """Add up the slots of each expert, as the file of the option `placement` assigns them."""
    path = Path(options.text("placement", ""))
    placement = maps.read_placement(path)  # [layers, slots]: the expert in each slot.
    slots = placement.shape[1]
    experts = int(placement.max()) + 1

    columns = counts.shape[1]
    if columns != slots:
        if columns == experts and not must_be_slots:
            note(f"The {columns} counts of a layer are of experts, not of the {slots} slots.")
            return counts
        message = f"it has {slots} slots in a layer, and the recording has {columns}"
        raise options.refuse("placement", message, _GIVE_PLACEMENT)

    recorded_layers = np.unique(layers).tolist()
    placed_layers = _placed_layers(path, len(placement), recorded_layers, options)
    if missing := [layer for layer in recorded_layers if layer not in placed_layers]:
        message = f"it lacks layer {missing[0]} of the recording"
        raise options.refuse("placement", message, _GIVE_PLACEMENT)

    # Row i of `counts` [n, slots] is summed by the experts in `placement[placement_row[i]]`.
    placement_row = np.searchsorted(placed_layers, layers)
    tokens = sum_by_expert(placement[placement_row], experts, counts)
    note(f"The counts of {slots} slots are mapped to {experts} experts through `{path.name}`.")
    return tokens.astype(counts.dtype)


def _placed_layers(
    path: Path, row_count: int, recorded_layers: list[int], options: Options
) -> list[int]:
    """Return the decoder layer of each row of a static placement, in ascending order."""
    import yaml

    # Layer numbers are read only from TensorRT-LLM's own file. The rows of any other are taken to
    # be the recorded layers if there are as many, and otherwise all decoder layers.
    if path.suffix.lower() not in (".yaml", ".yml"):
        return recorded_layers if row_count == len(recorded_layers) else list(range(row_count))

    settings = yaml.safe_load(decode(read_bytes(path)))
    if settings.get("layer_updates_per_iter"):
        message = "`layer_updates_per_iter` is above 0, so experts changed slots while recording"
        fix = "Record with it at 0; if the load balancer was off, give the option `counts=experts`."
        raise options.refuse("placement", message, fix)
    return sorted(map(int, settings["initial_global_assignments"]))


def _tensors(raw: bytes) -> Iterator[tuple[tuple[int, int], NDArray[Any]]]:
    """Yield each vector of a safetensors file with its iteration and layer."""
    data_start = _HEADER_START + int.from_bytes(raw[:_HEADER_START], "little")
    if data_start > len(raw):
        raise ValueError("the file is truncated or not a safetensors file")
    header = json.loads(raw[_HEADER_START:data_start], object_pairs_hook=unique_keys)
    header.pop("__metadata__", None)

    for name, entry in header.items():
        begin, end = entry["data_offsets"]
        numbers = re.fullmatch(r"(\d{1,15})_(\d{1,3})", name)  # As in `100_3`.
        if numbers is None or entry["dtype"] not in _TYPES:
            raise ValueError(f"the tensor name `{name}` is not of the form `iteration_layer`")
        iteration, layer = map(int, numbers.groups())

        tokens = np.frombuffer(raw[data_start + begin : data_start + end], _TYPES[entry["dtype"]])
        if [len(tokens)] != entry["shape"]:
            raise ValueError(f"the tensor `{name}` is truncated or not a vector")
        # 64 bits leave space for the sum over the ranks.
        yield (iteration, layer), tokens.astype(np.result_type(tokens, np.int64))
