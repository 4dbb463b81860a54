"""The DeepSpeed configuration of a plan: ZeRO stage, hpZ, MiCS and quantised collectives.

Keys and defaults follow `deepspeed/runtime/zero/config.py` in the latest release. If DeepSpeed
cannot run the plan, the error names the nearest supported plan and its extra cost. MiCS exists up
to release 0.19.6 (build the model under `deepspeed.zero.MiCS_Init`). Quantised parameters need
0.19.6, quantised gradients 0.20.2.
"""

# For example, ZeRO-3 with a secondary copy of the parameters (hpZ) in groups of 8 devices:
#
#     {"gradient_accumulation_steps": 4, "train_micro_batch_size_per_gpu": 1,
#      "zero_optimization": {"stage": 3, "zero_hpz_partition_size": 8, ...}, ...}
#
# MiCS shards all states within groups of devices, and replicates them between the groups.

import json
import logging
import math
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.format import Format, Target
from planner.formats.frameworks.huggingface.deepspeed import bucket_settings, deepspeed_config
from planner.formats.frameworks.huggingface.write import TrainerJob
from planner.formats.frameworks.launch.ranks import Launch
from planner.formats.hierarchical_sharding import frameworks
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding
    from planner.models.hierarchical_sharding.plan import Sharding
    from planner.models.hierarchical_sharding.view import View
    from planner.results.result import Result

FORMAT = Format(
    name="deepspeed",
    summary="A DeepSpeed configuration: ZeRO stage, micro-batches, offload, hpZ and quantisation.",
    problems=("hierarchical_sharding", "heterogeneous_training"),
    suffixes=(".json",),
    write="planner.formats.hierarchical_sharding.deepspeed:write",
    options={
        **frameworks.OPTIONS,
        "node_size": (
            "devices per node; larger MiCS groups gather hierarchically (default: the devices "
            "below the outermost level)"
        ),
        "micro_batch": (
            "micro-batch size per device, in sequences (default: from `training.batch`, else 1)"
        ),
        "version": (
            "target DeepSpeed version, such as 0.19.6, the last with MiCS (default: the latest)"
        ),
    },
    target=Target(
        program="DeepSpeed",
        loaded_in=("DeepSpeed 0.20.4",),
        test="test_deepspeed.py::test_a_step_of_every_stage",
        note="A step of each ZeRO stage matches plain PyTorch. No quantisation kernel was run.",
    ),
)

log = logging.getLogger(__name__)

Release = tuple[int, ...]

_FIRST_WITHOUT_MICS: Release = (0, 19, 7)
"""From this release on, settings of MiCS are an error."""
QUANTISED: dict[str, tuple[Release, str]] = {
    "zero_quantized_weights": ((0, 19, 6), "read bfloat16 parameters as another format"),
    "zero_quantized_gradients": ((0, 20, 2), "do not average over the ranks of a node"),
}
"""The first release that gets a setting right, and the defect of earlier ones."""


def write(
    result: "Result",
    instance: "HierarchicalSharding | HeterogeneousTraining",
    path: Path,
    options: Options,
) -> list[Path]:
    """Write the configuration.

    Raises `CapabilityError` for a plan that DeepSpeed (or the release asked for) cannot run, naming
    the nearest it can, and for number formats it does not have.
    """
    from planner.models.costs.layout import ZERO_STAGES, Layout
    from planner.models.hierarchical_sharding.evaluate import shares_of
    from planner.models.hierarchical_sharding.evaluation.warnings import SENDS_MORE
    from planner.models.hierarchical_sharding.frameworks.peak_memory import (
        uses_bf16_optimizer,
        zero_stage,
    )
    from planner.results.messages import as_written

    if instance.problem == "heterogeneous_training":
        return _write_for_trainer(Launch(result, instance, "DeepSpeed"), path, options)

    view = instance.view
    release = _release(options)
    has_mics = release is not None and release < _FIRST_WITHOUT_MICS
    framework = "deepspeed_mics" if has_mics else "deepspeed"
    # This raises an error if DeepSpeed cannot run the plan.
    plan = frameworks.choose(framework, result, instance, options).plan
    sharding = shares_of(view, plan)[0].sharding  # DeepSpeed shards all layers alike.
    parameter_dtype, gradient_dtype = frameworks.dtypes(view, "deepspeed")
    frameworks.check_quantised(view, sharding)

    devices = view.machine.devices
    below_outermost_level = devices // view.machine.fanout[-1]
    node_size = options.whole("node_size", below_outermost_level, least=1, most=devices)
    zero = zero_settings(view, sharding, node_size)
    _check_release(zero, release)
    _log_quantisation_needs(view, zero)

    # Without a batch the plan is the same for any micro-batch, but DeepSpeed needs one.
    sequences = frameworks.micro_batch(instance, plan) or 1
    layout = Layout(
        data=devices,
        micro_batch=options.whole("micro_batch", sequences, least=1, most=1_000_000),
        # A plan names its schedule of gradient accumulation by an index.
        micro_batches=view.schedules[plan.schedule].microbatches,
        sharding=ZERO_STAGES[zero_stage(sharding)],
    ).with_recipe(
        parameter_bytes=view.parameter_bytes,
        gradient_bytes=view.gradient_bytes,
        optimizer_bytes=view.optimizer_bytes,
    )

    has_wider_gradients = gradient_dtype == "float32" and parameter_dtype != gradient_dtype
    if has_wider_gradients and layout.sharding == "none":
        raise CapabilityError(
            "deepspeed does not support 4-byte gradients with 2-byte parameters at stage 0. Set "
            "model.gradient_bytes: 2, shard the optimizer (`zero1`), or export `megatron-fsdp`"
        )
    # With wider gradients at stage 1, DeepSpeed all-reduces them, and so sends more than planned.
    if uses_bf16_optimizer(view, sharding):
        log.warning("%s", *as_written(result, [SENDS_MORE]))

    if zero_stage(sharding) == 3:
        initialiser = "MiCS_Init" if "mics_shard_size" in zero else "Init"
        log.warning(
            f"In your own loop, build the model under `deepspeed.zero.{initialiser}`, or else "
            "DeepSpeed first moves all of it to each GPU."
        )

    config = deepspeed_config(layout, zero, in_fp16=view.in_fp16)
    text = json.dumps(config, indent=2) + "\n"
    return write_file(path, text)


def _write_for_trainer(launch: Launch, path: Path, options: Options) -> list[Path]:
    """Write the configuration of a `heterogeneous_training` plan, for Hugging Face's Trainer."""
    for name in FORMAT.options:
        if name in options:
            raise options.refuse(name, "it is for `hierarchical_sharding`", "Leave it out.")
    if launch.layout().framework != "deepspeed":
        fix = "solve with `--set training.framework=deepspeed`"
        raise launch.refusal("a plan for another framework", fix)

    job = TrainerJob(launch, options)
    written = write_file(path, json.dumps(job.deepspeed(), indent=2) + "\n")
    log.warning("Give it to Trainer as `deepspeed`. %s", job.script_note())
    return written


def zero_settings(view: "View", sharding: "Sharding", node_size: int) -> dict[str, Any]:
    """Return the section `zero_optimization`, without `stage`, for a supported sharding."""
    from planner.models.hierarchical_sharding.frameworks.peak_memory import zero_stage

    stage = zero_stage(sharding)
    settings = bucket_settings(stage, overlap=view.overlap)
    if stage < 3:
        return settings

    # hpZ keeps a `secondary` copy of the parameters for the backward pass; without one, the two
    # fields are equal. The product of the shards over all levels is the size of a group.
    if sharding.secondary != sharding.parameters:
        settings["zero_hpz_partition_size"] = math.prod(sharding.secondary)

    # MiCS shards the parameters within groups that are smaller than the machine.
    parameter_shards = math.prod(sharding.parameters)
    devices = math.prod(view.layers[0].fanout)
    if parameter_shards < devices:
        settings["mics_shard_size"] = parameter_shards
        settings["mics_hierarchical_params_gather"] = parameter_shards > node_size

    # `bits` has the bits per element in the forward all-gather and in the reduction of gradients.
    if sharding.bits.forward == 8:
        settings["zero_quantized_weights"] = True
    if sharding.bits.gradients == 4:
        settings["zero_quantized_gradients"] = True
    return settings


def _release(options: Options) -> Release | None:
    """Return the release in the option `version`; `None` stands for the latest."""
    text = options.text("version", "")
    # YAML reads 0.20 as the number 0.2: only all three numbers are sure to be what was written.
    if text and not re.fullmatch(r"\d+\.\d+\.\d+", text):
        fix = "Write all three numbers, such as 0.19.6."
        raise options.refuse("version", f"`{text}` is not a release number", fix)
    return tuple(map(int, text.split("."))) if text else None


def _check_release(zero: dict[str, Any], release: Release | None) -> None:
    """Refuse quantisation that `release` gets wrong; with `None`, warn of the release it needs."""
    for setting, (first_correct, defect) in QUANTISED.items():
        if setting not in zero or (release is not None and release >= first_correct):
            continue
        version = ".".join(map(str, first_correct))
        message = f"`{setting}` needs DeepSpeed {version}: earlier releases {defect}"
        if release is not None:
            raise CapabilityError(
                f"{message}. Set the option `version` to that release, or send 16 bits"
            )
        log.warning("%s", message)


def _log_quantisation_needs(view: "View", zero: dict[str, Any]) -> None:
    """Name what quantised collectives need, as far as the instance cannot show it."""
    if zero.keys() & QUANTISED.keys():
        log.warning("DeepSpeed compiles its quantisation kernels, which needs `nvcc` or `hipcc`.")
    if "zero_quantized_gradients" in zero and not (view.matrix_shapes and view.node_size):
        log.warning(
            f"4-bit gradients need several nodes, and {view.machine.devices:,} must divide the "
            "longer side of every weight matrix. To have this checked, solve again with a "
            "`cluster` and a named `model`."
        )
