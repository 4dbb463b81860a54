"""Responses of vLLM and SGLang with `--enable-return-routed-experts`.

Both give [tokens, decoder layers, k] in base64: vLLM as an `.npy` file, SGLang as raw int32.
"""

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
    of_whole_decoder,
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

_EXPECTED = "responses of a server that runs with --enable-return-routed-experts"
_NPY_IN_BASE64 = base64.b64encode(b"\x93NUMPY").decode()
_BETWEEN = re.compile(r"(?:\s+|data:|\[DONE\])*")
"""What stands between responses, in a stream of server-sent events too."""


def signature(sample: Sample) -> Match:
    """Match responses with the key `routed_experts`."""
    responses = sample.inside("*.json", "*.jsonl")
    # The value tells it from `n_routed_experts`, a count in model configurations.
    return Match.of(responses.has(r'routed_experts"\s*:\s*["\[]'))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance with the tokens of all responses in their order; raises `InputError`."""
    parts: list[NDArray[Any]] = []
    split: Split = "even"
    unused: set[str] = set()
    for path in sources(source, "*.json", "*.jsonl"):
        with reading(path, _EXPECTED):
            for line, document in _documents(pasted_text(read_bytes(path))):
                with reading(path, _EXPECTED, line):
                    for value in _fields(document, unused):
                        if isinstance(value, str) and not value.lstrip().startswith(_NPY_IN_BASE64):
                            split = "nearest"
                        parts.append(
                            _decoded(value, options, parts[0].shape[1:] if parts else None)
                        )
    with reading(source, _EXPECTED):
        if not parts:
            raise ValueError("no response has `routed_experts`")
        note_unused_keys(sorted(unused - {"routed_experts"}), is_warning=False)
        note(f"Responses with routed experts: {len(parts)}.", is_warning=False)
        data = instance_of(source, options, "trace", np.concatenate(parts), split=split)
        return of_whole_decoder(data)


def _documents(text: str) -> Iterator[tuple[int, Any]]:
    """Yield the JSON values that follow one another in a text, each with its line."""
    decoder, start, end, line = json.JSONDecoder(object_pairs_hook=unique_keys), 0, 0, 1
    while (between := _BETWEEN.match(text, end)) and between.end() < len(text):
        line, start = line + text.count("\n", start, between.end()), between.end()
        document, end = decoder.raw_decode(text, start)
        yield line, document


def _fields(value: Any, unused: set[str]) -> Iterator[Any]:
    """Yield the routed experts at any depth, and add the keys without any to `unused`."""
    for key, item in value.items() if isinstance(value, dict) else ():
        found = [item] if key.endswith("routed_experts") and item else list(_fields(item, unused))
        unused.update(() if found else [key])
        yield from found
    for item in value if isinstance(value, list) else ():
        yield from _fields(item, unused)


def _decoded(value: Any, options: Options, known: tuple[int, ...] | None) -> NDArray[Any]:
    """Return [tokens, layers, k]; the last two are `known` from the responses before."""
    if not isinstance(value, str):
        array = np.asarray(value)
    elif (raw := base64.b64decode("".join(value.split()), validate=True)).startswith(b"\x93NUMPY"):
        array = read_npy(raw, "routed_experts.npy")[0]["array"]
    else:
        layers, chosen = known or _shape(options)
        if len(raw) % (4 * layers * chosen):
            raise ValueError(
                f"{len(raw)} bytes are not a whole number of tokens with {layers} layers x "
                f"{chosen} ids"
            )
        array = np.frombuffer(raw, "<i4").reshape(-1, layers, chosen)
    if array.ndim != 3 or known not in (None, array.shape[1:]):
        wanted = "{}, {}".format(*(known or ("layers", "k")))
        raise ValueError(f"the ids have the shape {list(array.shape)}, not [tokens, {wanted}]")
    return array


def _shape(options: Options) -> tuple[int, int]:
    model = named_model(options)
    layers = (model.layers or 0) + len(model.dense_layers or ())
    layers = options.whole("decoder_layers", layers, least=1, most=MAX_SIZE)
    chosen = options.whole("experts_per_token", model.experts_per_token or 0, least=1, most=64)
    if not (layers and chosen):
        fix = "Give it, or the options `decoder_layers` and `experts_per_token`."
        raise options.refuse("model", "SGLang's responses do not include the shape of the ids", fix)
    return layers, chosen
