"""A Python file that shards a model and its optimizer with Megatron-FSDP according to the plan."""

# The file is fixed code (`_CODE`) and a few settings. For ZeRO-3 in two groups of 8 ranks, with the
# optimizer state also sharded across the groups, these are:
#
#     REPLICAS, SHARDS = 2, 8
#     INNER, OUTER = "optim_grads_params", "optim"

import math
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.hierarchical_sharding import frameworks
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding
    from planner.results.result import Result

FORMAT = Format(
    name="megatron-fsdp",
    summary="A Python file that applies Megatron-FSDP, which can shard the optimizer more widely.",
    problems=("hierarchical_sharding",),
    suffixes=(".py",),
    write="planner.formats.hierarchical_sharding.megatron_fsdp:write",
    options=frameworks.OPTIONS,
    target=Target(
        program="Megatron-FSDP",
        loaded_in=("Megatron-Core 0.21.0",),
        test="test_megatron_fsdp.py::test_weights_and_collectives",
        note="Training on four CPU ranks matches one device and sends at most the priced bytes.",
    ),
)

STRATEGIES = ("no_shard", "optim", "optim_grads", "optim_grads_params")
"""Megatron's names of the ZeRO stages 0 to 3."""


def write(
    result: "Result", instance: "HierarchicalSharding", path: Path, options: Options
) -> list[Path]:
    """Write the file; raises `CapabilityError` for a plan that Megatron-FSDP cannot run."""
    from planner.models.hierarchical_sharding.evaluate import shares_of
    from planner.models.hierarchical_sharding.frameworks.peak_memory import zero_stage

    chosen = frameworks.choose("megatron_fsdp", result, instance, options)
    plan = chosen.plan
    view = instance.view
    devices = view.machine.devices
    sharding = shares_of(view, plan)[0].sharding  # Megatron-FSDP shards all layers alike.

    # The ZeRO stage applies within groups of `shards` ranks. Below stage 2, all ranks form one
    # group. Across the groups, only the optimizer state can be sharded further.
    stage = zero_stage(sharding)
    shards = math.prod(sharding.gradients) if stage >= 2 else devices
    outer = "optim" if math.prod(sharding.optimizer) > shards else "no_shard"

    # The equivalent flags of Megatron-LM are written as a comment.
    first_flags = "--use-megatron-fsdp --ckpt-format fsdp_dtensor"
    half = "fp16" if view.in_fp16 else "bf16"
    if view.parameter_bytes == 2:  # Bytes per value; the only other width that is exported is 4.
        first_flags += f" --{half}"
    flags = [
        first_flags,
        f"--data-parallel-sharding-strategy {STRATEGIES[stage]}",
        f"--num-distributed-optimizer-instances {devices // shards}",
        f"--outer-dp-sharding-strategy {outer}",
        f"--megatron-fsdp-main-grads-dtype {half if view.gradient_bytes == 2 else 'fp32'}",
    ]
    # The sequences of a micro-batch are `None` if the instance does not count sequences.
    if micro_batch_size := frameworks.micro_batch(instance, plan):
        global_batch = micro_batch_size * view.schedules[plan.schedule].microbatches * devices
        flags.append(f"--micro-batch-size {micro_batch_size} --global-batch-size {global_batch}")
    if frameworks.recomputes_layers(instance, plan):
        flags.append("--recompute-granularity full --recompute-method uniform")
        flags.append("--recompute-num-layers 1")
    elif frameworks.recomputation(instance, plan) == "selective":
        flags.append("--recompute-granularity selective")

    settings = [
        f"REPLICAS, SHARDS = {devices // shards}, {shards}  # Shards are consecutive ranks.",
        f'INNER, OUTER = "{STRATEGIES[stage]}", "{outer}"',
        "# The same plan in Megatron-LM:",
        *(f"#   {flag}" for flag in flags),
    ]
    if stage == 3 and outer == "optim":
        settings.append("# Megatron-LM gathers across replicas twice per step, and this file once,")
        settings.append("# so the expected time above does not hold for these flags.")

    # The head defines `GATHERED`, `REDUCED` and `checkpoint_layers`, which `_CODE` uses.
    text = frameworks.python_head("megatron-fsdp", result, instance, chosen, _IMPORTS)
    return write_file(path, text + "\n".join(settings) + _CODE)


_IMPORTS = """\
import torch
from megatron.core.distributed.fsdp.src import megatron_fsdp
from torch.distributed.device_mesh import init_device_mesh"""

_CODE = '''


def shard(model, classes, make_optimizer):
    """Return the sharded model, and the optimizer that `make_optimizer(model)` builds for it.

    The predicted memory assumes an optimizer with `fused=True`.
    `classes` maps names to layers, as in {"layer": model.layers}. `clip_grad_norm_` fails on uneven
    shards: all-reduce the norm after `model.finish_grad_sync()`, then use `model.scale_gradients`.
    """
    for parameter in model.parameters():
        parameter.data = parameter.data.to(GATHERED)
    for buffer in model.buffers():  # Megatron-FSDP moves only the parameters, a layer at a time.
        buffer.data = buffer.data if buffer.is_meta else buffer.cuda()
    checkpoint_layers(model, classes)
    # Embeddings may be tied, so they are no units and stay gathered throughout a step.
    units = {type(layer) for name in classes if name != "embedding" for layer in classes[name]}
    for table in (each for each in model.modules() if isinstance(each, torch.nn.Embedding)):
        table.weight.shared_embedding = True  # This gives it a bucket apart from the output layer.
    mesh = init_device_mesh("cuda", (REPLICAS, SHARDS, 1), mesh_dim_names=("outer", "shard", "tp"))
    world = torch.distributed.group.WORLD
    hybrid = dict(dp_outer_dim="outer", hybrid_fsdp_group=world, hybrid_fsdp_expt_group=world)
    model = megatron_fsdp.fully_shard_model(
        model, mesh, dp_shard_dim="shard", tp_dim="tp", expt_device_mesh=mesh,
        fsdp_unit_modules=list(units),
        zero_dp_strategy=INNER,
        outer_dp_sharding_strategy=OUTER,
        mixed_precision_policy=megatron_fsdp.MixedPrecisionPolicy(main_grads_dtype=REDUCED),
        init_model_with_meta_device=next(model.parameters()).is_meta,
        sync_model_each_microbatch=False,
        **(hybrid if REPLICAS > 1 else {}),
    )
    if INNER == "optim_grads":  # Queue as few gradients as Megatron-LM does.
        model.suggested_RS_queue_capacity = 10**6 * min(max(REPLICAS * SHARDS, 40), 1000)

    @model.register_forward_hook
    def gather_once(model, inputs, output):
        # At 0, the first backward pass of a step would repeat the all-gather across replicas.
        if torch.is_grad_enabled():
            model.microbatch_count = 1

    return model, megatron_fsdp.fully_shard_optimizer(make_optimizer(model))


def set_last_microbatch(model, is_last):
    """Call before each backward pass: replicas are reduced once, after the last micro-batch."""
    model.is_last_microbatch = is_last
'''
