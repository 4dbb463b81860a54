"""What a Trainer configuration says of its data: lengths, preference pairs, images and epochs."""

import re
from typing import Any

from planner.formats.frameworks.configuration import FULL_LENGTH, SAMPLE_LIMIT
from planner.formats.frameworks.huggingface.settings import KEYS, Settings
from planner.formats.source import Source

_TRAINER = r"(?<![a-z])(sft|dpo|orpo|cpo|simpo|kto|grpo|rloo|ppo|gkd|reward)(?![a-z])"
_NUMBER = re.compile(r"\d{1,15}(\.\d{1,15})?(e\+?\d)?")


def data_fields(settings: Settings) -> dict[str, Any]:
    """Return the fields of `Job` that describe the data, and remark on what is assumed."""
    preference = _preference(settings)
    if preference and settings.is_on("packing"):
        text = "pairs are priced without packing"
        settings.remark("unpriced", text, settings.name("packing"), affects=("memory", "time"))
    fields = _lengths(settings, is_packed=settings.is_on("packing") and not preference)
    fields |= _run_length(settings) | _encoder(settings)
    return fields | ({"preference": preference} if preference else {})


def _preference(settings: Settings) -> str | None:
    trainer = (settings.text("trainer") or "").lower()
    is_open = settings.program.startswith("TRL") and not settings.names("only_sft")
    if settings.supplied.data.get("preference"):
        trainer = "dpo"  # The user's value replaces it once it is validated.
    elif not trainer and (is_open or settings.active("(dpo_)?beta")):
        trainer = _guessed_trainer(settings)
    if trainer in ("dpo", "ipo"):
        return "reference_free" if settings.is_on("no_reference") else "dpo"
    return "reference_free" if trainer in ("orpo", "cpo", "simpo") else None


def _guessed_trainer(settings: Settings) -> str:
    """Return the trainer of a TRL file, which only the command line selects."""
    commands = re.findall(r"\btrl \w+", Source(settings.path).text)
    clues = " ".join([settings.value("output_dir"), settings.path.stem, *commands])
    trainer: str = ["sft", *re.findall(_TRAINER, clues.lower())][-1]
    if trainer == "sft" and settings.names("not_sft"):
        trainer = "dpo"
    fix = f"if not, give `--define trainer={'dpo' if trainer == 'sft' else 'sft'}`"
    text = f"the file names no trainer, and is read as {trainer.upper()}"
    if trainer in ("sft", "dpo", "orpo", "cpo", "simpo"):
        settings.premise(f"{text}; {fix}")
    else:
        settings.remark("unsupported", f"{text}, which cannot be planned; {fix}")
    return trainer


def _lengths(settings: Settings, *, is_packed: bool) -> dict[str, Any]:
    name, supplied = settings.name("sequence"), settings.supplied
    # An explicit null switches truncation off, so the user must give a length.
    is_unlimited = name in settings.written and name in settings.defaults
    limit = None if is_unlimited else settings.count("sequence")
    fields: dict[str, Any] = {"sequence": limit} if limit else {}
    if is_packed:
        counts_samples = {"mean_sequence", "samples"} & supplied.data.keys()
        return fields | ({"packing": True} if counts_samples or settings.names("samples") else {})
    if settings.is_on("full_padding"):
        settings.remark("assumed", "all samples get the full length", settings.name("full_padding"))
        return fields | {"mean_sequence": None}
    if supplied.sequence and (limit is None or supplied.sequence < limit):
        settings.premise(f"no sample may exceed {supplied.sequence:,} tokens, as `--sequence` says")
    if "mean_sequence" not in supplied.data:
        settings.premise(FULL_LENGTH)
    return fields | ({"sequence_variation": 0} if settings.is_on("unpadded") else {})


def _run_length(settings: Settings) -> dict[str, float]:
    """Return the steps, or the samples and epochs; the programs write -1 for no limit."""
    texts = {role: settings.text(role) or "" for role in ("steps", "samples", "epochs")}
    texts["epochs"] = texts["epochs"] or ("1" if settings.program == "Axolotl" else "3")
    found = {role: float(x) for role, x in texts.items() if _NUMBER.fullmatch(x) and float(x)}
    given = settings.supplied.data
    if "steps" in found:
        settings.remark("assumed", "it decides the duration", settings.name("steps"))
        return {"steps": found["steps"]}
    if "samples" in given and "epochs" not in {*found, *given}:
        settings.stop(settings.name("epochs"), "is no positive number")
    if "samples" in given:
        return found
    if not {"samples", "epochs"} <= found.keys():
        return {}
    limits_each_dataset = settings.program == "LLaMA-Factory"
    datasets = len(settings.value("dataset").split(",")) if limits_each_dataset else 1
    found["samples"] *= datasets
    scope = f"for each of {datasets} datasets; " if datasets > 1 else ""
    settings.remark("assumed", scope + SAMPLE_LIMIT, settings.name("samples"))
    return found


def _encoder(settings: Settings) -> dict[str, float]:
    """Return the size of the vision encoder, if the file trains on images."""
    model = settings.supplied.model
    name = (model and model.name) or settings.text("model") or ""
    name = name.lower().replace("_", "-").replace("qwen-", "qwen")
    size = next((size for key, size in KEYS["encoders"].items() if re.search(key, name)), 0)
    if not (settings.names("images") or (size and settings.text("encoder_switch"))):
        return {}
    if not (size or "frozen_encoder" in settings.supplied.data):
        text = "the size of the encoder is unknown; give it as in `--set job.frozen_encoder=600M`"
        settings.remark("unpriced", text, affects=("memory",))
    # Only LLaMA-Factory and ms-swift freeze the encoder by default.
    is_frozen = settings.program in ("LLaMA-Factory", "ms-swift") or settings.is_on("lora")
    if settings.matching(settings.roles["trained_encoder"]) or not is_frozen:
        text = "the vision encoder is trained, but priced as frozen"
        settings.remark("unpriced", text, affects=("memory", "time"))
    settings.premise("image tokens count in the length; only the encoder's weights are priced")
    return {"frozen_encoder": size}
