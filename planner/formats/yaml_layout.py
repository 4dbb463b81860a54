"""Lays out values as YAML for people to read, with short lists and mappings on one line.

A list or mapping is *flat* if it holds only scalars. Flat lists, and flat entries of lists, are
written in YAML's flow style, within brackets. All else is in block style, one entry per line:

    topology:
      kind: graph
      nodes: [a, b, c]
      links:
        - {a: a, b: b, rate: 400 Gbit/s}

PyYAML only spells and quotes the scalars. Every `width` is the number of columns that remain after
the indentation of the enclosing blocks.
"""

import functools
import re
import textwrap
import unicodedata
from collections.abc import Mapping
from typing import Any

import yaml

_INDENT = 2
_UNLIMITED_WIDTH = 2**30

# Texts that a YAML 1.2 reader takes for numbers, and that therefore need quotes. PyYAML follows
# YAML 1.1, and would leave some of them bare, such as `1e3` and `0o17`.
_NUMBER = re.compile(r"[-+]?(\d+|\d*\.\d+|\d+\.\d*)([eE][-+]?\d+)?|0o[0-7]+|0x[0-9a-fA-F]+")
_TAG = "tag:yaml.org,2002:"
_Dumper: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)


def block_text(value: object, width: int) -> str:
    """Return a mapping or a list in block style, with a line break at its end."""
    if isinstance(value, Mapping):
        return "".join(_mapping_entry(key, item, width) for key, item in value.items())
    assert isinstance(value, list | tuple)
    return "".join(_list_entry(item, width) for item in value)


def _list_entry(value: object, width: int) -> str:
    if _is_flat(value):
        return f"- {_flow_text(value, width - _INDENT)}"

    # The dash takes the place of the first line's indentation.
    block = _indented(block_text(value, width - _INDENT))
    return f"- {block[_INDENT:]}"


def _mapping_entry(key: object, value: object, width: int) -> str:
    """Return `key: value`, with a line break at its end."""
    # A scalar or an empty collection needs no layout.
    if not value or not _is_collection(value):
        return _serialised(_pair_node(key, value), width)

    # PyYAML writes `key: []`, of which the key and its colon are kept.
    head = _serialised(_pair_node(key, []), width).removesuffix(" []\n")

    if key == "interfaces" and isinstance(value, Mapping):
        return f"{head}\n{_indented(_interfaces_text(value, width))}"
    if isinstance(value, list | tuple) and _is_flat(value):
        return f"{head} {_flow_text(value, width, start_column=len(head) + 1)}"
    return f"{head}\n{_indented(block_text(value, width - _INDENT))}"


def _interfaces_text(ports_by_switch: Mapping[str, object], width: int) -> str:
    """Return entries like `leaf0: {spine0: [swp1, swp2]}`; block style takes a line per link."""
    entries = []
    for switch, ports in ports_by_switch.items():
        start_column = _INDENT + len(switch) + len(": ")
        entries.append(f"{_flow_scalar(switch)}: {_flow_text(ports, width, start_column)}")
    return "".join(entries)


def _is_collection(value: object) -> bool:
    return isinstance(value, Mapping | list | tuple)


def _is_flat(value: object) -> bool:
    """Return whether a value is a scalar, or a list or mapping of scalars."""
    if isinstance(value, Mapping):
        return not any(map(_is_collection, value.values()))
    if isinstance(value, list | tuple):
        return not any(map(_is_collection, value))
    return True


def _indented(text: str) -> str:
    return textwrap.indent(text, " " * _INDENT, lambda line: line != "\n")


def _flow_text(value: object, width: int, start_column: int = 0) -> str:
    """Return a value in flow style, wrapped between its entries and never within one.

    `start_column` is the number of columns that a key already takes on the first line.
    """
    if isinstance(value, Mapping):
        opening, closing = "{", "}"
        entries = [f"{_flow_scalar(key)}: {_unwrapped(item)}" for key, item in value.items()]
    elif isinstance(value, list | tuple):
        opening, closing = "[", "]"
        entries = [_flow_scalar(item) for item in value]
    else:
        return _serialised(_node(value), width)

    lines = [""]
    line_width = width - start_column - len(opening)
    for entry in entries:
        with_comma = f"{entry}, "
        if lines[-1] and len(lines[-1]) + len(with_comma) > line_width:
            lines.append("")
            line_width = width - _INDENT
        lines[-1] += with_comma

    text = "\n  ".join(line.rstrip() for line in lines)
    return f"{opening}{text.removesuffix(',')}{closing}\n"


def _unwrapped(value: object) -> str:
    """Return a scalar or a flat list in flow style, on one line."""
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_flow_scalar, value))}]"
    return _flow_scalar(value)


@functools.lru_cache(maxsize=2**16, typed=True)  # Large networks repeat names in 100,000 links.
def _flow_scalar(value: object) -> str:
    """Return a scalar as it is quoted within brackets: PyYAML's `[value]` without the brackets."""
    return _serialised(_node([value]), _UNLIMITED_WIDTH).strip()[1:-1]


def _serialised(node: yaml.Node, width: int) -> str:
    text: str = yaml.serialize(node, Dumper=_Dumper, allow_unicode=True, width=width)
    if not unicodedata.is_normalized("NFC", text):
        # Our loader normalises a file to NFC, which would merge a letter with its combining accent.
        # Escaping all non-ASCII characters keeps the text as it is.
        text = yaml.serialize(node, Dumper=_Dumper, allow_unicode=False, width=width)
    return text


def _pair_node(key: object, value: object) -> yaml.Node:
    return yaml.MappingNode(f"{_TAG}map", [(_scalar_node(key), _node(value))], flow_style=False)


def _node(value: object) -> yaml.Node:
    """Return PyYAML's node for a scalar, or for a flat list or mapping in flow style."""
    if isinstance(value, Mapping):
        pairs = [(_scalar_node(key), _scalar_node(item)) for key, item in value.items()]
        return yaml.MappingNode(f"{_TAG}map", pairs, flow_style=True)
    if isinstance(value, list | tuple):
        items = [_scalar_node(item) for item in value]
        return yaml.SequenceNode(f"{_TAG}seq", items, flow_style=True)
    return _scalar_node(value)


def _scalar_node(value: object) -> yaml.ScalarNode:
    if value is None:
        return yaml.ScalarNode(f"{_TAG}null", "null")
    if isinstance(value, bool):
        return yaml.ScalarNode(f"{_TAG}bool", "true" if value else "false")

    # 4.0 is written as 4, up to the 15 digits that a float holds exactly.
    if isinstance(value, float) and value.is_integer() and abs(value) < 1e15:
        value = int(value)
    if isinstance(value, int):
        return yaml.ScalarNode(f"{_TAG}int", str(value))
    if isinstance(value, float):
        return yaml.ScalarNode(f"{_TAG}float", _float_text(value))

    text = str(value)
    return yaml.ScalarNode(f"{_TAG}str", text, style=_string_style(text))


def _string_style(text: str) -> str | None:
    """Return the YAML style that a text needs; `None` leaves the choice to PyYAML."""
    if not text.replace("\n", "").isprintable():
        return '"'  # Only double quotes allow escapes.
    if "\n" in text:
        return "|"  # A literal block keeps the line breaks.
    if _NUMBER.fullmatch(text):
        return "'"
    return None


def _float_text(value: float) -> str:
    """Write `1e-06` as `1.0e-06`, which every YAML reader takes for a number."""
    text = repr(value)
    mantissa, _, exponent = text.partition("e")
    if exponent and "." not in mantissa:
        return f"{mantissa}.0e{exponent}"
    return text
