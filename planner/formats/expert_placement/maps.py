"""What all placement files share: they are read back before they count as written."""

import logging
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.expert_placement.files import read_bytes, read_values, reading
from planner.formats.options import MissingOptionError, Options
from planner.loading.data_files.npz import read_npy, read_npz
from planner.loading.documents.document import from_text
from planner.loading.documents.text import decode
from planner.loading.output import write_file
from planner.models.base.arrays import IntArray
from planner.models.base.errors import AuditError, CapabilityError
from planner.models.base.rounding import agrees
from planner.models.expert_placement.costs.memory import does_not_fit
from planner.models.expert_placement.costs.objectives import total_cost
from planner.models.expert_placement.evaluation.violations import malformations
from planner.models.expert_placement.input.array_checks import ids_of
from planner.models.expert_placement.input.fields import MAX_SIZE
from planner.models.expert_placement.input.model_sizes import named_sizes
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View, holdings

log = logging.getLogger(__name__)

PROBLEMS = ("expert_placement",)
DENSE = {
    "dense_layers": "number of leading dense layers; required if the model does not specify it"
}


def placement_of(
    result: Any, view: View, *, filled: bool = True, distinct: bool = False
) -> IntArray:
    """Return the plan as [L, G, c]; raises `CapabilityError` for what a loader would misread."""
    if result.plan is None:
        raise CapabilityError(f"the result is {result.status}: it has no placement to export")
    if violation := next(malformations(view, result.plan), None):
        raise CapabilityError(
            f"no engine can run this placement: [{violation.code}] {violation.where}"
        )
    if shortfall := does_not_fit(view, result.metrics.get("memory_per_gpu")):
        raise CapabilityError(shortfall)
    placed: IntArray = result.plan.by_gpu(view)
    if filled and (placed < 0).any():
        raise CapabilityError(
            "the plan has empty slots, which this format cannot express; plan with as many slots "
            "as experts and replicas, or export `omniplacement` or `table`"
        )
    if distinct and holdings(placed, view.experts).sum() < (placed >= 0).sum():
        raise CapabilityError(
            "a GPU holds an expert twice, which this format cannot express; plan with "
            "`limits.distinct_gpus: true` and a method that respects it"
        )
    return placed


def need_whole_model(view: View, *, may_have_more: bool = False) -> None:
    """Refuse a plan with other sizes than its model has: loaders do not notice."""
    known = named_sizes(view.model.name)
    if not known:
        return
    layers = min(view.layers, known["layers"]) if may_have_more else view.layers
    if (layers, view.experts) != (known["layers"], known["experts"]):
        raise CapabilityError(
            f"the plan has {view.layers} layers of {view.experts} experts, {view.model.name} has "
            f"{known['layers']} of {known['experts']}; plan all of them, or remove `model.name`"
        )


def decoder_rows(view: View, options: Options) -> tuple[IntArray, int]:
    """Return the number of each MoE layer in the decoder, and how many layers that has."""
    model, first = view.model, options.whole("dense_layers", 0, least=0, most=MAX_SIZE)
    if model.name is not None or model.dense_layers is not None:
        dense = len(set(model.dense_layers or ()))
        if "dense_layers" in options and first != dense:
            raise options.refuse("dense_layers", f"the model has {dense}", "Leave the option out.")
        return view.decoder_layers, view.layers + dense
    if "dense_layers" not in options:
        raise MissingOptionError(
            "this format counts dense layers too, and the model does not say which it has; give "
            "`--option dense_layers=N` (0 for none), `model.dense_layers` or `model.name`"
        )
    return first + np.arange(view.layers), first + view.layers


def save(
    result: Any, view: View, path: Path, content: str | bytes, read: Callable[[Path], IntArray]
) -> list[Path]:
    """Write a file once `read` finds in it the plan's experts on the plan's GPUs, at its cost."""
    raw, placed = (
        content.encode() if isinstance(content, str) else content,
        result.plan.by_gpu(view),
    )
    with tempfile.TemporaryDirectory() as folder:
        draft = Path(folder) / "placement"
        draft.write_bytes(raw)  # Also in a dry run, where `write_file` does nothing.
        back = Placement(experts=read(draft))
    if (
        any(malformations(view, back))
        or (np.sort(back.by_gpu(view)) != np.sort(placed)).any()
        or not agrees(total_cost(view, back.by_gpu(view)), total_cost(view, placed))
    ):
        raise AuditError(f"`{path}` would not read back as the plan, and was not written")
    write_file(path, raw)
    if view.fields.workload.is_synthetic:
        log.warning("This map fits synthetic loads. Plan on a recording before you deploy it.")
    if result.plan.shares is not None:
        log.warning("The file holds the placement only, not the shares of `split: uneven`.")
    if view.fields.topology.failed_gpus:
        log.warning("The file numbers the %d working GPUs from 0, in their order.", view.gpus)
    return [path]


def from_json(path: Path) -> IntArray:
    """Return the rows of a map of SGLang, vLLM, vLLM-Ascend or EPLB."""
    values = read_values(path)
    if isinstance(values, dict) and "layer_list" in values:
        layers = [layer["device_list"] for layer in values["layer_list"]]
        rows = np.array([[device["device_expert"] for device in layer] for layer in layers])
        return rows.reshape(len(rows), -1)
    if isinstance(values, dict):
        values = values.get("target", values)
        values = values["phy2log" if "phy2log" in values else "physical_to_logical_map"]
    return np.atleast_2d(np.asarray(values))


def from_yaml(path: Path) -> IntArray:
    """Return the rows of a placement of TensorRT-LLM."""
    document = from_text(decode(read_bytes(path)), str(path)).with_unique_keys()
    layers = document.data["initial_global_assignments"]
    return np.array([layers[layer] for layer in sorted(layers, key=int)])


def from_npz(path: Path) -> IntArray:
    """Return the rows of vLLM's initial placement, in the order of their layers."""
    arrays = read_npz(read_bytes(path), path.name)[0]
    rows, (layers, order) = arrays["phys2log"], np.unique(arrays["layer_ids"], return_index=True)
    if not rows.shape[:1] == layers.shape == arrays["layer_ids"].shape:
        raise ValueError("`layer_ids` must name a different layer for each row of `phys2log`")
    return rows[order]


def from_pattern(path: Path, slots: int | None = None) -> IntArray:
    """Return the rows of an `.npy` file: these themselves, or a pattern [GPUs, L, E] of 0 and 1."""
    array = read_npy(read_bytes(path), path.name)[0]["array"]
    if array.ndim != 3:
        return array
    if not np.isin(array, (0, 1)).all():
        raise ValueError("an array with three axes must be a pattern of 0 and 1")
    held = array.swapaxes(0, 1) > 0
    ids = np.argsort(~held, axis=2, kind="stable")[:, :, : slots or held.sum(axis=2).max()]
    return np.where(np.take_along_axis(held, ids, axis=2), ids, -1).reshape(len(held), -1)


def read_placement(path: Path) -> IntArray:
    """Return the rows [layers, slots] of an engine's placement file; raises `InputError`."""
    readers: dict[str, Callable[[Path], IntArray]] = {
        ".yaml": from_yaml,
        ".yml": from_yaml,
        ".npy": from_pattern,
        ".npz": from_npz,
    }
    with reading(path, "a placement of SGLang, TensorRT-LLM, vLLM, EPLB or OmniPlacement"):
        rows = readers.get(path.suffix.lower(), from_json)(path)
        if rows.ndim != 2 or not rows.size:
            raise ValueError(f"the map has the shape {list(rows.shape)}, not [layers, slots]")
        if rows.dtype.kind in "OSU":
            raise ValueError("the map holds text or empty values where expert numbers belong")
        return ids_of(rows, "placement", MAX_SIZE).astype(np.int64)
