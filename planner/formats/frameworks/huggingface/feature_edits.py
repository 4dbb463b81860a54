"""The edits that give a Trainer configuration the kernels, adapter and quantisation of a plan.

`Edits` map the names of settings to new values, where `None` removes a setting. `file_layout` is
the layout that the file has. The `recipe` of a layout holds the fields of its job; below, `old` is
the file's, and `new` the plan's.

Settings are looked up by *role*, since their names differ between programs: `name_for("rank")` is
`lora_r` in TRL, and `lora_rank` in ms-swift.
`settings.program_table("edits")` maps each feature to the edits that switch it on:

    flash_attention = { attn_implementation = "{kernel}" }
"""

from planner.formats.frameworks.configuration import Setup
from planner.formats.frameworks.huggingface.edits import Edits, backend_of, set_all
from planner.formats.frameworks.huggingface.implied_lora import full_training_flags
from planner.formats.frameworks.huggingface.layout import (
    DTYPES,
)
from planner.formats.frameworks.huggingface.model import attention_kernel, lora_settings
from planner.formats.frameworks.huggingface.settings import KEYS, Settings
from planner.models.base.errors import refuse
from planner.models.costs.activations.sdpa import supports_sdpa
from planner.models.costs.layout import Layout

_LORA_ROLES = ("rank", "targets", "target_parameters", "trained_modules")
_AXOLOTL_SWITCHES = ("quantised_experts", "sharded_loading")
"""Boolean fields of a recipe that have the same name in Axolotl's table of edits."""
_INSTEAD_OF_FULL = {"full": "lora", "true": False, "false": True}
"""The new value of a flag that selects full training, by its old one."""
_LIGER_PLUGIN = "axolotl.integrations.liger.LigerPlugin"


def feature_edits(settings: Settings, file_layout: Layout, setup: Setup) -> Edits:
    """Switch on the kernels, LoRA and quantisation that the plan has and the file lacks."""
    recipe = setup.layout.recipe
    edits = _kernels(settings, file_layout, setup.layout)
    if recipe.adapter and not file_layout.recipe.adapter:
        edits |= _lora(settings)
    edits |= _quantisation(settings, file_layout, setup.layout)

    # The table's values may be placeholders for what depends on the job.
    placeholders = {
        "{kernel}": attention_kernel(setup.model),
        "{auto_or_fa2}": "auto" if supports_sdpa(setup.model) else "fa2",
        "{dtype}": DTYPES[settings.precision],
    }
    return {name: placeholders.get(str(value), value) for name, value in edits.items()}


def _lora(settings: Settings) -> Edits:
    """Switch LoRA on."""
    edits: Edits = {}
    for key, value in settings.program_table("edits")["lora"].items():
        # The table gives either the name of a setting, or a role in braces, such as `{method}`.
        name = settings.name_for(key.strip("{}")) if "{" in key else key
        edits[name] = value

    # A flag such as `--method full` is the program's switch, and it may have no other.
    flags = full_training_flags(settings)
    if flags:
        known = {*settings.written, *settings.declared_defaults}
        edits = {name: value for name, value in edits.items() if name in known}
    return edits | {name: _INSTEAD_OF_FULL[settings.value(name).lower()] for name in flags}


def _kernels(settings: Settings, file_layout: Layout, layout: Layout) -> Edits:
    old, new = file_layout.recipe, layout.recipe
    edits_for = settings.program_table("edits")
    edits: Edits = {}
    if new.flash_attention and not old.flash_attention:
        edits |= set_all(settings, "eager_attention", None)
        edits |= edits_for["flash_attention"]
    if new.effective_kernels == "fused" and old.kernels != "fused":
        edits |= edits_for["fused_kernels"]
    if new.effective_loss == "fused" and old.loss != "fused":
        edits |= set_all(settings, "chunked_loss", None) | set_all(settings, "in_place_loss", None)
        edits |= edits_for["fused_loss"]

    # Axolotl's `liger_*` settings work only with its plugin.
    plugins = [settings.value(name).strip("[]") for name in settings.enabled_matching("plugins")]
    if any(name.startswith("liger_") for name in edits) and _LIGER_PLUGIN not in str(plugins):
        edits["plugins"] = [*plugins, _LIGER_PLUGIN]
    return edits


def _quantisation(settings: Settings, file_layout: Layout, layout: Layout) -> Edits:
    old, new = file_layout.recipe, layout.recipe
    changes_format = new.frozen_precision != old.frozen_precision

    edits: Edits = {}
    if changes_format:
        edits |= _remove_quantisation(settings, file_layout)

    for name in _AXOLOTL_SWITCHES:
        if getattr(new, name) and not getattr(old, name):
            edits |= _switch_on(settings, name)

    # The edits for a format include the storage type that FSDP needs. So they are also made when
    # the format stays, but the job moves to FSDP.
    moves_to_fsdp = backend_of(layout) == "fsdp" and backend_of(file_layout) != "fsdp"
    if new.is_quantised and (changes_format or moves_to_fsdp):
        edits |= _switch_on(settings, new.frozen_precision)
    return edits


def _remove_quantisation(settings: Settings, file_layout: Layout) -> Edits:
    """Remove the file's format of the frozen weights, and turn `adapter: qlora` into `lora`."""
    old = file_layout.recipe
    edits: Edits = {}
    if old.is_quantised:
        format_role = old.frozen_precision  # `nf4` or `int8`.
        edits |= set_all(settings, format_role, None)
    return edits | dict.fromkeys(settings.enabled_matching("adapter=qlora"), "lora")


def _switch_on(settings: Settings, feature: str) -> Edits:
    """Return the program's edits for a feature; raises `InputError` if it has none."""
    if feature not in settings.program_table("edits"):
        message = f"{settings.program} has no setting for `{feature}`"
        raise refuse("choice-unsupported", message, "Plan without `--from`, for Axolotl.")
    edits: Edits = settings.program_table("edits")[feature]
    return edits


def adapter_edits(settings: Settings, file_layout: Layout, setup: Setup) -> Edits:
    """Change the rank, modules and other settings of the file's LoRA adapter to the plan's."""
    # Compare the adapters under TRL's names. A setting that only the old one has is removed.
    old, new = file_layout.recipe.adapter, setup.layout.recipe.adapter
    before = lora_settings(setup.model, old) if old else {}
    after = lora_settings(setup.model, new) if new else {}
    changed = [name for name in after | before if after.get(name) != before.get(name)]
    edits = {name: after.get(name) for name in changed}

    # Axolotl's switch for adapting all linear modules does not work with quantised experts, so
    # the modules are then listed.
    if setup.layout.recipe.quantised_experts and settings.is_on("all_targets"):
        edits["lora_target_modules"] = after["lora_target_modules"]

    # A list of modules replaces that switch.
    if "lora_target_modules" in edits:
        edits |= set_all(settings, "all_targets", None)

    if settings.program == "LLaMA-Factory":
        edits = {name: _llama_factory_value(value) for name, value in edits.items()}
    return _with_names_of_file(settings, edits)


def _llama_factory_value(value: object) -> object:
    """Return a value of TRL for LLaMA-Factory, which takes no patterns of modules and no lists."""
    if isinstance(value, str):
        return "all"
    if isinstance(value, list):
        return ",".join(value)
    return value


def _with_names_of_file(settings: Settings, edits: Edits) -> Edits:
    """Translate TRL's names of LoRA settings: `lora_r` becomes `lora_rank` for ms-swift."""
    name_in_file = {}
    for role in _LORA_ROLES:
        trl_name = KEYS["roles"][role].split()[0]  # Of a role's usual names, TRL's comes first.
        name_in_file[trl_name] = settings.name_for(role)
    return {name_in_file.get(name, name): value for name, value in edits.items()}
