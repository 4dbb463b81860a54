"""The edits that give a Trainer configuration the kernels, adapter and quantisation of a plan.

`file_layout` is the layout that the file has. The `recipe` of a layout holds the fields of its job;
below, `old` is from the file, and `new` from the plan.

A *role*, such as `rank`, stands for a setting whose name differs between programs, and
`settings.name(role)` is the name in this file. `settings.table("edits")` holds the program's edits
that switch each feature on.
"""

from planner.formats.frameworks.configuration import Setup
from planner.formats.frameworks.huggingface.edits import Edits, backend_of, set_all
from planner.formats.frameworks.huggingface.layout import (
    DTYPES,
)
from planner.formats.frameworks.huggingface.model import attention_kernel, lora_settings
from planner.formats.frameworks.huggingface.settings import KEYS, Settings
from planner.models.base.errors import refuse
from planner.models.costs.layout import Layout

_LORA_ROLES = ("rank", "targets", "target_parameters", "trained_modules")
_AXOLOTL_SWITCHES = ("quantised_experts", "sharded_loading")
_LIGER_PLUGIN = "axolotl.integrations.liger.LigerPlugin"


def feature_edits(settings: Settings, file_layout: Layout, setup: Setup) -> Edits:
    """Switch on the kernels, LoRA and quantisation that the plan has and the file lacks."""
    recipe = setup.layout.recipe
    edits = _kernels(settings, file_layout, setup.layout)
    if recipe.adapter and not file_layout.recipe.adapter:
        for key, value in settings.table("edits")["lora"].items():
            # A key in braces, such as `{method}`, is a role.
            name = settings.name(key.strip("{}")) if "{" in key else key
            edits[name] = value
    edits |= _quantisation(settings, file_layout, setup.layout)

    # The table's values may be placeholders for what depends on the job.
    placeholders = {
        "{kernel}": attention_kernel(setup.model),
        "{dtype}": DTYPES[settings.precision],
    }
    return {name: placeholders.get(str(value), value) for name, value in edits.items()}


def _kernels(settings: Settings, file_layout: Layout, layout: Layout) -> Edits:
    old, new = file_layout.recipe, layout.recipe
    switch_on = settings.table("edits")
    edits: Edits = {}
    if new.flash_attention and not old.flash_attention:
        edits |= set_all(settings, "eager_attention", None)
        edits |= switch_on["flash_attention"]
    if new.effective_kernels == "fused" and old.kernels != "fused":
        edits |= switch_on["fused_kernels"]
    if new.effective_loss == "fused" and old.loss != "fused":
        edits |= set_all(settings, "chunked_loss", None) | set_all(settings, "in_place_loss", None)
        edits |= switch_on["fused_loss"]

    # Axolotl's `liger_*` settings work only with its plugin.
    plugins = [settings.value(name).strip("[]") for name in settings.active("plugins")]
    if any(name.startswith("liger_") for name in edits) and _LIGER_PLUGIN not in str(plugins):
        edits["plugins"] = [*plugins, _LIGER_PLUGIN]
    return edits


def _quantisation(settings: Settings, file_layout: Layout, layout: Layout) -> Edits:
    old, new = file_layout.recipe, layout.recipe
    changes_format = new.frozen_precision != old.frozen_precision

    # Remove the old format, whose settings have the role `nf4` or `int8`.
    edits: Edits = {}
    if changes_format:
        if old.is_quantised:
            edits |= set_all(settings, old.frozen_precision, None)
        edits |= dict.fromkeys(settings.active("adapter=qlora"), "lora")

    # A move to FSDP writes the format again, since FSDP needs its storage type too.
    features = [name for name in _AXOLOTL_SWITCHES if getattr(new, name) and not getattr(old, name)]
    moves_to_fsdp = backend_of(layout) == "fsdp" and backend_of(file_layout) != "fsdp"
    if new.is_quantised and (changes_format or moves_to_fsdp):
        features.append(new.frozen_precision)

    for name in features:
        if name not in settings.table("edits"):
            message = f"{settings.program} has no setting for `{name}`"
            raise refuse("choice-unsupported", message, "Plan without `--from`, for Axolotl.")
        edits |= settings.table("edits")[name]
    return edits


def adapter_edits(settings: Settings, file_layout: Layout, setup: Setup) -> Edits:
    """Edit the adapter under TRL's names, and then translate these to the file's."""
    old, new = file_layout.recipe.adapter, setup.layout.recipe.adapter
    before = lora_settings(setup.model, old) if old else {}
    after = lora_settings(setup.model, new) if new else {}
    changed = [name for name in after | before if after.get(name) != before.get(name)]
    edits = {name: after.get(name) for name in changed}

    # Axolotl cannot combine `lora_target_linear`, the role `all_targets`, with quantised
    # experts. Any list of modules replaces that setting.
    if setup.layout.recipe.quantised_experts and settings.is_on("all_targets"):
        edits["lora_target_modules"] = after["lora_target_modules"]
    if "lora_target_modules" in edits:
        edits |= set_all(settings, "all_targets", None)

    if settings.program == "LLaMA-Factory":  # It takes neither regular expressions nor lists.
        for name, value in edits.items():
            if isinstance(value, str):
                edits[name] = "all"
            elif isinstance(value, list):
                edits[name] = ",".join(value)

    # In the table of roles that all programs share, the first pattern is TRL's name.
    name_in_file = {KEYS["roles"][role].split()[0]: settings.name(role) for role in _LORA_ROLES}
    return {name_in_file.get(name, name): value for name, value in edits.items()}
