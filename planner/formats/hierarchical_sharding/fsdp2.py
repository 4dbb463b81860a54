"""A Python file that shards a model with PyTorch FSDP2 according to the plan.

Each mesh has the dimensions `replicate` and `shard`. Groups of consecutive ranks give a plain
two-dimensional mesh; other groups, including those of experts, permute the ranks.
`reshard_after_forward` is `True` (free after forward), `False` (keep), or the number of consecutive
ranks in `shard` that hold the secondary copy.
"""

# The file is fixed code (`_CODE`) and a table of settings. For 2 replicas of 8 shards, that is:
#
#     SETTINGS = [
#         dict(layers=None, mesh=(2, 8), dims=(), reshard=True),
#     ]
#
# A *class* is a named set of equal layers. The machine is a tree of *levels*, such as the GPUs of a
# node and the nodes of a cluster. A sharding gives its number of shards per level, innermost first.

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.hierarchical_sharding import frameworks
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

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
        loaded_in=("PyTorch 2.16.0",),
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
    chosen = frameworks.choose("fsdp2", result, instance, options)
    device = options.text("device", "cuda")
    if not device.isidentifier():
        raise options.refuse("device", f"`{device}` is not a device type", "Write `cuda` or `xpu`.")

    if instance.view.in_fp16 and instance.view.gradient_bytes == 2:
        raise CapabilityError(
            "fsdp2 keeps the optimizer state in the format of the gradients, and Adam's underflows "
            "in fp16. Set job.gradient_bytes: 4, or export `deepspeed`"
        )

    all_settings = settings(instance.view, chosen.plan)
    if all(setting.is_replicated for setting in all_settings):  # This is plain DDP.
        imports = _REPLICATED_IMPORTS
        code = _REPLICATED
    else:
        imports = _IMPORTS
        code = "\n".join([_HEAD, "SETTINGS = [", *_source_lines(all_settings), "]", _CODE])

    text = frameworks.python_head("fsdp2", result, instance, chosen, imports)
    return write_file(path, f'{text}DEVICE = "{device}"\n{code}')


@dataclass(frozen=True, slots=True)
class Setting:
    """How consecutive layers of one class are sharded."""

    layer_class: str
    first: int
    """The index of the first of these layers within the class."""
    last: int
    mesh: tuple[int, ...]
    """The shape of the mesh: (replicas, shards), or (experts, replicas, shards)."""
    dims: tuple[int, ...]
    """How to permute the ranks (see `_mesh`); empty if each shard group has consecutive ranks."""
    reshard: bool | int
    """The value of `reshard_after_forward`."""

    @property
    def is_replicated(self) -> bool:
        """Whether every rank holds the whole layers: one shard, and no expert parallelism."""
        return self.mesh[-1] == 1 and len(self.mesh) == 2


def settings(view: "View", plan: "ShardingPlan") -> list[Setting]:
    """Return a setting for each run of equally sharded layers, in order of class and layer."""
    from planner.models.hierarchical_sharding.evaluate import shares_of

    classes = {layers.name: layers for layers in view.layers}
    next_index: dict[str, int] = {}
    runs = []
    for share in shares_of(view, plan):  # A share is `count` layers of a class with one sharding.
        first = next_index.get(share.layer, 0)
        last = first + share.count - 1
        next_index[share.layer] = last + 1
        shape, dims = _mesh(classes[share.layer], share.sharding)
        reshard = _reshard(share.sharding)
        runs.append(
            Setting(share.layer, first=first, last=last, mesh=shape, dims=dims, reshard=reshard)
        )
    return runs


def _mesh(layer: "Layers", sharding: "Sharding") -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return the shape of the device mesh, and the `dims` by which its ranks are permuted.

    `dims` has three factors for each level, outermost first: replicas, shards and expert-parallel
    ranks. Take 2 nodes of 8 GPUs, with shards across the nodes only. The nodes give (1, 2, 1) and
    the GPUs (8, 1, 1), so `dims` is (1, 2, 1, 8, 1, 1) and the shape is (8, 2).
    """
    from planner.models.hierarchical_sharding.hierarchy.divisors import vectors_of

    # The children of each level are `layer.experts` expert-parallel times `layer.fanout`
    # data-parallel ones. The latter divide into shards and replicas.
    shards_per_level = sharding.parameters
    shards = math.prod(shards_per_level)
    replicas = math.prod(layer.fanout) // shards
    experts = math.prod(layer.experts)

    # `vectors_of` lists every possible value of `shards_per_level`. `is_block` marks those whose
    # shard groups have consecutive ranks, and so need no permutation.
    vectors = vectors_of(layer.fanout)
    index = vectors.index(shards_per_level)
    assert index is not None
    if experts == 1 and vectors.is_block[index]:
        return (replicas, shards), ()

    dims: list[int] = []
    levels = list(zip(layer.fanout, shards_per_level, layer.experts, strict=True))
    for fanout, level_shards, level_experts in reversed(levels):
        dims += [fanout // level_shards, level_shards, level_experts]
    shape = (replicas, shards) if experts == 1 else (experts, replicas, shards)
    return shape, tuple(dims)


def _reshard(sharding: "Sharding") -> bool | int:
    """Return `reshard_after_forward`."""
    # The backward pass gathers the parameters from a secondary copy, which may have fewer shards.
    # It needs no gather if the plan keeps them from the forward pass, or if that copy is unsharded.
    secondary_shards = math.prod(sharding.secondary)
    if sharding.keep or secondary_shards == 1:
        return False
    if sharding.secondary == sharding.parameters:  # There is no secondary copy.
        return True
    return secondary_shards


def _source_lines(all_settings: Sequence[Setting]) -> Iterator[str]:
    """Yield the entries of `SETTINGS`; equal settings become one entry for all layers."""
    is_uniform = len({(each.mesh, each.dims, each.reshard) for each in all_settings}) == 1
    if is_uniform:
        all_settings = [replace(all_settings[0], layer_class="*")]

    for setting in all_settings:
        is_for_all = setting.layer_class == "*"
        layers = None if is_for_all else (setting.layer_class, setting.first, setting.last)
        yield (
            f"    dict(layers={layers}, mesh={setting.mesh}, dims={setting.dims}, "
            f"reshard={setting.reshard}),"
        )


_IMPORTS = """\
import math

import torch
from torch.distributed.device_mesh import DeviceMesh, init_device_mesh
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard
from torch.distributed.tensor import Shard"""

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


def without_padding(setting):
    """Cut stacked experts along a dimension that the shards divide, or FSDP2 would pad them."""

    def placement(weight):
        # A secondary copy, which is given as a number, supports only the first dimension.
        if weight.dim() != 3 or not isinstance(setting["reshard"], bool):
            return Shard(0)
        even = (dim for dim, size in enumerate(weight.shape) if size % setting["mesh"][-1] == 0)
        return Shard(next(even, 0))

    return placement


def shard(model, classes):
    """Shard a model in place; `classes` maps a class of layers to its modules, in order.

    "embedding" lists the embedding and the output layer, unless the model is of `transformers`.
    With one setting for all layers, the other classes need not be those of the plan. What is left
    outside them is sharded like the embedding or the first setting. Build the optimizer afterwards,
    with `fused=True`: AdamW's default makes a temporary copy that the predicted memory omits.

    Build a large model on the meta device, or else every rank holds all of it in host memory, at up
    to 4 bytes per parameter. Such a model needs `to_empty` after this call, and then its weights.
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
                module,
                mesh=mesh,
                reshard_after_forward=setting["reshard"],
                shard_placement_fn=without_padding(setting),
                mp_policy=policy,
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
    """Wrap a model whose state is replicated on every rank; `classes` maps names to layers.

    Build the optimizer afterwards, with `fused=True`, as the predicted memory assumes.
    """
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
