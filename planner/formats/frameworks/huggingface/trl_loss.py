"""Whether the loss of a job holds the full logits, which under TRL depends on its version.

    loss                            holds no full logits
    SFT, by default                 from TRL 1.7
    SFT with `nll` or `dft`, DPO    from TRL 1.15
    SFT with `chunked_nll`, Liger   in any version that has it
    ORPO and CPO                    in no version

No file states the version. TRL's own settings are priced for the newest one, unless they have a
key that it lacks. Other programs are priced with full logits, as Trainer holds them. The setting
`full_logits`, which only `--define` gives, replaces these guesses.
"""

from typing import Any

from planner.formats.frameworks.configuration import TrlVersions
from planner.formats.frameworks.huggingface.settings import CHUNKED_NLL, Settings

_SFT_RELEASES = {"null": "1.7", "nll": "1.15", "dft": "1.15"}
"""The first release in which `SFTTrainer` holds no full logits, by its `loss_type`."""
_DPO_RELEASE = "1.15"


def holds_full_logits(settings: Settings, preference: str | None = None) -> bool:
    """Return whether the trainer's own loss is priced with full logits."""
    if settings.matching(CHUNKED_NLL) and not _has_other_loss(settings):
        return False
    if settings.value_for("full_logits"):
        return settings.is_on("full_logits")
    return settings.program != "TRL" or _is_orpo_or_cpo(settings, preference)


def remark_on_loss(settings: Settings, job: dict[str, Any]) -> TrlVersions | None:
    """Name the version of TRL that is priced, and return it, if it decides the loss."""
    is_full = job["loss"] == "full"
    if settings.value_for("full_logits"):
        if settings.is_on("full_logits") and not is_full:
            settings.remark("assumed", "no effect, since another setting decides", "full_logits")
        return None

    release = _release_without_logits(settings, job)
    if release is None:
        return None

    older, newer = f"TRL before {release}", f"TRL {release} or later"
    if is_full:
        versions = TrlVersions(priced=older, other=newer, option="`--define full_logits=false`")
    else:
        versions = TrlVersions(priced=newer, other=older, option="`--define full_logits=true`")
    text = f"the loss of {versions.priced}; for {versions.other}, give {versions.option}"
    settings.remark("assumed", text)
    return versions


def _release_without_logits(settings: Settings, job: dict[str, Any]) -> str | None:
    """Return the first release of TRL that holds no full logits; `None` if no release decides."""
    preference = job.get("preference")
    trainer = "DPOTrainer" if preference else "SFTTrainer"
    program = settings.python_file
    runs_trl = settings.program.startswith("TRL") or (program and trainer in program.trl_trainers)
    if not runs_trl or _has_other_loss(settings) or _is_orpo_or_cpo(settings, preference):
        return None

    has_ligers_loss = job["loss"] == "fused" and settings.is_on("fused_loss")
    lacks_older_switch = preference and not settings.enabled_matching("use_liger_loss")
    if has_ligers_loss and not lacks_older_switch:
        return None
    return _DPO_RELEASE if preference else _SFT_RELEASES.get(settings.value("loss_type"))


def _has_other_loss(settings: Settings) -> bool:
    """Return whether the code, label smoothing or an adapter may rule out TRL's newer losses."""
    if settings.python_file and settings.python_file.decides_loss:
        return True
    obstacles = set(settings.obstacles_to("fused_loss")) - {"loss_type"}  # `dft` stops only Liger.
    return settings.adapts_output or bool(obstacles)


def _is_orpo_or_cpo(settings: Settings, preference: str | None) -> bool:
    """Tell these from DPO with precomputed references, which has no reference model either."""
    return preference == "reference_free" and not settings.is_on("no_reference")
