"""Recognition of a `device_map` in the text of a user's program.

A map is either unconditional, or applies only to quantised weights:

    from_pretrained(name, device_map="auto")
    from_pretrained(name, device_map="auto" if args.use_4bit else None)

The patterns look at most 300 characters ahead, so that their time is linear in the file's length.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from planner.formats.frameworks.huggingface.own_flags import Flag

_NO_NEW_MAP = re.compile(r"#.*|device_map\W*= *(None|device_map)\b(?! (if|or) )")
"""Matches a comment, or a device map that is `None` or merely passed on."""
_FALLBACK_MAP = re.compile(
    r"device_map( or | is None| else (?!None)|.{0,300}['\"](auto|balanced|sequential))"
)
"""Matches a sign that a program replaces a device map that is `None`."""
_QUANTISED = r"(?>[\w.]{0,100}(quant|q_?lora|[48]_?bit)\w*)( is not None)?"
_IF_QUANTISED = rf"\bif {_QUANTISED}( or {_QUANTISED})*"
_MAP_IF_QUANTISED = re.compile(
    rf"{_IF_QUANTISED}:\s++.{{0,300}}device_map.*"
    rf"|device_map[^,\n]{{0,300}}{_IF_QUANTISED} else None"
)
_FOLLOWS_RANK = re.compile(
    r"(?i)device_map[^,\n]{0,300}(rank|process_index|current_device|kbit|ddp|world|['\"]: *[a-z])"
)
"""Matches a map that depends on the process, such as `{"": local_rank}`."""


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
    code = _NO_NEW_MAP.sub("", source)
    follows_rank = bool(_FOLLOWS_RANK.search(code))
    if "device_map" in flags:
        has_map = flags["device_map"].default is not None or bool(_FALLBACK_MAP.search(source))
        return DeviceMap(always=has_map, follows_rank=follows_rank)

    conditional_maps = " ".join(each[0] for each in _MAP_IF_QUANTISED.finditer(code))
    conditions = " ".join(each[0] for each in re.finditer(_IF_QUANTISED, conditional_maps))
    tested = re.findall(r"\w+(?![\w.])", conditions)  # `args.quant` tests the flag `quant`.
    return DeviceMap(
        always=_names_map(_MAP_IF_QUANTISED.sub("", code)),
        if_quantised=_names_map(code),
        tested_flags=tuple(dict.fromkeys(tested)),
        follows_rank=follows_rank,
    )


def _names_map(code: str) -> bool:
    return bool(re.search(r"\bdevice_map\b", code))
