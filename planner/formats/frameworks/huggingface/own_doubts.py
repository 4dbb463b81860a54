"""Doubts about the settings that the code of a user's own program may decide.

Suppose that a program calls `model.gradient_checkpointing_enable()`, perhaps under a condition.
That call is a *sign* of the setting. If no flag, declared default or `--define` gives the setting,
it is *open*, and the prediction uses its default. If its value also matters for the job, it is in
*doubt*. One remark names all doubts, with their effects on memory and the options that settle them.

Settings are looked up by *role*, as `settings.py` explains.
"""

import math
import re
from typing import NamedTuple

from planner.formats.frameworks.configuration import Remark
from planner.formats.frameworks.huggingface.implied_lora import has_unused_rank, rules_out_lora
from planner.formats.frameworks.huggingface.settings import Settings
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
    other_roles: tuple[str, ...] = ()
    """Further roles whose settings settle it."""
    state_share: float = 0
    """The least share of the weights, gradients and optimizer state that the saving leaves."""


_DOUBTS = {
    "checkpointing": _Doubt(
        "`--define {checkpointing}=true` (or `false`)",
        saving="gradient checkpointing",
        state_share=1,
    ),
    "lora": _Doubt(
        "`--define {lora}=true --define {rank}=N` (or only `--define {lora}=false`)", saving="LoRA"
    ),
    "nf4": _Doubt(
        "`--define {nf4}=true` (or `false`)", saving="quantisation", other_roles=("int8",)
    ),
    "deepspeed": _Doubt(
        "`--define deepspeed=FILE` (or `--define fsdp=auto_wrap`, or `false`)",
        saving="sharding",
        cost="sharding with master weights",
        other_roles=("fsdp",),
    ),
    "autocast": _Doubt("`--define bf16=true` (or `false`)", cost="mixed precision"),
    "dtype": _Doubt("`--define {dtype}=TYPE`", cost="32-bit weights"),
    "half_weights": _Doubt("`--define {dtype}=TYPE`", saving="16-bit weights", state_share=0.5),
    "targets": _Doubt("`--define {targets}=A,B`", cost="adapters on more modules"),
    "micro_batch": _Doubt(
        "`--define {micro_batch}=N`",
        saving="another batch per device",
        cost="another batch per device",
        state_share=1,
    ),
    "sequence": _Doubt(
        "`--define {sequence}=N`",
        saving="another sequence length",
        cost="another sequence length",
        other_roles=("prompt_length", "answer_length"),
        state_share=1,
    ),
    "accumulation": _Doubt("`--define {accumulation}=N`"),
}
"""The doubts by the role of their setting."""


def remark_on_code(settings: Settings, layout: Layout) -> None:
    """Name what the code of a user's own program may set, and the options that settle it."""
    doubts = _doubts(settings, layout)
    if not doubts:
        return

    options = [_option_with_names(settings, doubt) for doubt in doubts]
    costs = tuple(doubt.cost for doubt in doubts if doubt.cost)
    saving_doubts = [doubt for doubt in doubts if doubt.saving]
    remark = Remark(
        kind="assumed",
        text=f"to settle what {settings.program_name} sets, give {joined(options)}",
        code="own-code",
        affects=("memory",) if costs else (),
        is_premise=True,
        program=settings.program_name,
        savings=tuple(doubt.saving for doubt in saving_doubts),
        state_share=math.prod(doubt.state_share for doubt in saving_doubts),
        costs=costs,
    )
    settings.remarks.append(remark)


def _option_with_names(settings: Settings, doubt: _Doubt) -> str:
    """Return the option of a doubt, with `lora_r` or the like in place of `{rank}`."""
    return re.sub(r"{(\w+)}", lambda role: settings.name_for(role[1]), doubt.option)


def _doubts(settings: Settings, layout: Layout) -> list[_Doubt]:
    """Return the doubts about the settings that the code may decide, and that matter."""
    roles = open_roles(settings) - _roles_without_effect(settings, layout)
    if settings.program == "Trainer" or settings.own_program:
        roles |= _roles_usually_in_code(settings, layout)
    if _may_train_16_bits(settings, layout):
        roles.add("half_weights")
    doubts = {role: doubt for role, doubt in _DOUBTS.items() if role in roles}

    # Sharding adds no master weights to a job that has them already.
    if "deepspeed" in doubts and layout.recipe.master_weights:
        doubts["deepspeed"] = doubts["deepspeed"]._replace(cost="")
    return list(doubts.values())


def open_roles(settings: Settings) -> set[str]:
    """Return the roles that nothing gives, and of which the user's program shows a sign."""
    signs = set(settings.own_program.signs) if settings.own_program else set()
    if has_unused_rank(settings):  # An imported function may build the adapter.
        signs.add("lora")
    if rules_out_lora(settings):
        signs.discard("lora")
    return {role for role in signs if not _is_given(settings, role)}


def _roles_without_effect(settings: Settings, layout: Layout) -> set[str]:
    """Return the roles whose values in the code would not change the prediction."""
    job = layout.recipe
    left_to_code = open_roles(settings)
    roles = set()

    # The code cannot add a saving that the job has already.
    if layout.recompute != "none":
        roles.add("checkpointing")
    if job.adapter:
        roles.add("lora")
    if not _is_plain_ddp(layout):
        roles.add("deepspeed")

    if settings.supplied.sequence:  # The user's `--sequence` replaces the default.
        roles.add("sequence")

    # Only frozen weights can be quantised.
    may_freeze = job.adapter or "lora" in left_to_code
    if job.is_quantised or not may_freeze:
        roles.add("nf4")

    # Mixed precision costs memory only by adding master weights, which it does under sharding.
    may_shard = not _is_plain_ddp(layout) or "deepspeed" in left_to_code
    if job.master_weights or settings.has_autocast or not may_shard:
        roles.add("autocast")

    # Frozen weights keep the type in which they are loaded, unless quantisation or DeepSpeed
    # converts them. That is a risk only if they are assumed to have 16 bits.
    freezes_loaded_type = job.adapter and job.framework == "transformers" and not job.is_quantised
    if not (freezes_loaded_type and settings.is_on("half_weights")):
        roles.add("dtype")
    return roles


def _roles_usually_in_code(settings: Settings, layout: Layout) -> set[str]:
    """Return the roles that are in doubt even without a sign, since most programs set them."""
    job = layout.recipe
    roles = set()
    if job.adapter and not settings.value_for("targets"):
        roles.add("targets")

    trains_loaded_type = _is_plain_ddp(layout) and not job.master_weights
    computes_in_loaded_type = not settings.has_autocast
    assumes_16_bits = settings.is_on("half_weights") and not _is_given(settings, "dtype")
    if assumes_16_bits and (trains_loaded_type or computes_in_loaded_type):
        roles.add("dtype")
    return roles


def _may_train_16_bits(settings: Settings, layout: Layout) -> bool:
    """Return whether the code may replace TRL's default of 32 bits for the weights."""
    program = settings.python_file
    if not (program and program.names_16_bits and settings.traits.is_trl):
        return False

    # Sharding adds 32-bit master weights to any type, but not for frozen weights.
    keeps_loaded_type = _is_plain_ddp(layout) or layout.recipe.has_wide_frozen_weights
    return keeps_loaded_type and not _is_given(settings, "dtype")


def _is_plain_ddp(layout: Layout) -> bool:
    """Return whether a layout uses neither FSDP nor DeepSpeed."""
    return layout.recipe.framework == "transformers" and layout.sharding == "none"


def _is_given(settings: Settings, role: str) -> bool:
    """Return whether a setting or a declared default decides a role."""
    values = settings.declared_defaults
    for name, setting in settings.written.items():
        if not name.startswith(("accelerate.", "fsdp_config.")):  # The code may add to these.
            values[name] = setting.value

    pattern = _name_pattern(settings, role)
    given = [value for name, value in values.items() if re.fullmatch(pattern, name)]
    if _DOUBTS[role].saving:  # Even null decides a saving, by turning it off.
        return bool(given)
    return any(value != "null" for value in given)


def _name_pattern(settings: Settings, role: str) -> str:
    """Return a regular expression for the names of all settings that settle a doubt."""
    patterns = []
    for each in (role, *_DOUBTS[role].other_roles):
        patterns += settings.roles.get(each, "").split()

    # A pattern such as `bits=4` also has a value, which is irrelevant here.
    return "|".join(pattern.partition("=")[0] for pattern in patterns)


def is_set_in_code(settings: Settings, name: str) -> bool:
    """Return whether a `--define` stands for what the program's code sets."""
    if not settings.own_program or name not in settings.supplied.values:
        return False
    if name in settings.written and settings.written[name].line:  # A file has the setting.
        return False

    roles = [*settings.own_program.signs, "targets", "dtype"]
    return any(name in settings.matching(_name_pattern(settings, role)) for role in roles)
