"""Doubts about the settings that the code of a user's own program may decide.

A setting is in doubt if no flag, declared default or `--define` gives it, and the program shows a
sign of it. The prediction uses the default of such a setting. One remark names them all, with their
effects on memory and the options that settle them.
"""

import re
from typing import NamedTuple

from planner.formats.frameworks.configuration import Remark
from planner.formats.frameworks.huggingface.settings import Settings, as_text
from planner.models.costs.layout import Layout
from planner.solvers.headline import joined


class _Doubt(NamedTuple):
    """A setting that code may decide."""

    option: str
    """The words that settle it; a role in braces stands for the name of its setting."""
    saving: str = ""
    """How the code may lower the memory."""
    cost: str = ""
    """How it may raise the memory."""
    other_roles: str = ""
    """Further roles whose settings settle it."""


_DOUBTS = {
    "checkpointing": _Doubt(
        "`--define {checkpointing}=true` (or `false`)", saving="gradient checkpointing"
    ),
    "lora": _Doubt(
        "`--define {lora}=true --define {rank}=N` (or only `--define {lora}=false`)", saving="LoRA"
    ),
    "nf4": _Doubt("`--define {nf4}=true` (or `false`)", saving="quantisation", other_roles="int8"),
    "deepspeed": _Doubt(
        "`--define deepspeed=FILE` (or `--define fsdp=full_shard`, or `false`)",
        saving="sharding",
        cost="sharding with master weights",
        other_roles="fsdp",
    ),
    "autocast": _Doubt("`--define bf16=true` (or `false`)", cost="mixed precision"),
    "dtype": _Doubt("`--define {dtype}=TYPE`", cost="32-bit weights"),
    "targets": _Doubt("`--define {targets}=A,B`", cost="adapters on more modules"),
    "micro_batch": _Doubt(
        "`--define {micro_batch}=N`",
        saving="another batch per device",
        cost="another batch per device",
    ),
    "accumulation": _Doubt("`--define {accumulation}=N`"),
}
"""The doubts by the role of their setting."""


def remark_on_code(settings: Settings, layout: Layout) -> None:
    """Name what the code of a user's own program may set, and the options that settle it."""
    doubts = {role: _DOUBTS[role] for role in _doubted_roles(settings, layout)}
    if not doubts:
        return
    if layout.recipe.master_weights and "deepspeed" in doubts:
        doubts["deepspeed"] = doubts["deepspeed"]._replace(cost="")

    options = [
        re.sub(r"{(\w+)}", lambda role: settings.name_for(role[1]), doubt.option)
        for doubt in doubts.values()
    ]
    costs = tuple(doubt.cost for doubt in doubts.values() if doubt.cost)
    remark = Remark(
        kind="assumed",
        text=f"to settle what {settings.program_name} sets, give {joined(options)}",
        affects=("memory",) if costs else (),
        is_premise=True,
        program=settings.program_name,
        savings=tuple(doubt.saving for doubt in doubts.values() if doubt.saving),
        costs=costs,
    )
    settings.remarks.append(remark)


def open_roles(settings: Settings) -> set[str]:
    """Return the roles that nothing gives, and of which the user's program shows a sign."""
    signs = settings.own_program.signs if settings.own_program else frozenset()
    return {role for role in signs if not _is_given(settings, role)}


def _doubted_roles(settings: Settings, layout: Layout) -> list[str]:
    """Return the roles that the code may decide, and whose values would change the prediction."""
    job = layout.recipe
    possible = open_roles(settings)

    is_plain_ddp = job.framework == "transformers" and layout.sharding == "none"
    may_shard = not is_plain_ddp or "deepspeed" in possible
    may_freeze = bool(job.adapter) or "lora" in possible
    freezes_loaded_type = job.adapter and job.framework == "transformers" and not job.is_quantised
    matters = {
        "checkpointing": layout.recompute == "none",
        "lora": not job.adapter,
        "nf4": may_freeze and not job.is_quantised,
        "deepspeed": is_plain_ddp,
        "autocast": may_shard and not job.master_weights and not settings.has_autocast,
        "dtype": freezes_loaded_type and settings.is_on("half_weights"),
    }
    doubted = {role for role in possible if matters.get(role, True)}

    # These two are usually set in the code, so they need no sign.
    if job.adapter and not settings.value_for("targets"):
        doubted.add("targets")
    trains_loaded_type = (is_plain_ddp and not job.master_weights) or not settings.has_autocast
    if trains_loaded_type and settings.is_on("half_weights") and not _is_given(settings, "dtype"):
        doubted.add("dtype")
    return [role for role in _DOUBTS if role in doubted]


def _is_given(settings: Settings, role: str) -> bool:
    """Return whether a setting or a declared default decides a role."""
    flags = settings.own_program.flags if settings.own_program else {}
    values = {name: as_text(flag.default) for name, flag in flags.items()}
    for name, setting in settings.written.items():
        if not name.startswith(("accelerate.", "fsdp_config.")):  # The code may add to these.
            values[name] = setting.value

    # Null turns a saving off, but leaves a type open.
    doubt = _DOUBTS[role]
    names = [name for name, value in values.items() if doubt.saving or value != "null"]
    patterns = " ".join(settings.roles[each] for each in [role, *doubt.other_roles.split()])
    any_name = "|".join(pattern.partition("=")[0] for pattern in patterns.split())
    return any(re.fullmatch(any_name, name) for name in names)


def is_set_in_code(settings: Settings, name: str) -> bool:
    """Return whether a `--define` stands for what the program's code sets."""
    if not settings.own_program or name not in settings.supplied.values:
        return False
    if name in settings.written and settings.written[name].line:  # A file has the setting.
        return False
    roles = [*settings.own_program.signs, "targets", "dtype"]
    roles += [other for role in roles for other in _DOUBTS[role].other_roles.split()]
    return name in settings.named_by(" ".join(settings.roles[role] for role in roles))
