"""Maps the weight matrices of a model to its linear modules in Hugging Face `transformers`.

LoRA adapters are selected by module name, and one module may hold several matrices, such as a fused
`qkv_proj`. `hf_modules.toml` has tables of module names and saved activations. A table applies to
the models that meet the conditions under its key `when`, such as `{fused_projections = true}`. A
table without that key applies to the models whose `model_type` is the table's name.

A model's "family" is the merge of all tables that apply to it (`family_of`), and `projections_of`
lists the modules of one of its layers.
"""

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
"""For each matrix, a list of the tensor that it reads and then the adapter `targets` that select
it. For example, `down = ["activation", "down"]`."""
NAMED_TYPES = {name for name, table in FAMILIES.items() if "when" not in table}
"""The model types that cannot be recognised by their shape and settings."""


class Projection(NamedTuple):
    """A matrix of a layer, or a stack of them, that can have an adapter."""

    path: str
    """Within the layer, such as `self_attn.q_proj`."""
    kind: Literal["linear", "subclass", "parameter", "experts"]
    """`linear` is an `nn.Linear` and `subclass` derives from it. `parameter` is the `weight` of
    another module, and `experts` is the stacked weight of all routed experts."""
    targets: tuple[str, ...]
    """The values of `Adapter.targets` that select it."""
    source: str
    """The name of the tensor that it reads; matrices with the same `source` share their input."""
    inputs: int
    outputs: int
    matrices: int
    """How many of the model's matrices it holds, without those that no target selects."""

    def joined(self, other: "Projection") -> "Projection":
        """Return the one matrix that makes the outputs of both."""
        return self._replace(
            targets=self.targets + other.targets,
            outputs=self.outputs + other.outputs,
            matrices=self.matrices + other.matrices,
        )


@functools.lru_cache(maxsize=256)
def family_of(model: Transformer) -> Mapping[str, Any]:
    """Return the merge of the tables that apply to a model; later tables override earlier ones."""
    # The conditions also read `settings`. A model without them is assumed to use LayerNorm if it
    # has biases, as GPT-2 does, and RMSNorm otherwise.
    settings = model.settings or ModelSettings(norm="layer" if model.biases else "rms")
    with_settings = model.model_copy(update={"settings": settings})

    family: dict[str, Any] = {}
    for name, table in FAMILIES.items():
        conditions = table.get("when", {"model_type": name})
        if _satisfies(with_settings, conditions):
            family = merged(family, table)
    return family


def _satisfies(model: Transformer, conditions: Mapping[str, Any]) -> bool:
    """Return whether a model has the required value at each path, such as `settings.norm`.

    A required `True` accepts any value that is set, such as 8 experts. A required `False` accepts
    an unset value, such as `None`.
    """
    for path, required in conditions.items():
        value = attrgetter(path)(model)
        if required not in (value, bool(value)):
            return False
    return True


def projections_of(model: Transformer, matrices: list[Tensor]) -> tuple[Projection, ...]:
    """Return the modules that hold the matrices of one layer.

    A tensor's `kind` is its block of the layer, such as `attention` or `router`. A family has the
    module name of each block under `blocks`, that of each matrix under `matrices`, and the
    `Projection.kind` of its router under `router`.
    """
    family = family_of(model)

    # The gate of the shared experts is too small to be a listed tensor, but can have an adapter.
    has_router = any(tensor.kind == "router" for tensor in matrices)
    if has_router and model.settings and model.settings.router.shared_gate:
        gate = Tensor("router.shared_gate", shape=(1, model.hidden), cut=None, kind="router")
        matrices = [*matrices, gate]

    # Every matrix is an `nn.Linear`, except the routed experts and, in some families, the router.
    special_kinds = {"router.weight": family["router"], "experts": "experts"}
    by_path: dict[str, Projection] = {}
    for tensor in matrices:
        # A path joins the module of the block to that of the matrix: `self_attn` and `q_proj`.
        path = f"{family['blocks'][tensor.kind]}.{_entry(family['matrices'], tensor)}"
        source, *targets = _entry(_ROLES, tensor)
        outputs, inputs = tensor.shape[-2:]  # Routed experts have a further axis in front.
        projection = Projection(
            path=path,
            kind=_entry(special_kinds, tensor) or "linear",
            targets=tuple(targets),
            source=source,
            inputs=inputs,
            outputs=outputs,
            matrices=1 if targets else 0,
        )

        # Matrices with the same path are stored as one.
        if path in by_path:
            projection = by_path[path].joined(projection)
        by_path[path] = projection
    return tuple(by_path.values())


def _entry(table: Mapping[str, Any], tensor: Tensor) -> Any:
    """Look a tensor up by its whole name, else by its block, else by its name in the block.

    For `attention.query`, the keys are thus `attention.query`, `attention` and `query`.
    """
    for key in (tensor.name, *tensor.name.split(".")):
        if key in table:
            return table[key]
    return None
