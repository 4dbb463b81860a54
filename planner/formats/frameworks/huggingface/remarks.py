"""Remarks on a Trainer configuration: what is assumed, what is not priced, and what is refused.

`settings.remark(kind, text, name)` records a remark about the setting `name`; `affects` says which
predictions it puts in doubt. `KEYS` holds the regular expressions of `trainer_keys.toml`.

Settings are looked up by *role*, since their names differ between programs: `name_for("rank")` is
`lora_r` in TRL, and `lora_rank` in ms-swift.
"""

from typing import get_args

from planner.formats.frameworks.configuration import Quantity, Remark, RemarkCode
from planner.formats.frameworks.huggingface.implied_lora import full_training_flags, lora_flags
from planner.formats.frameworks.huggingface.own_doubts import open_roles
from planner.formats.frameworks.huggingface.settings import KEYS, MAPPING, Settings
from planner.models.descriptions.job import Job

_OFFLOADING = ("deepspeed", "offload", "fsdp_offload")
"""The roles of the settings that can put the optimizer on the host."""


def remark_on_keys(settings: Settings) -> None:
    """Name the settings that are unsupported, unpriced or unknown, and the defaults that matter."""
    for feature, patterns in KEYS["unsupported"].items():
        if names := settings.enabled_matching(patterns):
            settings.remark("unsupported", f"{feature} cannot be planned", names[0])
    _remark_on_unpriced(settings)
    _remark_on_unknown(settings)
    if settings.enabled_matching(r"liger_\w+=true") and not settings.enabled_matching(
        "plugins=.*Liger.*"
    ):
        settings.remark("assumed", "Liger's kernels run, which needs `LigerPlugin` in `plugins`")
    if settings.enabled_for("fused_loss"):
        for name in settings.obstacles_to("fused_loss"):
            settings.remark("assumed", "Liger's loss has no effect with it", name)
    _remark_on_defaults(settings)


def _remark_on_unpriced(settings: Settings) -> None:
    # Without LoRA, a copy of the initial model is exactly the reference that DPO is priced with.
    is_initial_model = settings.value("ref_model") == settings.value_for("model")
    is_reference_priced = is_initial_model and not settings.is_on("lora")

    for effect, patterns in KEYS["unpriced"].items():
        for name in settings.enabled_matching(patterns):
            if name == "ref_model" and is_reference_priced:
                continue
            affects = tuple(
                quantity
                for quantity in get_args(Quantity)
                if name in settings.enabled_matching(KEYS["affects"][quantity])
            )
            settings.remark("unpriced", effect, name, code=_code_of(name), affects=affects)


def _code_of(name: str) -> RemarkCode | None:
    """Return the code of the remark on an unpriced setting, if the answer depends on it."""
    codes: dict[RemarkCode, list[str]] = KEYS["codes"]
    return next((code for code, names in codes.items() if name.lower() in names), None)


def _remark_on_unknown(settings: Settings) -> None:
    """Name the settings in none of our tables; refuse one that may be a known setting renamed."""
    # Each of these tables maps a key to regular expressions, separated by spaces.
    tables = settings.roles | KEYS["unsupported"] | KEYS["unpriced"]
    known_patterns = " ".join([KEYS["harmless"], *tables.values()])
    known = {
        *settings.matching(known_patterns),
        *full_training_flags(settings),
        *lora_flags(settings),
    }

    # A `MAPPING` only holds further settings, which are checked on their own.
    with_values = [
        name for name in settings.enabled_matching(".*") if settings.value(name) != MAPPING
    ]
    unknown = [name for name in with_values if name not in known]
    for name in unknown:
        settings.remark_on_unknown(name)

    lookalikes = {settings.name_for(role): pattern for role, pattern in KEYS["lookalikes"].items()}
    settings.refuse_lookalikes(unknown, lookalikes)


def _remark_on_defaults(settings: Settings) -> None:
    """List the defaults that the prediction uses, other than that of nested quantisation."""
    names = settings.defaults.keys() - settings.enabled_for("nested_quantisation")
    if settings.supplied.sequence:  # The user's `--sequence` replaces the default.
        names.discard(settings.name_for("sequence"))
    if not settings.is_on("lora"):
        names -= {settings.name_for(role) for role in ("rank", "targets", "dropout")}
    if settings.program == "Trainer":  # The code may replace these defaults.
        names -= {settings.name_for(role) for role in open_roles(settings)}

    if names:
        defaults = ", ".join(map(settings.shown, sorted(names)))
        settings.remark("assumed", f"the defaults of {settings.source_of_defaults}: {defaults}")


def refuse_narrow_state_on_host(settings: Settings, job: Job) -> None:
    """Raise `InputError` if the optimizer is offloaded, but is not AdamW with a 32-bit state."""
    conflicting = []
    if job.optimizer != "adamw":
        conflicting.append(settings.name_for("optimizer"))
    if not job.adapter:
        conflicting += settings.enabled_for("half_state")
    if not conflicting or job.offload == "none":
        return

    cause = next(name for role in _OFFLOADING for name in settings.enabled_for(role))
    what = f"cannot be planned on the host, where {_with_place(settings, cause)} puts the optimizer"
    fix = "Use `adamw_torch` with a 32-bit state, or switch that offloading off."
    settings.stop(conflicting[0], what, fix, "import-unsupported")


def _with_place(settings: Settings, name: str) -> str:
    """Return a setting with its file and line, as a remark would print it."""
    place = settings.written[name]
    return str(
        Remark(kind="unsupported", text=settings.shown(name), file=place.file, line=place.line)
    )
