"""The linear modules of a model in `transformers`, after `hf_modules.toml`."""

import functools
import tomllib
from collections.abc import Mapping
from importlib import resources
from operator import attrgetter
from typing import Any, Literal, NamedTuple

from planner.models.descriptions.settings import ModelSettings, merged
from planner.models.descriptions.tensors import Tensor
from planner.models.descriptions.transformer import Transformer

_FILE = resources.files("planner.models.descriptions") / "hf_modules.toml"
FAMILIES = tomllib.loads(_FILE.read_text(encoding="utf-8"))
_ROLES = FAMILIES.pop("roles")
NAMED_TYPES = {name for name, table in FAMILIES.items() if "when" not in table}
"""The model types that cannot be recognised by their shape and settings."""


class Projection(NamedTuple):
    """A matrix of a layer, or a stack of them, that can have an adapter."""

    path: str
    """Within the layer, such as `self_attn.q_proj`."""
    kind: Literal["linear", "subclass", "parameter", "experts"]
    """The first two are an `nn.Linear`; `parameter` is the `weight` of another module."""
    targets: tuple[str, ...]
    """The values of `Adapter.targets` that select it."""
    source: str
    """Names the tensor that it reads."""
    inputs: int
    outputs: int
    matrices: int
    """How many matrices with `targets` it holds."""

    def joined(self, other: "Projection") -> "Projection":
        """Return the one matrix that makes the outputs of both."""
        return self._replace(
            targets=self.targets + other.targets,
            outputs=self.outputs + other.outputs,
            matrices=self.matrices + other.matrices,
        )


@functools.lru_cache(maxsize=256)
def family_of(model: Transformer) -> Mapping[str, Any]:
    """Return the merged tables that apply to a model."""
    settings = model.settings or ModelSettings(norm="layer" if model.biases else "rms")
    complete = model.model_copy(update={"settings": settings})
    family: dict[str, Any] = {}
    for name, table in FAMILIES.items():
        wanted = table.get("when", {"model_type": name})
        found = {field: attrgetter(field)(complete) for field in wanted}
        if all(wanted[field] in (value, bool(value)) for field, value in found.items()):
            family = merged(family, table)
    return family


def projections_of(model: Transformer, matrices: list[Tensor]) -> tuple[Projection, ...]:
    """Return the modules that hold the matrices of one layer."""
    family = family_of(model)
    has_router = any(tensor.kind == "router" for tensor in matrices)
    if has_router and model.settings and model.settings.router.shared_gate:
        matrices = [*matrices, Tensor("router.shared_gate", (1, model.hidden), None, "router")]
    kinds = {"router.weight": family["router"], "experts": "experts"}
    found: dict[str, Projection] = {}
    for tensor in matrices:
        path = f"{family['blocks'][tensor.kind]}.{_entry(family['matrices'], tensor)}"
        kind: Any = _entry(kinds, tensor) or "linear"
        source, *targets = _entry(_ROLES, tensor)
        outputs, inputs = tensor.shape[-2:]
        each = Projection(path, kind, tuple(targets), source, inputs, outputs, int(bool(targets)))
        found[path] = found[path].joined(each) if path in found else each
    return tuple(found.values())


def _entry(table: Mapping[str, Any], tensor: Tensor) -> Any:
    """Look a tensor up by its whole name, else by its block, else by its name in the block."""
    return next((table[x] for x in (tensor.name, *tensor.name.split(".")) if x in table), None)
