"""What a Trainer configuration says of its data: lengths, preference pairs, images and epochs.

In the YAML file of LLaMA-Factory, for example:

    stage: dpo
    cutoff_len: 2048
    max_samples: 1000
    num_train_epochs: 3

Other programs have other names, so settings are looked up by their role, such as `sequence`.
`settings.supplied` holds what the user gives on our command line, which overrides the file; its
`data` has fields of `Job`. A `remark` or a `premise` tells the user of an assumption.
"""

import re
from typing import Any

from planner.formats.frameworks.huggingface.settings import Settings
from planner.formats.source import Source
from planner.models.descriptions.encoders import encoder_parameters

_TRAINER = r"(?<![a-z])(sft|dpo|orpo|cpo|simpo|kto|grpo|rloo|ppo|gkd|reward)(?![a-z])"
"""Matches a trainer's name that is not part of a longer word, as `dpo` in `llama_dpo_v2`."""
_NUMBER = re.compile(r"\d{1,15}(\.\d{1,15})?(e\+?\d)?")
"""Matches a number without a sign, such as `1000`, `2.5` or `1e5`."""
_FULL_LENGTH = (
    "the mean sample length is unknown, so times are the worst case; give `--mean-sequence`"
)


def data_fields(settings: Settings) -> dict[str, Any]:
    """Return the fields of `Job` that describe the data, and remark on what is assumed."""
    preference = _preference(settings)
    if preference and settings.is_on("packing"):
        text = "pairs are priced without packing"
        settings.remark("unpriced", text, settings.name_for("packing"), affects=("memory", "time"))

    fields = _lengths(settings, is_packed=settings.is_on("packing") and not preference)
    fields |= _run_length(settings)
    fields |= _encoder(settings)
    if preference:
        fields["preference"] = preference
    return fields


def _preference(settings: Settings) -> str | None:
    """Return the kind of tuning on preference pairs, or `None` for supervised tuning (SFT).

    The kind is `dpo` if it needs a reference model, and otherwise `reference_free`.
    """
    trainer = (settings.value_for("trainer") or "").lower()

    # TRL selects its trainer on the command line, so its file may be for any of them, unless it has
    # a setting that only SFT takes, such as `dataset_text_field`.
    has_trl_settings = settings.traits.is_trl or settings.resembles_trl
    fits_any_trainer = has_trl_settings and not settings.enabled_for("only_sft")
    if settings.supplied.data.get("preference"):
        trainer = "dpo"  # A placeholder, which the user's value replaces once it is validated.
    elif not trainer and (fits_any_trainer or settings.enabled_matching("(dpo_)?beta")):
        # A `beta` or `dpo_beta` suggests preference tuning in any program.
        trainer = _guessed_trainer(settings)

    if trainer in ("dpo", "ipo"):
        return "reference_free" if settings.is_on("no_reference") else "dpo"
    if trainer in ("orpo", "cpo", "simpo"):
        return "reference_free"
    return None


def _guessed_trainer(settings: Settings) -> str:
    """Return the trainer of a file that names none, and remark on the guess."""
    commands = " ".join(re.findall(r"\btrl \w+", Source(settings.path).text))
    trainer = (
        _last_trainer_in(commands)
        or _last_trainer_in(settings.path.stem)
        or _last_trainer_in(settings.value("output_dir"))
        or "sft"
    )
    if trainer == "sft" and settings.enabled_for("not_sft"):  # Settings such as `beta` rule it out.
        trainer = "dpo"

    alternative = "dpo" if trainer == "sft" else "sft"
    fix = f"if not, give `--define trainer={alternative}`"
    text = f"the file names no trainer, and is read as {trainer.upper()}"
    if trainer in ("sft", "dpo", "orpo", "cpo", "simpo"):
        settings.premise(f"{text}; {fix}", f"read as {trainer.upper()}")
    else:
        settings.remark("unsupported", f"{text}, which cannot be planned; {fix}")
    return trainer


def _last_trainer_in(text: str) -> str | None:
    mentioned: list[str] = re.findall(_TRAINER, text.lower())
    return mentioned[-1] if mentioned else None


def _lengths(settings: Settings, *, is_packed: bool) -> dict[str, Any]:
    """Return the longest sequence, and how the samples fill it."""
    supplied = settings.supplied

    # A length of null switches truncation off, so the user must give one.
    is_unlimited = settings.is_written_as_null(settings.name_for("sequence"))
    limit = None if is_unlimited else settings.count("sequence")
    fields: dict[str, Any] = {}
    if limit:
        fields["sequence"] = limit

    # Packed sequences are full, as a `Job` assumes anyway. So its field `packing` is needed only to
    # count the samples.
    if is_packed:
        describes_samples = "mean_sequence" in supplied.data or "samples" in supplied.data
        if describes_samples or settings.enabled_for("samples"):
            fields["packing"] = True
        return fields

    if settings.is_on("full_padding"):
        settings.remark(
            "assumed", "all samples get the full length", settings.name_for("full_padding")
        )
        fields["mean_sequence"] = None  # This also discards the user's `--mean-sequence`.
        return fields

    # Otherwise the time depends on the lengths of the samples, which only the user knows.
    if supplied.sequence and (limit is None or supplied.sequence < limit):
        tokens = f"{supplied.sequence:,} tokens"
        text = f"no sample may exceed {tokens}, as `--sequence` says"
        settings.premise(text, f"with samples of at most {tokens}")
    if "mean_sequence" not in supplied.data:
        settings.premise(_FULL_LENGTH, code="full-length")
    if settings.is_on("unpadded"):
        fields["sequence_variation"] = 0  # Equal lengths stand for batches without padding.
    return fields


def _run_length(settings: Settings) -> dict[str, float]:
    """Return the steps, or else what is known of the samples and epochs."""
    counts = _run_counts(settings)
    if "steps" in counts:
        settings.remark("assumed", "it decides the duration", settings.name_for("steps"))
        return {"steps": counts["steps"]}

    supplied_data = settings.supplied.data
    if "samples" in supplied_data:  # The user knows their number, so only the epochs are needed.
        if "epochs" not in counts and "epochs" not in supplied_data:
            settings.stop(settings.name_for("epochs"), "is no positive number")
        return counts

    if "epochs" not in counts:
        return {}
    if "samples" not in counts:  # The duration is unknown, but an export sets the stated epochs.
        is_overridden = supplied_data.keys() & {"tokens", "steps"}
        return counts if settings.value_for("epochs") and not is_overridden else {}

    # The file gives only an upper limit on the samples.
    datasets = 1
    if settings.traits.limits_each_dataset:
        datasets = len(settings.value("dataset").split(","))
    counts["samples"] *= datasets

    text = "the data may have fewer samples; give `--samples`"
    if datasets > 1:
        text = f"for each of {datasets} datasets; {text}"
    settings.remark("assumed", text, settings.name_for("samples"), code="sample-limit")
    return counts


def _run_counts(settings: Settings) -> dict[str, float]:
    """Return the file's steps, samples and epochs, where positive; files write -1 for no limit."""
    texts = {
        "steps": settings.value_for("steps") or "",
        "samples": settings.value_for("samples") or "",
        "epochs": settings.value_for("epochs") or str(settings.traits.default_epochs),
    }
    numbers = {role: float(text) for role, text in texts.items() if _NUMBER.fullmatch(text)}
    return {role: number for role, number in numbers.items() if number > 0}


def _encoder(settings: Settings) -> dict[str, float]:
    """Return the size of the vision encoder, if the file trains on images."""
    parameters = _encoder_parameters(settings)

    # A model may have an encoder and yet train on text. So some setting must refer to images, or to
    # the encoder as `freeze_vision_tower` does.
    configures_encoder = parameters > 0 and settings.value_for("encoder_switch")
    if not settings.enabled_for("images") and not configures_encoder:
        return {}

    if not parameters and "frozen_encoder" not in settings.supplied.data:
        text = "the size of the encoder is unknown; give it as in `--set job.frozen_encoder=600M`"
        settings.remark("unpriced", text, affects=("memory",))

    freezes_by_default = settings.traits.freezes_encoder or settings.is_on("lora")
    unfreezing_settings = settings.matching(settings.roles["trained_encoder"])
    if unfreezing_settings or not freezes_by_default:
        text = "the vision encoder is trained, but priced as frozen"
        settings.remark("unpriced", text, affects=("memory", "time"))

    settings.premise("image tokens count in the length; only the encoder's weights are priced")
    return {"frozen_encoder": parameters}


def _encoder_parameters(settings: Settings) -> float:
    """Return the size of the vision encoder by the name of the model; 0 if it is not listed."""
    name = settings.value_for("model") or ""
    if settings.supplied.model and settings.supplied.model.name:
        name = settings.supplied.model.name
    return encoder_parameters(name) or 0
