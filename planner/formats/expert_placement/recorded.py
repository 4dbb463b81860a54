"""Builds an instance from recorded routing, with the options that all importers share.

A recording is an array of one of three kinds:

- `trace` [tokens, layers, k]: the experts that each token chose; the last axis is optional.
- `loads` [steps, layers, experts]: the tokens of each expert; the leading axes are optional.
- `transitions`: the tokens that went from each expert to each expert of the next layer.

What a recording does not say, such as the number of GPUs, comes from an option or is guessed. A
guess gets a comment in the instance file.

A *placement* is an array [layers, slots] of expert ids, negative in an empty slot. A slot holds one
copy of an expert on a GPU. Slots beyond the number of experts hold *redundant* copies (replicas).
"""

import math
from pathlib import Path
from typing import Any, get_args

import numpy as np
from numpy.typing import ArrayLike, NDArray
from pydantic import ValidationError

from planner.formats.expert_placement.maps import read_placement, stated_gpus
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData
from planner.models.descriptions import names
from planner.models.descriptions.catalog import lacks_shape, model_catalog
from planner.models.expert_placement.input.array_checks import amounts_of, ids_of
from planner.models.expert_placement.input.fields import (
    MAX_SIZE,
    MOVE_PRICE,
    Model,
    Split,
    Workload,
)
from planner.models.expert_placement.input.gpu_arrays import guessed_gpus
from planner.models.expert_placement.input.model_sizes import named_format, precision_fields

OPTIONS = {
    "model": "model name, such as `deepseek-v3` (default: take the sizes from the recording)",
    "experts": "routed experts per layer, for a trace without `model`",
    "gpus": (
        "size of the expert-parallel group (default: as the placement states, else 8, or fewer if "
        "needed to divide the slots)"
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
_HOPPER = "SGLang's flags will be for Hopper GPUs. For others, replace `topology` by a `cluster`."
_GUESSED_EXPERTS = "`experts` follows from the highest id in the trace: check it."
MAX_INLINE_SIZE = 500
"""The most entries of an array in the instance file; a larger array gets a file of its own."""


def named_model(options: Options) -> Model:
    """Return the model that the option `model` names; without the option, its sizes are `None`."""
    if "model" not in options:
        return Model()

    # Only the sizes count here. What else the name says is judged once `--set` has been applied.
    name = options.text("model", "")
    keys = names.matches(name, model_catalog())
    try:
        model = Model(name=keys[0] if len(keys) == 1 else name).completed()
    except ValidationError as error:
        first = error.errors()[0]
        fix = first.get("ctx", {}).get("fix", "Write the name of a model.")
        raise options.refuse("model", first["msg"], fix) from None

    # A pruned model lacks some of its parent's experts, so the recording must tell their number.
    return model.model_copy(update={"experts": None}) if lacks_shape(name) else model


def only_kind(indicated: list[str], options: Options) -> str:
    """Return the one kind of recording that a file's names indicate, or ask for the option."""
    if len(indicated) != 1:
        fix = "Give the option `kind=trace`, `loads` or `transitions`."
        raise options.refuse(
            "kind", "the file does not say whether it holds a trace, loads or transitions", fix
        )
    return indicated[0]


def instance_of(
    source: Path,
    options: Options,
    kind: str,
    array: NDArray[Any],
    *,
    placement: NDArray[Any] | None = None,
    split: Split = "even",
) -> InstanceData:
    """Return the instance whose workload is the recording `array` of the given `kind`.

    `placement` is the one under which the recording was made, and `split` the engine's rule for
    dividing tokens among replicas; options override both. An unusable array raises an exception
    such as `ValueError`, which the caller must turn into an input error.
    """
    _check_recording(kind, array)
    map_gpus = None
    if "placement" in options:
        placement = _given_placement(options, kind, array)
        map_gpus = stated_gpus(Path(options.text("placement", "")))

    model, model_comment = _model(options, kind, array, placement)
    experts = model["experts"]
    # `ids_of` checks the ids and converts them to 16 bits. A trace of single bytes stays as it is.
    if kind == "trace" and array.dtype.itemsize != 1:
        array = ids_of(array, kind, experts)

    placed_replicas = 0 if placement is None else max(placement.shape[1] - experts, 0)
    redundant = options.whole("redundant_experts", default=placed_replicas, least=0, most=MAX_SIZE)
    default_gpus = map_gpus or guessed_gpus(experts + redundant)
    gpus = options.whole("gpus", default=default_gpus, least=1, most=MAX_SIZE)
    if map_gpus is None and "gpus" in options:  # A guess is never written as a fact of the map.
        map_gpus = gpus

    data: dict[str, Any] = {
        "problem": "expert_placement",
        "schema_version": 2,
        "name": source.resolve().stem,
        "source": source.resolve().name,
        "model": model,
        # Under `context_coherent` a token goes straight from one layer's expert to the next one's.
        # Under `dispatch_combine` it returns to its own GPU after every layer.
        "runtime_model": "context_coherent" if kind == "transitions" else "dispatch_combine",
        "topology": {"gpus": gpus, "nodes": options.whole("nodes", 1, least=1, most=MAX_SIZE)},
        "workload": {kind: _inline_if_small(array)},
    }
    # A written objective counts as the user's choice, so it is left out where the default suits.
    if kind == "transitions":
        data["objective"] = "affinity"
    elif kind == "trace" and len(array) < 2 * Workload().batch_tokens:
        data["objective"] = "step_load"  # The default for a single step is `load`.

    comments = {"model": model_comment}
    if redundant or "redundant_experts" in options:
        data["limits"] = {"redundant_experts": redundant}

    rule = options.choice("split", get_args(Split), split)
    if rule != "even":
        data["split"] = rule
        comments["split"] = _SPLITS
    comments["topology"] = _HOPPER
    if map_gpus is None:
        comments["topology"] = f"The recording does not describe the GPUs: enter yours.\n{_HOPPER}"

    if placement is not None and _keeps_placement(options, placement, gpus):
        data["migration"] = {
            "placement": _inline_if_small(placement),
            "gpus": map_gpus,
            "relative_price": MOVE_PRICE,
        }
        comments["migration"] = "The current placement, on its `gpus`; null means `topology.gpus`."
    return InstanceData(data, comments=comments)


def add_pass_size(data: InstanceData, routed: ArrayLike, top_k: int | None) -> None:
    """Set `tokens_per_pass` to the size of the median forward pass, if `top_k` is known.

    `routed` has each pass's load in one layer, in which every token counts `top_k` times.
    """
    if top_k:
        counts = np.asarray(routed)
        pass_sizes = counts[counts > 0]
        data["workload"]["tokens_per_pass"] = math.ceil(np.median(pass_sizes) / top_k)
        data.comments["workload"] = "`tokens_per_pass` is the median pass of the ranks read."


def joined(windows: list[NDArray[Any]], kind: str = "loads") -> NDArray[Any]:
    """Return the steps or tokens of successive time windows as one array."""
    if kind == "loads":
        windows = [_with_all_axes(loads) for loads in windows]
    shapes = sorted({window.shape[1:] for window in windows})
    if len(shapes) > 1:
        raise ValueError(f"the windows differ in shape: {list(shapes[0])} and {list(shapes[1])}")
    return np.concatenate(windows)


def with_no_other_dense_layers(data: InstanceData) -> InstanceData:
    """Declare that the model has no dense layers, unless some were found in the recording.

    A *dense* layer has no experts. The recording must cover all layers of the model, so that each
    dense one appears in it as a layer without tokens.
    """
    if "name" not in data["model"]:  # A named model brings its own dense layers.
        data["model"].setdefault("dense_layers", [])
    return data


def _check_recording(kind: str, array: NDArray[Any]) -> None:
    """Raise an exception if the array cannot be a recording of this kind, or is empty."""
    is_numeric = array.dtype.kind in "iuf"
    min_axes = 1 if kind == "loads" else 2
    if not is_numeric or not min_axes <= array.ndim <= 3:
        raise ValueError(f"{array.dtype} of the shape {list(array.shape)} cannot be the {kind}")
    if kind != "trace":
        amounts_of(array, kind)  # Raises for a count that is negative or out of range.
    if not (array > 0).any():
        raise ValueError("no token was recorded")


def _given_placement(options: Options, kind: str, array: NDArray[Any]) -> NDArray[Any]:
    """Return the placement in the file that the option `placement` names."""
    placement = read_placement(Path(options.text("placement", "")))
    experts = int(placement.max()) + 1
    slots = placement.shape[1]

    # Loads must be counted per expert. Counts per slot are recognised only if the placement has
    # replicas and no empty slot.
    has_replicas = experts < slots
    has_empty_slot = placement.min() < 0
    has_load_per_slot = kind == "loads" and array.shape[-1] == slots
    if has_load_per_slot and has_replicas and not has_empty_slot:
        message = f"it has {experts} experts, and the loads count its {slots} slots"
        raise options.refuse("placement", message, "Add up the replicas of each expert.")
    return placement


def _keeps_placement(options: Options, placement: NDArray[Any], gpus: int) -> bool:
    """Return whether the instance should start from this placement."""
    if "placement" in options:  # The user gave it.
        return True

    # A recorded placement whose slots do not divide among the GPUs must have run on other GPUs.
    slots: int = placement.shape[1]
    return slots % gpus == 0


def _recorded_experts(kind: str, array: NDArray[Any], placement: NDArray[Any] | None) -> int:
    """Return the number of experts per layer that a recording implies."""
    if kind == "trace":
        # A trace has only the ids that tokens chose, so a placement is the better source of ids.
        highest_id = int((array if placement is None else placement).max())
        return min(highest_id + 1, MAX_SIZE)

    # Loads and transitions have an entry for each expert on their last axis.
    experts: int = array.shape[-1]
    return experts


def _model(
    options: Options, kind: str, array: NDArray[Any], placement: NDArray[Any] | None
) -> tuple[dict[str, Any], str]:
    """Return the instance's field `model`, and a comment on what was guessed."""
    named = named_model(options)
    recorded_experts = _recorded_experts(kind, array, placement)
    default_experts = named.experts or recorded_experts
    experts = options.whole("experts", default_experts, least=1, most=MAX_SIZE)
    has_stated_experts = named.experts or "experts" in options
    is_guessed = kind == "trace" and placement is None and not has_stated_experts

    if named.name is not None:
        name = options.text("model", "")
        precision: dict[str, Any] = {"weight_format": "other"}  # The loader asks for its width.
        if named_format(name) != "other":
            precision = precision_fields(name, {})
        comment = _GUESSED_EXPERTS if is_guessed else ""
        return {"name": named.name, "experts": experts, **precision}, comment

    model: dict[str, Any] = {"experts": experts}
    guesses = []
    if is_guessed:
        guesses.append(_GUESSED_EXPERTS)
    if kind != "transitions" and (dense := _layers_without_tokens(kind, array)):
        model["dense_layers"] = dense
        guesses.append("Layers that received no tokens are assumed to be dense.")
    return model, "\n".join(guesses)


def _layers_without_tokens(kind: str, array: NDArray[Any]) -> list[int]:
    """Return the layers in which a trace or loads have no positive entry."""
    # With all three axes, the layer is the middle one in both kinds.
    full = np.atleast_3d(array) if kind == "trace" else _with_all_axes(array)
    has_tokens = (full > 0).any(axis=(0, 2))
    layers: list[int] = np.flatnonzero(~has_tokens).tolist()
    return layers


def _with_all_axes(loads: NDArray[Any]) -> NDArray[Any]:
    """Return loads as [steps, layers, experts], adding the leading axes that they lack."""
    return np.array(loads, ndmin=3, copy=None)


def _inline_if_small(array: NDArray[Any]) -> Any:
    """Return a small array as a list, which the writer puts into the instance file itself."""
    return array.tolist() if array.size <= MAX_INLINE_SIZE else array
