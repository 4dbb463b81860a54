"""Makes an instance of recorded routing and the options that all importers of it share."""

import math
from pathlib import Path
from typing import Any, get_args

import numpy as np
from numpy.typing import ArrayLike, NDArray
from pydantic import ValidationError

from planner.formats.expert_placement.maps import read_placement
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData
from planner.models.expert_placement.input.array_checks import amounts_of, ids_of
from planner.models.expert_placement.input.fields import MAX_SIZE, MOVE_PRICE, Goal, Model, Split

OPTIONS = {
    "model": "model name, such as `deepseek-v3` (default: take the sizes from the recording)",
    "experts": "routed experts per layer, for a trace without `model`",
    "gpus": (
        "size of the expert-parallel group (default: 8, or fewer if needed to divide the slots)"
    ),
    "nodes": "number of nodes that hold these GPUs (default: 1)",
    "redundant_experts": (
        "extra replicas per layer (default: as in the current placement, else the minimum)"
    ),
    "placement": "file with the current placement, in the format that the engine loads",
    "split": (
        "how the engine chooses among replicas (default: `nearest` for SGLang files, else `even`)"
    ),
}
_SPLITS = (
    "`nearest`: SGLang with an all-to-all backend such as DeepEP; it depends on `topology.nodes`.\n"
    "`even`: SGLang without such a backend, vLLM, TensorRT-LLM. `by_rank`: vLLM-Ascend."
)
INLINE = 500
"""Numbers of an array that is written into the instance; longer ones go beside it."""


def named_model(options: Options) -> Model:
    """Return the model of the option `model` with its sizes, or one without any."""
    try:
        return Model(name=options.text("model", "") if "model" in options else None).completed()
    except ValidationError as error:
        first = error.errors()[0]
        fix = first.get("ctx", {}).get("fix", "Write the name of a model.")
        raise options.refuse("model", first["msg"], fix) from None


def instance_of(
    source: Path,
    options: Options,
    kind: str,
    array: NDArray[Any],
    *,
    current: NDArray[Any] | None = None,
    split: Split = "even",
) -> InstanceData:
    """Return the instance whose workload has `array` as its `trace`, `loads` or `transitions`.

    `current` is the placement that the recording was made under, and `split` the rule of the engine
    that made it. Call it while `reading`.
    """
    if array.dtype.kind not in "iuf" or not 1 + (kind != "loads") <= array.ndim <= 3:
        raise ValueError(f"{array.dtype} of the shape {list(array.shape)} cannot be the {kind}")
    if kind != "trace":
        amounts_of(array, kind)
    if not (array > 0).any():
        raise ValueError("no token was recorded")
    if "placement" in options:
        current = _given_placement(options, kind, array)
    model, experts, guessed = _model(options, kind, array, current)
    if kind == "trace":
        array = array if array.dtype.itemsize == 1 else ids_of(array, kind, experts)
    in_force = 0 if current is None else max(current.shape[1] - experts, 0)
    spare = options.whole("redundant_experts", in_force, least=0, most=MAX_SIZE)
    gpus = options.whole("gpus", math.gcd(experts + spare, 8), least=1, most=MAX_SIZE)
    data: dict[str, Any] = {
        "problem": "expert_placement",
        "schema_version": 1,
        "name": source.resolve().stem,
        "source": source.resolve().name,
        "model": model,
        "runtime_model": "context_coherent" if kind == "transitions" else "dispatch_combine",
        "topology": {"gpus": gpus, "nodes": options.whole("nodes", 1, least=1, most=MAX_SIZE)},
        "workload": {kind: _stored(array)},
        "objective": _objective(kind, array),
    }
    if spare or "redundant_experts" in options:
        data["limits"] = {"redundant_experts": spare}
    comments = {"model": guessed}
    if (rule := options.choice("split", get_args(Split), split)) != "even":
        data["split"] = rule
        comments["split"] = _SPLITS
    if "gpus" not in options:
        comments["topology"] = "The recording does not describe the GPUs: enter yours."
    if current is not None and ("placement" in options or current.shape[1] % gpus == 0):
        data["migration"] = {"placement": _stored(current), "relative_price": MOVE_PRICE}
        comments["migration"] = "The current placement; remove it if it ran on other GPUs."
    return InstanceData(data, comments=comments)


def add_pass_size(data: InstanceData, routed: ArrayLike, top_k: int | None) -> None:
    """State `tokens_per_pass`, given each pass's `routed` tokens in a layer, if top-k is known."""
    if top_k:
        counts = np.asarray(routed)
        data["workload"]["tokens_per_pass"] = math.ceil(np.median(counts[counts > 0]) / top_k)
        data.comments["workload"] = "`tokens_per_pass` is the median pass of the ranks read."


def joined(windows: list[NDArray[Any]], kind: str = "loads") -> NDArray[Any]:
    """Return the steps or tokens of successive windows as one array."""
    parts = [np.array(each, ndmin=3, copy=None) if kind == "loads" else each for each in windows]
    if len(shapes := sorted({part.shape[1:] for part in parts})) > 1:
        raise ValueError(f"the windows differ in shape: {list(shapes[0])} and {list(shapes[1])}")
    return np.concatenate(parts)


def _objective(kind: str, array: NDArray[Any]) -> Goal:
    if kind == "transitions":
        return "affinity"
    has_steps = kind == "trace" or (array.ndim == 3 and array.any(axis=(1, 2)).sum() > 1)
    return "step_load" if has_steps else "load"


def _given_placement(options: Options, kind: str, array: NDArray[Any]) -> NDArray[Any]:
    current = read_placement(Path(options.text("placement", "")))
    placed = int(current.max()) + 1
    if kind == "loads" and current.min() >= 0 and placed < array.shape[-1] == current.shape[1]:
        message = f"it has {placed} experts, and the loads count its {array.shape[-1]} slots"
        raise options.refuse("placement", message, "Add up the replicas of each expert.")
    return current


def _stored(array: NDArray[Any]) -> Any:
    return array.tolist() if array.size <= INLINE else array


def _model(
    options: Options, kind: str, array: NDArray[Any], current: NDArray[Any] | None
) -> tuple[dict[str, Any], int, str]:
    """Return the field `model`, its experts, and a comment on what was guessed."""
    named = named_model(options)
    seen = int((array if current is None else current).max()) + 1
    experts = named.experts or (min(seen, MAX_SIZE) if kind == "trace" else array.shape[-1])
    experts = options.whole("experts", experts, least=1, most=MAX_SIZE)
    if named.name is not None:
        return {"name": named.name, "experts": experts}, experts, ""
    model: dict[str, Any] = {"experts": experts}
    guesses = []
    if kind == "trace" and current is None and "experts" not in options:
        guesses.append("`experts` follows from the highest id in the trace: check it.")
    if kind != "transitions":
        layers = np.atleast_3d(array) if kind == "trace" else np.array(array, ndmin=3, copy=None)
        if dense := np.flatnonzero(~(layers > 0).any(axis=(0, 2))).tolist():
            model["dense_layers"] = dense
            guesses.append("Layers that received no tokens are assumed to be dense.")
    return model, experts, "\n".join(guesses)


def of_whole_decoder(data: InstanceData) -> InstanceData:
    """Return the instance of a recording with every decoder layer: no other one is dense."""
    if "name" not in data["model"]:
        data["model"].setdefault("dense_layers", [])
    return data
