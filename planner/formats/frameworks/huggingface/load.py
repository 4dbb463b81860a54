"""Loads the settings of a Trainer configuration or script, and recognises their program.

The program is TRL, Axolotl, LLaMA-Factory, ms-swift, or "Trainer" for a user's own. It decides the
*roles*, which map our word for a setting, such as `launcher`, to the program's names for it.

`settings.matching("stage rl=dpo")` finds settings by regular expressions for `name` or
`name=value`. `KEYS` and `COMMANDS` hold tables of such expressions.
"""

import re
from pathlib import Path

from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.huggingface.command import (
    COMMANDS,
    CONFIG,
    Command,
    training_command,
)
from planner.formats.frameworks.huggingface.defaults import add_defaults
from planner.formats.frameworks.huggingface.files import (
    add_mapping,
    link_file,
    load_file,
    locate_file,
    locate_program,
    stop_missing,
)
from planner.formats.frameworks.huggingface.own_program import OwnProgram, read_program
from planner.formats.frameworks.huggingface.settings import KEYS, MAPPING, Settings
from planner.formats.frameworks.huggingface.unknown_values import settle_unknown
from planner.formats.frameworks.shell.script import WITHOUT_FILE
from planner.formats.frameworks.shell.values import UNKNOWN_PART
from planner.formats.source import Source
from planner.loading.documents.document import Document, from_text
from planner.models.base.errors import InputError

_TRL_PATH = next(rule for rule, program in COMMANDS["programs"].items() if program == "TRL")
"""Matches the path of a script that comes with TRL."""
_QUOTED_WORDS = r"""["'][^"'\n ]{1,300} [^"'\n]{0,300}"""
"""Matches the start of a quoted text that has a space."""
_PYTHON = {"True": "true", "False": "false", "None": "null"}
"""Python's literals on a command line, as YAML writes them."""
_FSDP_WORDS = {
    "offload": ("fsdp_config.cpu_offload", "true"),
    "shard_grad_op": ("fsdp_config.reshard_after_forward", "false"),
}
"""The setting and the value for which a word of Trainer's `fsdp` stands under FSDP2."""


def load_settings(path: Path, supplied: Supplied, *, is_script: bool = False) -> Settings:
    """Return the settings of a file or script, with their defaults; raises `InputError`."""
    settings = Settings(path, supplied)
    settings.command = training_command(Source(path), supplied, settings) if is_script else None
    if settings.command:
        _load_command(settings, settings.command)
    else:
        load_file(settings, path, prefix="")

    # Recognise the programs by their typical keys. This precedes the inferred `stage`, since
    # that key is typical of LLaMA-Factory.
    programs = KEYS["programs"].items()
    recognised = [name for name, program in programs if settings.matching(program["marks"])]
    _infer_stage(settings)
    _refuse_other_jobs(settings)
    settings.program = _choose_program(settings, recognised)
    if _only_borrows_flag(settings):
        settings.program = "Trainer"
    _load_program(settings)
    settings.source_of_defaults = settings.program
    settings.roles = KEYS["roles"] | settings.program_table("roles")

    # With the roles known, add what the file only refers to or leaves out.
    _expand_presets(settings)
    settle_unknown(settings)
    link_file(settings, role="launcher", prefix="accelerate.")
    link_file(settings, role="deepspeed", prefix="deepspeed.")
    link_file(settings, role="fsdp_file", prefix="fsdp_config.")
    if settings.program == "ms-swift":
        _unpack_fsdp(settings)
    add_defaults(settings)
    return settings


def _load_command(settings: Settings, command: Command) -> None:
    """Add the arguments of a command, and then the file that it names."""
    _drop_script_definitions(settings, command)
    for name, argument in command.written.items():
        text = settings.supplied.values.get(name, argument.value)
        settings.written[name] = argument._replace(value=_PYTHON.get(text, text))

        is_inline_json = text.startswith("{") and not UNKNOWN_PART.search(text)
        if is_inline_json:
            try:
                data = from_text(text, "argument.yaml").data
            except InputError:
                settings.stop(name, "is no valid JSON", code="import-syntax")
            settings.written[name] = argument._replace(value=MAPPING)
            add_mapping(settings, Document(data=data), data, prefix="", keys=(name,))

    settings.written["script"] = command.expanded._replace(
        value=UNKNOWN_PART.sub("", command.entry)
    )
    if settings.enabled_matching(CONFIG):
        config_path = locate_file(settings, CONFIG)
        if config_path is None:
            stop_missing(settings, CONFIG)
        settings.config_file = str(config_path)
        load_file(settings, config_path, prefix="")


def _drop_script_definitions(settings: Settings, command: Command) -> None:
    """Drop from the settings each `--define` that is for the script, as `TP=4` or `1=7B` is."""
    for name in settings.supplied.values.keys() - command.written.keys():
        if name in command.shell.variables.used or name.isdecimal():
            del settings.written[name]
        elif not name.islower():  # Settings have names in lower case.
            settings.stop(name, "is not used by the script", "Name a variable or a setting.")


def _infer_stage(settings: Settings) -> None:
    """Take the stage of training from a name such as `dpo.py`, unless a setting gives it."""
    if settings.command is None:
        return
    stage = settings.command.stage()
    if stage and not settings.matching("stage rl rlhf_type"):
        settings.written["stage"] = settings.command.expanded._replace(value=stage)


def _refuse_other_jobs(settings: Settings) -> None:
    """Raise `InputError` for a kind of job that cannot be planned, such as PPO."""
    for refusal in COMMANDS["refusals"]:
        for name in settings.enabled_matching(refusal["settings"]):
            what = f"shows {refusal['job']}"
            settings.stop(name, what, refusal["fix"], "import-unsupported")


def _choose_program(settings: Settings, recognised: list[str]) -> str:
    """Return the program: the user's choice, the command's, or the first `recognised` one."""
    programs = KEYS["programs"]
    if "program" in settings.supplied.values:
        if settings.value("program") not in programs:
            settings.stop("program", "is unknown", f"Write one of {', '.join(programs)}.")
        return settings.value("program")

    # A command may show a family, such as TRL. Its keys then tell the version, if they can.
    if settings.command:
        # We suggest `--define use_lora` to settle a doubt, so that must not change the program.
        ignored = {"use_lora"} - settings.command.written.keys()
        rules = COMMANDS["programs"].items()
        families = (program for marks, program in rules if set(settings.matching(marks)) - ignored)
        family: str = next(families, "")
        if family:
            return next((name for name in recognised if name.startswith(family)), family)

    if not recognised:
        message = "this is no configuration of TRL, Axolotl, LLaMA-Factory or ms-swift"
        fix = f"Give the file with `model_name_or_path` or `base_model`. {WITHOUT_FILE}"
        Source(settings.path).stop("import-syntax", message, fix)
    return recognised[0]


def _only_borrows_flag(settings: Settings) -> bool:
    """Return whether LLaMA-Factory's typical flag belongs to a program of the user's own."""
    if settings.program != "LLaMA-Factory" or "program" in settings.supplied.values:
        return False
    program, _ = _python_file(settings)
    return program is not None and "finetuning_type" in program.flags and program.loads_model


def _load_program(settings: Settings) -> None:
    """Read the Python program of a command for Trainer or TRL, if it is at hand."""
    if not settings.traits.runs_users_script:
        return
    settings.python_file, obstacle = _python_file(settings)
    if obstacle and not _is_named_trl(settings):
        text = f"the defaults in {settings.program_name} were not read, because {obstacle}"
        settings.premise(text)
    program = settings.python_file
    if program is None:
        return

    for refusal in COMMANDS["refusals"]:
        if refusal.get("package") in program.imports:
            message = f"this is {refusal['job']}"
            Source(program.path).stop("import-unsupported", message, refusal["fix"])
    names_stage = settings.matching("stage rl rlhf_type trainer .*=sft")
    if program.preference_stage and not names_stage:
        settings.written["stage"] = settings.written["script"]._replace(
            value=program.preference_stage
        )

    if settings.program != "Trainer" and _only_resembles_trl(settings, program):
        settings.resembles_trl = True
        # TRL's defaults stay if it loads the model, or receives all settings.
        if program.loads_model and not program.configures_trl:
            settings.program = "Trainer"


def _python_file(settings: Settings) -> tuple[OwnProgram | None, str]:
    """Return the command's program if it is at hand, and why it cannot be read in full."""
    names_file = bool(settings.enabled_matching(r"script=.*\.py"))
    is_own_file = names_file and settings.program == "Trainer"
    path = locate_file(settings, "script") if is_own_file else locate_program(settings)
    if path is None:
        # The reader of scripts drops quotes, and so knows only the last word of such a path.
        quoted_path = _QUOTED_WORDS + re.escape(settings.program_name) + "[\"']"
        is_cut_off = names_file and re.search(quoted_path, Source(settings.path).text)
        return None, "that file was not found, or its path has a space" if is_cut_off else ""

    try:
        program = read_program(path)
    except InputError as error:
        if is_own_file:
            raise
        return None, error.findings[0].message
    return program, program.parse_failure


def _is_named_trl(settings: Settings) -> bool:
    """Return whether the user or the path of the script says that it comes with TRL."""
    is_chosen = "program" in settings.supplied.values and settings.program != "Trainer"
    return is_chosen or bool(settings.matching(_TRL_PATH))


def _only_resembles_trl(settings: Settings, program: OwnProgram) -> bool:
    """Return whether a command has the flags of TRL's scripts, but runs a program of its own."""
    if _is_named_trl(settings) or program.is_trl_script:
        return False
    return program.has_only_own_flags or program.builds_adapter


def _expand_presets(settings: Settings) -> None:
    """Add the settings behind a shorthand of the program, such as `deepspeed: zero3`."""
    for name, setting in list(settings.written.items()):
        if preset := settings.program_table("presets").get(f"{name}={setting.value}"):
            add_mapping(settings, Document(data=preset), preset, prefix="")


def _unpack_fsdp(settings: Settings) -> None:
    """Split the JSON of ms-swift's `fsdp`, which holds both `fsdp` and `fsdp_config` of Trainer."""
    settings.files.pop("fsdp_config", None)  # An edit replaces a linked file by inline JSON.

    # ms-swift ignores all keys but these two.
    prefix = "fsdp_config." if settings.enabled_matching(r"fsdp=.*\.json") else "fsdp."
    packed_names = [name for name in settings.written if name.startswith(prefix)]
    packed = {name.removeprefix(prefix): settings.written.pop(name) for name in packed_names}
    for name, setting in packed.items():
        if name.partition(".")[0] == "fsdp_config":
            settings.written[name] = setting

    # Trainer turns the words of `fsdp` into defaults of `fsdp_config`.
    if options := packed.get("fsdp"):
        for word, (name, value) in _FSDP_WORDS.items():
            if re.search(rf"\b{word}\b", options.value):
                settings.written.setdefault(name, options._replace(value=value))
