"""What goes into a framework's file: the plan or the nearest one, its schedule and formats.

A sharding plan may use more freedom than DeepSpeed, FSDP2 or Megatron-FSDP offer. Each export
therefore calls `choose`, which returns the plan itself if the framework can run it. Otherwise it
refuses, unless the user accepts the *nearest* plan that the framework can run.

A *sharding* gives parameters, gradients and optimizer state a number of shards at each level of the
machine, innermost first: (8, 2) is 8 GPUs in each of 2 nodes. A plan has one or more *shares*, each
some layers with one sharding. Its `schedule` is an index into `view.schedules`, and decides the
number of micro-batches and the recomputation.
"""

import logging
import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING

from planner.formats.frameworks.gpu_support import VOLTA_PYTORCH
from planner.formats.options import MissingOptionError, Options
from planner.models.base.errors import CapabilityError
from planner.models.descriptions.vendors import Generation, generation_of

if TYPE_CHECKING:
    from planner.loading.shared.sources import Descriptions
    from planner.models.descriptions.cluster import Pool
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding
    from planner.models.hierarchical_sharding.plan import Sharding, ShardingPlan
    from planner.models.hierarchical_sharding.view import View
    from planner.results.result import Result
    from planner.solvers.hierarchical_sharding.reporting.verdict import Nearest

log = logging.getLogger(__name__)

OPTIONS = {
    "nearest": (
        "if the framework cannot run the plan, `true` exports the nearest plan that it can "
        "run (default: `false`, which refuses and reports what the nearest plan would lose)"
    )
}


def choose(
    framework: str, result: "Result", instance: "HierarchicalSharding", options: Options
) -> "Nearest":
    """Return the plan that is to be written, with what it loses (nothing if it is the plan).

    Raises `CapabilityError` when there is no plan, or none the framework can run, or when the
    nearest one was not asked for; the message names it and what it loses.
    """
    from planner.solvers.hierarchical_sharding.reporting.verdict import verdict

    plan = plan_of(result, instance)
    _check_bf16(instance)

    # If the framework can run the plan (`expressible`), `nearest` is that plan. Otherwise `refusal`
    # says why not, and `nearest` is the framework's best plan within the memory limit, or `None`.
    judged = verdict(instance, framework, plan)
    hint = _other_export_hint(instance.view, plan)
    nearest = judged.nearest

    if nearest is None:
        message = f"{judged.refusal}"
        if judged.reason != judged.refusal:
            message += f"; there is no alternative plan: {judged.reason}"
        raise CapabilityError(message + hint)
    if not judged.expressible:
        _check_constraints(instance, nearest.plan, f"{judged.refusal}", hint)
    if not judged.expressible and not options.flag("nearest"):
        summary = describe(nearest.plan, instance.view)
        message = f"{judged.refusal}. The nearest plan it can run is {summary}: {losses(nearest)}"
        raise MissingOptionError(f"{message}. Write that one with the option `nearest=true`{hint}")

    _log_warnings(framework, instance, nearest)
    return nearest


def _check_constraints(
    instance: "HierarchicalSharding", substitute: "ShardingPlan", refusal: str, hint: str
) -> None:
    """Raise `CapabilityError` if the nearest plan violates one of the instance's `constraints`."""
    from planner.models.constraints.check import VIOLATED, evaluate_plan
    from planner.models.hierarchical_sharding import MODEL

    for violation in evaluate_plan(MODEL, instance, substitute).violations:
        if violation.code == VIOLATED:
            violated = f"`{violation.constraint}`: {violation.where}"
            raise CapabilityError(f"{refusal}, and its nearest plan violates {violated}{hint}")


def _check_bf16(instance: "HierarchicalSharding") -> None:
    """Raise `CapabilityError` if the file would have bf16 values on a GPU without them."""
    from planner.models.descriptions.shipped import lacks_bf16
    from planner.models.hierarchical_sharding.input.expand import NO_BF16

    if instance.view.in_fp16 or instance.view.parameter_bytes != 2:
        return
    for pool in _pools(instance):
        if lacks_bf16(pool.gpu.name):
            raise CapabilityError(NO_BF16.format(gpu=pool.gpu.name))


def _other_export_hint(view: "View", plan: "ShardingPlan") -> str:
    """Return the end of a refusal that names an export which can run the plan, if there is one."""
    from planner.models.hierarchical_sharding.evaluate import shares_of
    from planner.models.hierarchical_sharding.frameworks.rules import export_obstacle, refusal
    from planner.models.hierarchical_sharding.input.training import EXPORTED

    shares = shares_of(view, plan)
    for framework in EXPORTED:  # In the order in which they are recommended.
        if not (refusal(view, framework, shares) or export_obstacle(view, framework, shares)):
            return f". The export `{framework.replace('_', '-')}` runs the plan unchanged"
    return ""


def _log_warnings(framework: str, instance: "HierarchicalSharding", nearest: "Nearest") -> None:
    """Warn of the framework's own buffers, and of recomputation that the file does not set up."""
    from planner.models.hierarchical_sharding.evaluate import evaluate
    from planner.models.hierarchical_sharding.evaluation.quantities import ruled_view
    from planner.models.hierarchical_sharding.evaluation.warnings import out_of_memory

    # `overhead` is the bytes of these buffers, if known, and `fits` says whether the memory limit
    # still holds with them. It is an upper estimate, so it is no reason to refuse the file.
    if nearest.overhead is not None and not nearest.fits:
        warning = out_of_memory(ruled_view(instance), framework, nearest.memory, nearest.overhead)
        log.warning("warning: %s", warning)

    # The Python exports set up the recomputation of whole layers; DeepSpeed's JSON sets up none.
    if not recomputes_layers(instance, nearest.plan):
        for note in evaluate(instance, nearest.plan).notes:
            log.warning("%s", note)
    elif framework.startswith("deepspeed"):
        log.warning(
            "warning: The plan needs full recomputation, which this file cannot set up. "
            "Turn on activation checkpointing for all layers in your code."
        )
    for note in _network_notes(instance):
        log.warning("%s", note)


def _descriptions(instance: "HierarchicalSharding") -> "Descriptions":
    """Return the `cluster`, `model` and `job` that the user has described."""
    from planner.catalog import get
    from planner.loading.shared.expand import descriptions_in

    return descriptions_in(instance._written or {}, get(instance.problem))


def _pools(instance: "HierarchicalSharding") -> Sequence["Pool"]:
    """Return the nodes of the described `cluster`, if there is one."""
    cluster = _descriptions(instance).cluster
    return cluster.selected if cluster else ()


def _needs_new_pytorch(instance: "HierarchicalSharding") -> bool:
    """Return whether the activations were estimated for SDPA with grouped heads."""
    from planner.models.costs.activations.sdpa import needs_new_pytorch
    from planner.models.hierarchical_sharding.input.derived.step import with_default_attention
    from planner.models.hierarchical_sharding.input.framework import framework_of

    described = _descriptions(instance)
    model, job = described.model, described.job
    if model is None or job is None:
        return False

    framework = "transformers" if instance.policy.unmodified_model else framework_of(instance)
    job = job.model_copy(update={"framework": framework})
    pools = _pools(instance)
    return any(needs_new_pytorch(with_default_attention(job, pool), model) for pool in pools)


def _network_notes(instance: "HierarchicalSharding") -> list[str]:
    """Return the settings that the network of the described `cluster` is assumed to have."""
    from planner.models.descriptions.nics import SLINGSHOT_SETTINGS

    pools = _pools(instance)
    has_slingshot = any(nic.protocol == "slingshot" for pool in pools for nic in pool.nics)
    return [SLINGSHOT_SETTINGS] if has_slingshot and sum(pool.nodes for pool in pools) > 1 else []


def recomputation(instance: "HierarchicalSharding", plan: "ShardingPlan") -> str | None:
    """Return the name of a plan's recomputation; `None` if the instance has no batch."""
    batch = instance.training.batch
    return None if batch is None else batch.recomputation_of(plan.schedule).name


def recomputes_layers(instance: "HierarchicalSharding", plan: "ShardingPlan") -> bool:
    """Return whether a plan recomputes whole layers, which needs no knowledge of their code."""
    return recomputation(instance, plan) == "full"


def _drops_activations(instance: "HierarchicalSharding", plan: "ShardingPlan") -> bool:
    """Return whether a plan's memory relies on any kind of recomputation."""
    batch = instance.training.batch
    return batch is not None and batch.recomputation_of(plan.schedule).activations < 1


def micro_batch(instance: "HierarchicalSharding", plan: "ShardingPlan") -> int | None:
    """Return the sequences of a micro-batch; `None` if the instance does not count sequences."""
    batch = instance.training.batch
    schedule = instance.view.schedules[plan.schedule]
    return None if batch is None else batch.sequences // schedule.microbatches


def plan_of(result: "Result", instance: "HierarchicalSharding") -> "ShardingPlan":
    """Return the plan of a result; raises `CapabilityError` if there is none that fits."""
    from planner.models.hierarchical_sharding.evaluate import evaluate
    from planner.models.hierarchical_sharding.plan import PLANS

    if not isinstance(result.plan, PLANS):
        raise CapabilityError("the result holds no plan, so there is nothing to export")
    evaluation = evaluate(instance, result.plan)
    if evaluation.objective.value is None:  # The plan could not be priced on this instance.
        message = f"the plan does not match the cluster: {evaluation.violations[0].where}"
        raise CapabilityError(message)
    return result.plan


def losses(nearest: "Nearest") -> str:
    """Return the time and memory of a nearest plan, each with its change from the result's plan."""
    original_time = nearest.time - nearest.lost_time
    original_memory = nearest.memory - nearest.lost_memory
    return (
        f"{nearest.time:.6g} s ({_relative_change(nearest.lost_time, original_time)}), "
        f"{nearest.memory / 1e9:.6g} GB ({_relative_change(nearest.lost_memory, original_memory)})"
    )


def describe(plan: "ShardingPlan", view: "View") -> str:
    """Return a plan in one line: how far each state is split, innermost level first."""
    from planner.models.hierarchical_sharding.evaluate import shares_of
    from planner.models.hierarchical_sharding.frameworks.rules import sent_bits

    shares = shares_of(view, plan)
    distinct_shardings = {share.sharding for share in shares}
    if len(distinct_shardings) > 1:
        return f"a mix of {len(distinct_shardings)} shardings"

    sharding = shares[0].sharding
    phrases = [f"parameters {_shards_text(sharding.parameters)}"]
    # A secondary copy of the parameters serves the backward pass (hpZ); equal shards mean none.
    if sharding.secondary != sharding.parameters:
        phrases.append(f"secondary copy {_shards_text(sharding.secondary)}")
    phrases.append(f"gradients {_shards_text(sharding.gradients)}")
    phrases.append(f"optimizer {_shards_text(sharding.optimizer)}")
    if sharding.keep:
        phrases.append("gathered parameters kept")
    # Name each collective that the sharding needs and that is quantised; 16 bits is the default.
    for collective, bits in sent_bits(view.layers[0].fanout, sharding).items():
        if bits != 16:
            phrases.append(f"{collective} {bits} bits")
    phrases.append(_micro_batches(view.schedules[plan.schedule].microbatches))
    return ", ".join(phrases)


def _shards_text(entries: tuple[int, ...]) -> str:
    return "x".join(str(entry) for entry in entries)


def _relative_change(lost: float, before: float) -> str:
    return f"{100 * lost / before:+.3g} %" if before else f"{lost:+.3g}"


def _micro_batches(count: int) -> str:
    return "1 micro-batch" if count == 1 else f"{count} micro-batches"


_PACKAGES = {"fsdp2": "torch 2.16", "megatron-fsdp": "torch 2.16, megatron-core 0.21 and einops"}
_DTYPE_BY_BYTES = {2: "bfloat16", 4: "float32"}
_LOSS_SCALING = "The file trains in fp16, so scale the loss with `torch.amp.GradScaler`."
_SCALED_STEP = (
    "End each step with `model.finish_grad_sync()`, and then "
    "`scaler.step(optimizer, sync_grad_before_optimizer_step=False)`."
)
"""Megatron-FSDP attaches the gradients within the optimizer's step, too late for the scaler."""
_NO_MASTER_WEIGHTS = (
    "With 16-bit gradients, the file keeps no float32 master weights for a bfloat16 model. AdamW "
    "then holds its moments in bfloat16 too, and small updates are lost. To keep master weights, "
    "solve with `gradient_bytes: 4`."
)


def dtypes(view: "View", framework: str) -> tuple[str, str]:
    """Return PyTorch's names of the formats of parameters and of gradients.

    Raises `CapabilityError` for other widths than 2 and 4 bytes, and for gradients that are
    narrower than parameters.
    """
    for field in ("parameter_bytes", "gradient_bytes"):
        width = getattr(view, field)
        if width not in _DTYPE_BY_BYTES:
            message = f"{framework} has no number format of {width:g} bytes (model.{field})"
            raise CapabilityError(f"{message}; write 2 (bfloat16) or 4 (float32)")
    if view.gradient_bytes < view.parameter_bytes:
        raise CapabilityError(
            f"{framework} keeps gradients in the format of the parameters or in float32, not in 2 "
            "bytes with 4-byte parameters; set model.gradient_bytes: 4"
        )
    return _DTYPE_BY_BYTES[int(view.parameter_bytes)], _DTYPE_BY_BYTES[int(view.gradient_bytes)]


def check_quantised(view: "View", sharding: "Sharding") -> None:
    """Raise `CapabilityError` if a plan quantises values that do not have 2 bytes.

    The plan prices b bits as b / 16 of the payload, whereas DeepSpeed sends b bits per value. The
    two agree only for values of 16 bits.
    """
    # Parameters are gathered twice, for the forward and for the backward pass.
    bits_by_field = {
        "parameter_bytes": min(sharding.bits.forward, sharding.bits.backward),
        "gradient_bytes": sharding.bits.gradients,
    }
    for field, bits in bits_by_field.items():
        if bits < 16 and getattr(view, field) != 2:
            raise CapabilityError(
                f"deepspeed sends {bits} bits per value, and the plan {bits}/16 of "
                f"{getattr(view, field):g} bytes; set model.{field}: 2 or that precision to 16"
            )


def _predictions(name: str, instance: "HierarchicalSharding", nearest: "Nearest") -> list[str]:
    """Return sentences on the time and memory of a Python export, and on what they assume."""
    from planner.models.hierarchical_sharding.reporting.question import estimate_assumptions
    from planner.solvers.hierarchical_sharding.reporting.verdict import verdict

    plan = nearest.plan
    batch = instance.training.batch
    sentences = [f"Expected: {losses(nearest)}."]

    if batch and _drops_activations(instance, plan) and not recomputes_layers(instance, plan):
        as_written = "As written, this file recomputes whole layers"
        if (schedule := batch._full_substitute(plan.schedule)) is not None:
            substitute = plan.model_copy(update={"schedule": schedule})
            full = verdict(instance, name.replace("-", "_"), substitute).nearest
            assert full is not None  # It has the sharding that the framework has accepted.
            change = _relative_change(full.time - nearest.time, nearest.time)
            as_written += f": {full.time:.6g} s ({change}), {full.memory / 1e9:.6g} GB"
        sentences = [
            f"{as_written}.",
            f"Once your model applies {recomputation(instance, plan)} recomputation, set "
            f"RECOMPUTE = False for the planned {losses(nearest)}.",
        ]

    if batch and (assumed := "; ".join(estimate_assumptions(instance))):
        sentences.append(f"Assumed: {assumed}.")
    return sentences


def _packages(name: str, instance: "HierarchicalSharding") -> str:
    """Return the sentence that names the packages of a Python export."""
    from planner.models.costs.activations.sdpa import NEEDS_NEW_PYTORCH

    text = f"Packages, as tested: {_PACKAGES[name]}."
    if _needs_new_pytorch(instance):
        text += f" {NEEDS_NEW_PYTORCH}."
    if any(generation_of(pool.gpu.name) == Generation.VOLTA for pool in _pools(instance)):
        text += f" The V100 needs {VOLTA_PYTORCH}."
    return text


def python_head(
    name: str, result: "Result", instance: "HierarchicalSharding", nearest: "Nearest", imports: str
) -> str:
    """Return the start of a Python export: summary, recomputation, schedule and number formats.

    `name` is that of the framework, and `imports` is the source of its import statements.
    """
    plan = nearest.plan
    view = instance.view
    gathered, reduced = dtypes(view, name)

    about = [
        f"{' '.join(result.instance.name.split())}: {describe(plan, view)}.",
        *_predictions(name, instance, nearest),
        _packages(name, instance),
        *_network_notes(instance),
    ]
    if view.in_fp16:
        gathered = "float16"
        reduced = reduced.replace("bfloat16", "float16")
        scaling = _LOSS_SCALING if name == "fsdp2" else f"{_LOSS_SCALING} {_SCALED_STEP}"
        about.append(scaling)
        log.warning("%s", scaling)
    if name == "fsdp2" and reduced == "bfloat16":
        about.append(_NO_MASTER_WEIGHTS)
        log.warning("warning: %s", _NO_MASTER_WEIGHTS)
    if nearest.overhead:
        about.append(f"The framework's own buffers add about {nearest.overhead / 1e9:.3g} GB.")
    if plan != result.plan:
        about.append(f"This is the nearest plan that {name} can run, not the plan itself.")
    summary = "\n\n".join(textwrap.fill(line, 96) for line in about)
    summary = summary.replace("\\", "/").replace('"', "'")  # A name must not end the string.

    return f'''"""{summary}
"""

{imports}
from torch.utils.checkpoint import checkpoint


def checkpoint_layers(model, classes):
    """With RECOMPUTE, keep only each layer's input, and recompute the rest during backward."""

    def recomputed(forward):
        return lambda *args, **kwargs: checkpoint(forward, *args, use_reentrant=False, **kwargs)

    if hasattr(getattr(model, "config", None), "use_cache"):
        model.config.use_cache = False  # Recomputation would append to the KV cache again.
    for name, modules in classes.items():
        if RECOMPUTE and name not in ("embedding", "experts"):  # Experts are inside the layers.
            for module in modules:
                module.forward = recomputed(module.forward)


RECOMPUTE = {_drops_activations(instance, plan)}
MICROBATCHES = {view.schedules[plan.schedule].microbatches}  # Per optimizer step.
MICROBATCH_SIZE = {micro_batch(instance, plan)}  # Sequences per device, if planned.
# Parameters are gathered, and gradients reduced and held, in these formats.
GATHERED, REDUCED = torch.{gathered}, torch.{reduced}
'''
