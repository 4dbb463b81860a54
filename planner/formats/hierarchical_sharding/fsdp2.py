"""A Python file that shards a model with PyTorch FSDP2 according to the plan.

Each mesh has the dimensions `replicate` and `shard`. Groups of consecutive ranks give a plain
two-dimensional mesh; other groups, including those of experts, permute the ranks.
`reshard_after_forward` is `True` (free after forward), `False` (keep), or the number of consecutive
ranks in `shard` that hold the secondary copy.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.hierarchical_sharding import frameworks
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding
    from planner.models.hierarchical_sharding.plan import Sharding, ShardingPlan
    from planner.models.hierarchical_sharding.view import Layers, View
    from planner.results.result import Result

FORMAT = Format(
    name="fsdp2",
    summary="A Python file with the device meshes and `fully_shard` settings for PyTorch FSDP2.",
    problems=("hierarchical_sharding",),
    suffixes=(".py",),
    write="planner.formats.hierarchical_sharding.fsdp2:write",
    options={
        **frameworks.OPTIONS,
        "device": "device type of the mesh (default: `cuda`, which also covers ROCm)",
    },
    target=Target(
        program="PyTorch FSDP2",
        loaded_in=("PyTorch 2.13.0",),
        test="test_fsdp2.py::test_a_step_of_every_baseline",
        note="A training step on four ranks matches a single device.",
    ),
)


def write(
    result: "Result", instance: "HierarchicalSharding", path: Path, options: Options
) -> list[Path]:
    """Write the file; it imports torch alone and defines what a training script calls.

    Raises `CapabilityError` for a plan that FSDP2 cannot run, naming the nearest it can, and for
    number formats it does not have.
    """
    found = frameworks.choose("fsdp2", result, instance, options)
    device = options.text("device", "cuda")
    if not device.isidentifier():
        raise options.refuse("device", f"`{device}` is not a device type", "Write `cuda` or `xpu`.")
    rows = settings(instance.view, found.plan)
    if all(row.mesh[-1] == 1 and len(row.mesh) == 2 for row in rows):
        imports, code = _REPLICATED_IMPORTS, _REPLICATED
    else:
        imports, code = _IMPORTS, "\n".join([_HEAD, "SETTINGS = [", *_rows(rows), "]", _CODE])
    text = frameworks.python_head("fsdp2", result, instance, found, imports)
    return write_file(path, f'{text}DEVICE = "{device}"\n{code}')


@dataclass(frozen=True, slots=True)
class Setting:
    """How some layers of a class are sharded."""

    layer: str
    first: int
    """Number of the first of them within the class."""
    last: int
    mesh: tuple[int, ...]
    """Shape of the mesh: replicas and shards; with experts their number before these."""
    dims: tuple[int, ...]
    """Where groups are no runs of neighbours: children per level, outermost first, each level cut
    into replicas, shards and experts; else empty."""
    reshard: bool | int


def settings(view: "View", plan: "ShardingPlan") -> list[Setting]:
    """Return the settings of every share of a plan, in order of class and layer."""
    from planner.models.hierarchical_sharding.evaluate import shares_of

    done: dict[str, int] = {}
    found = []
    layers = {layer.name: layer for layer in view.layers}
    for share in shares_of(view, plan):
        first = done.get(share.layer, 0)
        done[share.layer] = first + share.count
        shape, dims = _mesh(layers[share.layer], share.sharding)
        last = first + share.count - 1
        found.append(Setting(share.layer, first, last, shape, dims, _reshard(share.sharding)))
    return found


def _mesh(layer: "Layers", sharding: "Sharding") -> tuple[tuple[int, ...], tuple[int, ...]]:
    from planner.models.hierarchical_sharding.hierarchy.divisors import vectors_of

    vector = sharding.parameters
    shards, experts = math.prod(vector), math.prod(layer.experts)
    shape = (math.prod(layer.fanout) // shards, shards)
    vectors = vectors_of(layer.fanout)
    number = vectors.index(vector)
    assert number is not None
    if experts == 1 and vectors.is_block[number]:
        return shape, ()
    levels = reversed(list(zip(layer.fanout, vector, layer.experts, strict=True)))
    dims = tuple(size for n, s, e in levels for size in (n // s, s, e))
    return (shape if experts == 1 else (experts, *shape)), dims


def _reshard(sharding: "Sharding") -> bool | int:
    size = math.prod(sharding.secondary)
    if sharding.keep or size == 1:
        # A second copy of everything is a gather that is kept; one shard needs no gather at all.
        return False
    return True if sharding.secondary == sharding.parameters else size


def _rows(found: Sequence[Setting]) -> Iterator[str]:
    if len({(s.mesh, s.dims, s.reshard) for s in found}) == 1:
        # One setting for all needs no classes.
        found = [replace(found[0], layer="*")]
    for s in found:
        layers = None if s.layer == "*" else (s.layer, s.first, s.last)
        yield f"    dict(layers={layers}, mesh={s.mesh}, dims={s.dims}, reshard={s.reshard}),"


_IMPORTS = """\
import math

import torch
from torch.distributed.device_mesh import DeviceMesh, init_device_mesh
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard"""

_HEAD = """\
NAMES = ("replicate", "shard")
# Per group of layers: (class, first, last) or None for all; shape of the mesh: replicas and shards,
# with experts before these; dims if shards are not consecutive ranks: replicas, shards and
# experts per level, outermost first; reshard_after_forward."""

_CODE = '''

def build_mesh(setting):
    """Return the device mesh of a setting."""
    shape, dims = setting["mesh"], setting["dims"]
    if not dims and shape[0] == 1:
        return init_device_mesh(DEVICE, shape[1:], mesh_dim_names=NAMES[1:])
    if not dims:
        return init_device_mesh(DEVICE, shape, mesh_dim_names=NAMES)
    axes = range(len(dims))
    ranks = torch.arange(math.prod(dims)).reshape(dims)
    ranks = ranks.permute([*axes[2::3], *axes[0::3], *axes[1::3]]).reshape(shape)
    if len(shape) == 2:
        return DeviceMesh(DEVICE, ranks, mesh_dim_names=NAMES)
    return DeviceMesh(DEVICE, ranks, mesh_dim_names=("expert", *NAMES))[NAMES]


def separate_tables(model, given):
    """Return the embedding and the output layer; none if they are tied, and so stay together."""
    if given is None and hasattr(model, "get_output_embeddings"):
        given = [model.get_input_embeddings(), model.get_output_embeddings()]
    tables = [table for table in given or () if table is not None]
    weights = {id(getattr(table, "weight", table)) for table in tables}
    return tables if len(weights) == len(tables) else []


def shard(model, classes):
    """Shard a model in place; `classes` maps a class of layers to its modules, in order.

    "embedding" lists the embedding and the output layer, unless the model is of `transformers`.
    With one setting for all layers, the other classes need not be those of the plan. What is left
    outside them is sharded like the embedding or the first setting. Build the optimizer afterwards.
    """
    classes = {**classes, "embedding": separate_tables(model, classes.get("embedding"))}
    if REDUCED == torch.float32:
        model.float()  # FSDP2 holds weights and gradients in the format of the model.
    checkpoint_layers(model, classes)
    policy = MixedPrecisionPolicy(param_dtype=GATHERED, reduce_dtype=REDUCED)
    rest = SETTINGS[0]
    for setting in SETTINGS:
        mesh = build_mesh(setting)
        if setting["layers"] is None:
            modules = [module for members in classes.values() for module in members]
        elif setting["layers"] == ("embedding", 0, 0):
            modules, rest = classes["embedding"], setting
        else:
            name, first, last = setting["layers"]
            modules = list(classes[name])[first : last + 1]
        for module in modules:
            fully_shard(
                module, mesh=mesh, reshard_after_forward=setting["reshard"], mp_policy=policy
            )
    fully_shard(
        model, mesh=build_mesh(rest), reshard_after_forward=rest["reshard"], mp_policy=policy
    )
    return model


def set_last_microbatch(model, is_last):
    """Call before each backward pass: replicas are reduced once, after the last micro-batch."""
    model.set_requires_all_reduce(is_last)
'''

_REPLICATED_IMPORTS = "import torch\nfrom torch.nn.parallel import DistributedDataParallel"

_REPLICATED = '''

def shard(model, classes):
    """Wrap a model whose state is replicated on every rank; `classes` maps names to layers."""
    if REDUCED == torch.float32:
        model.float()  # Gradients are reduced in the format of the model.
    if GATHERED != REDUCED:
        model.forward = torch.autocast(DEVICE, GATHERED)(model.forward)
    checkpoint_layers(model, classes)
    return DistributedDataParallel(model)


def set_last_microbatch(model, is_last):
    """Call before each forward pass: gradients are reduced once, after the last micro-batch."""
    model.require_backward_grad_sync = is_last
'''
