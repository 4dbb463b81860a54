"""Responses of vLLM and SGLang with `--enable-return-routed-experts`.

Both give [tokens, decoder layers, k] in base64: vLLM as an `.npy` file, SGLang as raw int32. SGLang
does so only for requests with `return_routed_experts: true`.
"""

# A file holds any number of JSON responses, with the key at any depth:
#
#     {"choices": [{"text": "...", "routed_experts": "k05VTVBZ..."}]}
#     data: {"meta_info": {"routed_experts": "AwAAAAcAAAA..."}}
#
# Each token has the ids of the k experts that it chose in each layer.

import base64
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.formats.accounting import note, note_unused_keys
from planner.formats.expert_placement import maps
from planner.formats.expert_placement.files import read_bytes, reading, sources
from planner.formats.expert_placement.recorded import (
    OPTIONS,
    instance_of,
    named_model,
    with_no_other_dense_layers,
)
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.pasted import pasted_text
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.loading.data_files.npz import read_npy
from planner.loading.documents.json_reader import unique_keys
from planner.models.expert_placement.input.fields import MAX_SIZE, Split

FORMAT = Format(
    name="routed-experts",
    summary=(
        "vLLM or SGLang responses with `routed_experts`: JSON, JSON Lines, or a folder of them."
    ),
    problems=maps.PROBLEMS,
    suffixes=(".json", ".jsonl"),
    read=f"{__name__}:read",
    signature="planner.formats.expert_placement.routed_experts:signature",
    options={
        **OPTIONS,
        "decoder_layers": "for SGLang without `model`: number of layers, including dense ones",
        "experts_per_token": "for SGLang without `model`: the router's top-k",
    },
)

_EXPECTED = (
    "responses of a server that runs with --enable-return-routed-experts (each request to SGLang "
    "also needs `return_routed_experts: true`)"
)
_NPY_IN_BASE64 = base64.b64encode(np.lib.format.MAGIC_PREFIX).decode()
_RAW_ID = np.dtype("<i4")
_BETWEEN = re.compile(r"(?:\s+|data:|\[DONE\])*")
"""What stands between responses: white space, and `data:` or `[DONE]` in server-sent events."""


def signature(sample: Sample) -> Match:
    """Match responses with the key `routed_experts`."""
    responses = sample.inside("*.json", "*.jsonl")
    # The value must be a string or a list, as in `"routed_experts": "k05V`. That excludes
    # `"n_routed_experts": 256`, a count in model configurations.
    return Match.of(responses.has(r'routed_experts"\s*:\s*["\[]'))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance with the tokens of all responses in their order; raises `InputError`."""
    traces: list[NDArray[Any]] = []
    unused_keys: set[str] = set()
    # How the replicas of an expert share its tokens: evenly, or each token goes to the nearest.
    split: Split = "even"

    for path in sources(source, "*.json", "*.jsonl"):
        with reading(path, expected=_EXPECTED):
            for line, response in _responses(pasted_text(read_bytes(path))):
                with reading(path, expected=_EXPECTED, line=line):
                    for value in _routed_experts(response, unused_keys):
                        if _is_from_sglang(value):
                            split = "nearest"  # SGLang's rule for choosing among replicas.
                        token_shape = traces[0].shape[1:] if traces else None
                        traces.append(_trace_of(value, options, token_shape))

    with reading(source, _EXPECTED):
        if not traces:
            raise ValueError("no response has `routed_experts`")
        note_unused_keys(sorted(unused_keys - {"routed_experts"}), is_warning=False)
        note(f"Responses with routed experts: {len(traces)}.", is_warning=False)
        data = instance_of(source, options, "trace", np.concatenate(traces), split=split)
        return with_no_other_dense_layers(data)


def _responses(text: str) -> Iterator[tuple[int, Any]]:
    """Yield the JSON values that follow one another in a text, each with its first line."""
    decoder = json.JSONDecoder(object_pairs_hook=unique_keys)
    line = 1
    start = end = 0  # The position of the latest response in the text.
    while True:
        separator = _BETWEEN.match(text, end)
        if separator is None or separator.end() >= len(text):
            return

        line += text.count("\n", start, separator.end())
        start = separator.end()
        response, end = decoder.raw_decode(text, start)
        yield line, response


def _routed_experts(value: Any, unused_keys: set[str]) -> Iterator[Any]:
    """Yield the routed experts at any depth, and add the keys without any to `unused_keys`."""
    if isinstance(value, list):
        for item in value:
            yield from _routed_experts(item, unused_keys)
    elif isinstance(value, dict):
        for key, item in value.items():
            if key.endswith("routed_experts") and item:
                yield item
            elif nested := list(_routed_experts(item, unused_keys)):
                yield from nested
            else:
                unused_keys.add(key)


def _is_from_sglang(value: Any) -> bool:
    return isinstance(value, str) and not value.lstrip().startswith(_NPY_IN_BASE64)


def _trace_of(value: Any, options: Options, token_shape: tuple[int, ...] | None) -> NDArray[Any]:
    """Return the ids [tokens, layers, k] of one response, given as base64 or as nested lists.

    `token_shape` is the (layers, k) of the earlier responses, and `None` for the first.
    """
    if isinstance(value, str):
        raw = base64.b64decode("".join(value.split()), validate=True)
        trace = _from_bytes(raw, options, token_shape)
    else:
        trace = np.asarray(value)

    if trace.ndim != 3 or token_shape not in (None, trace.shape[1:]):
        expected = "{}, {}".format(*(token_shape or ("layers", "k")))
        raise ValueError(f"the ids have the shape {list(trace.shape)}, not [tokens, {expected}]")
    return trace


def _from_bytes(raw: bytes, options: Options, token_shape: tuple[int, ...] | None) -> NDArray[Any]:
    """Decode vLLM's `.npy` file, or SGLang's raw ids, which do not state their shape."""
    if raw.startswith(np.lib.format.MAGIC_PREFIX):
        arrays, _ = read_npy(raw, "routed_experts.npy")
        return arrays["array"]

    layers, top_k = token_shape or _token_shape_from_options(options)
    if len(raw) % (_RAW_ID.itemsize * layers * top_k):
        raise ValueError(
            f"{len(raw)} bytes are not a whole number of tokens with {layers} layers x {top_k} ids"
        )
    return np.frombuffer(raw, _RAW_ID).reshape(-1, layers, top_k)


def _token_shape_from_options(options: Options) -> tuple[int, int]:
    """Return the number of decoder layers and k, from their options or from the named model."""
    model = named_model(options)
    # `model.layers` counts only MoE layers, and `dense_layers` lists the others. Without the option
    # `model` both are `None`, and a default of 0 then means unknown.
    model_layers = (model.layers or 0) + len(model.dense_layers or ())
    layers = options.whole("decoder_layers", model_layers, least=1, most=MAX_SIZE)
    top_k = options.whole("experts_per_token", model.experts_per_token or 0, least=1, most=64)
    if not (layers and top_k):
        fix = "Give it, or the options `decoder_layers` and `experts_per_token`."
        raise options.refuse("model", "SGLang's responses do not include the shape of the ids", fix)
    return layers, top_k
