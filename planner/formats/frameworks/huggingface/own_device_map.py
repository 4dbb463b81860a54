"""Recognition of a `device_map` in the text of a user's program.

A map is either unconditional, or applies only to quantised weights:

    from_pretrained(name, device_map="auto")
    from_pretrained(name, device_map="auto" if args.use_4bit else None)
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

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


class DeviceMap(NamedTuple):
    """When a program may give its model a device map, if a single process runs it."""

    always: bool
    if_quantised: bool = False
    tested_flags: tuple[str, ...] = ()
    """The flags by which it tests for quantisation."""


def device_map_of(source: str, defaults: Mapping[str, object]) -> DeviceMap:
    """Return the device map of a program that declares arguments with these `defaults`."""
    if "device_map" in defaults:
        has_default = defaults["device_map"] is not None
        return DeviceMap(always=has_default or bool(_FALLBACK_MAP.search(source)))

    code = _NO_NEW_MAP.sub("", source)
    conditional_maps = " ".join(each[0] for each in _MAP_IF_QUANTISED.finditer(code))
    conditions = " ".join(each[0] for each in re.finditer(_IF_QUANTISED, conditional_maps))
    flags = re.findall(r"\w+(?![\w.])", conditions)  # `args.quant` tests the flag `quant`.
    return DeviceMap(
        always=_names_map(_MAP_IF_QUANTISED.sub("", code)),
        if_quantised=_names_map(code),
        tested_flags=tuple(dict.fromkeys(flags)),
    )


def _names_map(code: str) -> bool:
    return bool(re.search(r"\bdevice_map\b", code))
