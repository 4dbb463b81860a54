"""What goes into a framework's file: the plan or the nearest one, its schedule and formats."""

import logging
import textwrap
from typing import TYPE_CHECKING

from planner.formats.options import MissingOptionError, Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding
    from planner.models.hierarchical_sharding.plan import Sharding, ShardingPlan
    from planner.models.hierarchical_sharding.view import View
    from planner.results.result import Result
    from planner.solvers.hierarchical_sharding.reporting.verdict import Nearest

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
    from planner.models.hierarchical_sharding.evaluate import shares_of
    from planner.models.hierarchical_sharding.evaluation.warnings import (
        out_of_memory,
        recomputation_notes,
    )
    from planner.models.hierarchical_sharding.frameworks.rules import refusal
    from planner.models.hierarchical_sharding.input.training import EXPORTED
    from planner.solvers.hierarchical_sharding.reporting.verdict import verdict

    plan = plan_of(result, instance)
    found = verdict(instance, framework, plan)
    shares = shares_of(instance.view, plan)
    able = [x.replace("_", "-") for x in EXPORTED if refusal(instance.view, x, shares) is None]
    other = f". The export `{able[0]}` runs the plan unchanged" if able else ""
    if found.nearest is None:
        message = f"{found.refusal}; there is no alternative plan: {found.reason}"
        raise CapabilityError(message + other)
    if found.expressible or options.flag("nearest"):
        nearest = found.nearest
        # The overhead is an upper estimate, so it is no reason to refuse the file.
        if nearest.overhead is not None and not nearest.fits:
            warning = out_of_memory(instance.view, framework, nearest.memory, nearest.overhead)
            logging.getLogger(__name__).warning("warning: %s", warning)
        if framework.startswith("deepspeed") or not recomputes_layers(instance, nearest.plan):
            for note in recomputation_notes(instance, nearest.plan.schedule):
                logging.getLogger(__name__).warning("%s", note)
        return nearest
    near = describe(found.nearest.plan, instance.view)
    message = f"{found.refusal}. The nearest plan it can run is {near}: {losses(found.nearest)}"
    raise MissingOptionError(f"{message}. Write that one with `--option nearest=true`{other}")


def recomputes_layers(instance: "HierarchicalSharding", plan: "ShardingPlan") -> bool:
    """Return whether a plan recomputes whole layers, which needs no knowledge of their code."""
    batch = instance.training.batch
    return batch is not None and batch.recomputation_of(plan.schedule).name == "full"


def micro_batch(instance: "HierarchicalSharding", plan: "ShardingPlan") -> int | None:
    """Return the sequences of a micro-batch; `None` if the instance does not count sequences."""
    batch, schedule = instance.training.batch, instance.view.schedules[plan.schedule]
    return None if batch is None else batch.sequences // schedule.microbatches


def plan_of(result: "Result", instance: "HierarchicalSharding") -> "ShardingPlan":
    """Return the plan of a result; raises `CapabilityError` if there is none that fits."""
    from planner.models.hierarchical_sharding.evaluate import evaluate
    from planner.models.hierarchical_sharding.plan import PLANS

    if not isinstance(result.plan, PLANS):
        raise CapabilityError("the result holds no plan, so there is nothing to export")
    found = evaluate(instance, result.plan)
    if found.objective.value is None:
        message = f"the plan does not match the cluster: {found.violations[0].where}"
        raise CapabilityError(message)
    return result.plan


def losses(found: "Nearest") -> str:
    """Return what a nearest plan takes, and how much more or less than the plan that is."""
    time, memory = found.time - found.lost_time, found.memory - found.lost_memory
    return (
        f"{found.time:.6g} s ({_change(found.lost_time, time)}), "
        f"{found.memory / 1e9:.6g} GB ({_change(found.lost_memory, memory)})"
    )


def describe(plan: "ShardingPlan", view: "View") -> str:
    """Return a plan in one line: how far each state is split, innermost level first."""
    from planner.models.hierarchical_sharding.evaluate import shares_of
    from planner.models.hierarchical_sharding.frameworks.rules import sent_bits

    shares = shares_of(view, plan)
    if len({share.sharding for share in shares}) > 1:
        return f"a mix of {len({share.sharding for share in shares})} shardings"
    s = shares[0].sharding
    parts = [f"parameters {_vector(s.parameters)}"]
    parts += [f"secondary copy {_vector(s.secondary)}"] if s.secondary != s.parameters else []
    parts += [f"gradients {_vector(s.gradients)}", f"optimizer {_vector(s.optimizer)}"]
    parts += ["gathered parameters kept"] if s.keep else []
    sent = sent_bits(view.layers[0].fanout, s).items()
    low = [f"{name} {bits} bits" for name, bits in sent if bits != 16]
    return ", ".join([*parts, *low, _passes(view.schedules[plan.schedule].microbatches)])


def _vector(entries: tuple[int, ...]) -> str:
    return "x".join(str(entry) for entry in entries)


def _change(lost: float, before: float) -> str:
    return f"{100 * lost / before:+.3g} %" if before else f"{lost:+.3g}"


def _passes(count: int) -> str:
    return "1 micro-batch" if count == 1 else f"{count} micro-batches"


NAMES = {2: "bfloat16", 4: "float32"}
"""PyTorch's names of the formats, by bytes."""


def dtypes(view: "View", framework: str) -> tuple[str, str]:
    """Return PyTorch's names of the formats of parameters and of gradients.

    Raises `CapabilityError` for other widths than 2 and 4 bytes, and for gradients that are
    narrower than parameters.
    """
    for field in ("parameter_bytes", "gradient_bytes"):
        width = getattr(view, field)
        if width not in NAMES:
            message = f"{framework} has no number format of {width:g} bytes (model.{field})"
            raise CapabilityError(f"{message}; write 2 (bfloat16) or 4 (float32)")
    if view.gradient_bytes < view.parameter_bytes:
        raise CapabilityError(
            f"{framework} keeps gradients in the format of the parameters or in float32, not in 2 "
            "bytes with 4-byte parameters; set model.gradient_bytes: 4"
        )
    return NAMES[int(view.parameter_bytes)], NAMES[int(view.gradient_bytes)]


def check_quantised(view: "View", sharding: "Sharding") -> None:
    """Raise `CapabilityError` where bits are a share of values of 4 bytes.

    The plan counts 8 bits as half of a payload, which they are of 2-byte values only.
    """
    low = {
        "parameter_bytes": min(sharding.bits.forward, sharding.bits.backward),
        "gradient_bytes": sharding.bits.gradients,
    }
    for field, bits in low.items():
        if bits < 16 and getattr(view, field) != 2:
            raise CapabilityError(
                f"deepspeed sends {bits} bits per value, and the plan {bits}/16 of "
                f"{getattr(view, field):g} bytes; set model.{field}: 2 or that precision to 16"
            )


def python_head(
    name: str, result: "Result", instance: "HierarchicalSharding", found: "Nearest", imports: str
) -> str:
    """Return the start of a Python export: summary, recomputation, schedule and number formats."""
    plan, view = found.plan, instance.view
    gathered, reduced = dtypes(view, name)
    about = [
        f"{' '.join(result.instance.name.split())}: {describe(plan, view)}.",
        f"Expected: {losses(found)}.",
    ]
    if found.overhead:
        about.append(f"The framework's own buffers add about {found.overhead / 1e9:.3g} GB.")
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


RECOMPUTE = {recomputes_layers(instance, plan)}
MICROBATCHES = {view.schedules[plan.schedule].microbatches}  # Per optimizer step.
MICROBATCH_SIZE = {micro_batch(instance, plan)}  # Sequences per device, if planned.
# Parameters are gathered, and gradients reduced and held, in these formats.
GATHERED, REDUCED = torch.{gathered}, torch.{reduced}
'''
