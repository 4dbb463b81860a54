"""The names of Megatron-LM's arguments, and the tables about them in `flags.toml`.

An argument is stored under its name in the log, such as `seq_length` for `--seq-length`.
"""

import re
import tomllib
from pathlib import Path

FLAGS = tomllib.loads(Path(__file__).with_name("flags.toml").read_text(encoding="utf-8"))
"""Tables about Megatron-LM's arguments, such as their defaults and their aliases in forks."""
HARMLESS = re.compile("|".join(FLAGS["harmless"]))
"""Arguments that need no warning, since they do not affect the predicted time and memory."""


def dashed(name: str) -> str:
    """Return the name of an argument as it is written after `--`."""
    return name.replace("_", "-")


def as_flag(name: str) -> str:
    """Return an argument as an option: `seq_length` becomes `--seq-length`."""
    return f"--{dashed(name)}"


def canonical_name(flag: str) -> str:
    """Return the name under which an option or a row is stored, with aliases resolved."""
    name = flag.lstrip("-").replace("-", "_").lower()
    return str(FLAGS["aliases"].get(name, name))
