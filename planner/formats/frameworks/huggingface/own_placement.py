"""Finds out whether a user's program puts its model on the GPUs itself, instead of Trainer."""

import re
from collections.abc import Mapping
from contextlib import suppress

from planner.formats.frameworks.huggingface.files import locate_path
from planner.formats.frameworks.huggingface.own_defaults import declared_defaults
from planner.formats.frameworks.huggingface.settings import Settings
from planner.formats.source import Source
from planner.models.base.errors import InputError

_NO_NEW_MAP = re.compile(r"#.*|device_map\W*= *(None|device_map)\b(?! (if|or) )")
"""Matches a comment, or a device map that is `None` or merely passed on."""
_FALLBACK_MAP = re.compile(
    r"device_map( or | is None| else (?!None)|.*['\"](auto|balanced|sequential))"
)
"""Matches a sign that a program replaces a device map that is `None`."""
_QUANTISED = r"[\w.]*(quant|q_?lora|[48]_?bit)\w*( is not None)?"
_IF_QUANTISED = rf"\bif {_QUANTISED}( or {_QUANTISED})*"
_MAP_IF_QUANTISED = re.compile(
    rf"{_IF_QUANTISED}:\s+.*device_map.*|device_map[^,\n]*{_IF_QUANTISED} else None"
)


def places_own_model(settings: Settings) -> bool:
    """Return whether a setting or a program has a device map, or the program has its own loop."""
    if settings.enabled_matching(r"(model_init_kwargs\.)?device_map"):
        return True
    if "device_map" in settings.written or not settings.program.startswith(("Trainer", "TRL")):
        return False

    source = _program_source(settings)
    return has_own_loop(source) or _has_device_map(settings, source)


def has_own_loop(source: str) -> bool:
    """Return whether a program trains without a Trainer."""
    return ".backward(" in source and "Trainer(" not in source


def _program_source(settings: Settings) -> str:
    """Return the text of the Python file or module that the command runs; empty if unreadable."""
    if not settings.enabled_matching("script"):
        return ""

    entry = settings.value("script")
    module = entry.replace(".", "/")
    module_files = [root + module + end for root in ("", "src/") for end in (".py", "/__main__.py")]
    for file in [entry] if entry.endswith(".py") else module_files:
        if program := locate_path(settings, file):
            with suppress(InputError):
                return Source(program).text
    return ""


def _has_device_map(settings: Settings, source: str) -> bool:
    """Return whether a program may give its model a device map when a single process runs it."""
    declared = declared_defaults(source)
    if "device_map" in declared:
        return declared["device_map"] is not None or bool(_FALLBACK_MAP.search(source))

    code = _NO_NEW_MAP.sub("", source)
    if not _may_quantise(settings, code, declared):
        code = _MAP_IF_QUANTISED.sub("", code)
    return bool(re.search(r"\bdevice_map\b", code))


def _may_quantise(settings: Settings, code: str, declared: Mapping[str, object]) -> bool:
    """Return whether a job is quantised, or turns on a flag that its conditional map tests."""
    if settings.is_on("nf4") or settings.is_on("int8"):
        return True

    maps = " ".join(each[0] for each in _MAP_IF_QUANTISED.finditer(code))
    conditions = " ".join(each[0] for each in re.finditer(_IF_QUANTISED, maps))
    flags = re.findall(r"\w+(?![\w.])", conditions)  # `args.quant` tests the flag `quant`.
    return any(
        settings.enabled_matching(flag) if flag in settings.written else declared.get(flag)
        for flag in flags
    )
