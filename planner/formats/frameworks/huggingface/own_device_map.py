"""Recognition of a `device_map` in the text of a user's program.

With a device map, a process places the model on its GPUs itself, instead of leaving that to
Trainer. A map is either unconditional, or applies only to quantised weights:

    from_pretrained(name, device_map="auto")
    from_pretrained(name, device_map="auto" if args.use_4bit else None)
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from planner.formats.frameworks.huggingface.own_flags import Flag

# The patterns look only so far ahead, to keep their time linear in the length of the file.
_IN_LINE = r".{0,300}"
_IN_ARGUMENT = r"[^,\n]{0,300}"

_COMMENT = r"#.*"
_NONE_OR_PASSED_ON = r"device_map\W*= *(None|device_map)\b(?! (if|or) )"
"""Matches `device_map=None` and `device_map=device_map`, unless an alternative follows."""

_FALLBACKS = (
    r"device_map or ",
    r"device_map is None",
    r"device_map else (?!None)",
    rf"device_map{_IN_LINE}['\"](auto|balanced|sequential)",
)
"""The signs that a program uses a map of its own if its flag `--device_map` is not given."""

_QUANTISATION_NAME = r"(?>[\w.]{0,100}(quant|q_?lora|[48]_?bit)\w*)"
"""Matches a name such as `args.use_4bit` or `quantization_config`."""
_IS_QUANTISED = rf"{_QUANTISATION_NAME}( is not None)?"
_IF_QUANTISED = rf"\bif {_IS_QUANTISED}( or {_IS_QUANTISED})*"
_MAP_IN_IF_STATEMENT = rf"{_IF_QUANTISED}:\s++{_IN_LINE}device_map.*"
_MAP_IN_IF_EXPRESSION = rf"device_map{_IN_ARGUMENT}{_IF_QUANTISED} else None"
_CONDITIONAL_MAP = re.compile(f"{_MAP_IN_IF_STATEMENT}|{_MAP_IN_IF_EXPRESSION}")

_RANK_WORDS = "rank|process_index|current_device|kbit|ddp|world"
_VARIABLE_DEVICE = r"['\"]{2}: *[a-z]"
_MAP_BY_RANK = re.compile(rf"(?i)device_map{_IN_ARGUMENT}({_RANK_WORDS}|{_VARIABLE_DEVICE})")
"""Matches a map that depends on the process, such as `{"": local_rank}` or `{"": index}`."""


class DeviceMap(NamedTuple):
    """When a program may give its model a device map, if a single process runs it."""

    always: bool
    if_quantised: bool = False
    tested_flags: tuple[str, ...] = ()
    """The flags by which it tests for quantisation."""
    follows_rank: bool = False
    """Whether each of several processes gets its own map, or none."""


def device_map_of(source: str, flags: Mapping[str, Flag]) -> DeviceMap:
    """Return the device map of a program that declares these `flags`."""
    code = re.sub(f"{_COMMENT}|{_NONE_OR_PASSED_ON}", "", source)
    follows_rank = bool(_MAP_BY_RANK.search(code))

    # A program with the flag `--device_map` names a map in any case, so its default decides.
    if "device_map" in flags:
        has_default = flags["device_map"].default is not None
        has_fallback = any(re.search(pattern, source) for pattern in _FALLBACKS)
        return DeviceMap(always=has_default or has_fallback, follows_rank=follows_rank)

    unconditional_code = _CONDITIONAL_MAP.sub("", code)
    return DeviceMap(
        always=_names_map(unconditional_code),
        if_quantised=_names_map(code),
        tested_flags=_tested_flags(code),
        follows_rank=follows_rank,
    )


def _names_map(code: str) -> bool:
    return bool(re.search(r"\bdevice_map\b", code))


def _tested_flags(code: str) -> tuple[str, ...]:
    """Return the names in the conditions of the maps, such as `quant` for `if args.quant`."""
    names = []
    for conditional_map in _CONDITIONAL_MAP.finditer(code):
        for condition in re.finditer(_IF_QUANTISED, conditional_map[0]):
            names += [name[0] for name in re.finditer(_QUANTISATION_NAME, condition[0])]
    return tuple(dict.fromkeys(name.rpartition(".")[2] for name in names))
