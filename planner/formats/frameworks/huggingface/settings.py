"""The settings of a Trainer configuration and of the files that it names, looked up by role."""

import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from planner.formats.frameworks.configuration import Supplied, Written
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.source import Source, whole_cell
from planner.loading.documents.document import Document, from_text
from planner.loading.words import printable, shorten
from planner.models.base.errors import InputError

KEYS = tomllib.loads(Path(__file__).with_name("trainer_keys.toml").read_text(encoding="utf-8"))
MAPPING = "{...}"
"""The value of a setting that holds further ones."""
_TRUE = ("true", "yes", "on", "1")
_FALSE = ("false", "no", "off", "0", "none", "null", "", "[]")
_LONGEST = 1000
"""Characters of a setting that patterns are matched with."""
_MOST_SETTINGS = 5000


def as_text(value: object) -> str:
    """Return a value as YAML writes it on one line."""
    if isinstance(value, list):
        return f"[{', '.join(map(as_text, value))}]"
    if isinstance(value, Mapping):
        return MAPPING if value else "null"
    if value is None:
        return "null"
    if isinstance(value, bool | float):
        return str(value).lower().removesuffix(".0")
    return " ".join(str(value).split())


class Settings(NamedValues):
    """Settings by their dotted names; `trainer_keys.toml` gives their roles in each program."""

    def __init__(self, path: Path, supplied: Supplied) -> None:
        super().__init__(path)
        self.supplied = supplied
        self.written = {name: Written(value) for name, value in supplied.values.items()}
        self.files: dict[str, str | None] = {}
        self.defaults: dict[str, str] = {}
        self._load(path, "")
        programs = KEYS["programs"]
        self.program = next((key for key in programs if self.matching(programs[key]["marks"])), "")
        if not self.program:
            message = "this is no configuration of TRL, Axolotl or LLaMA-Factory"
            fix = "Give the file with `model_name_or_path` or `base_model`."
            Source(path).stop("import-syntax", message, fix)
        self.roles: dict[str, str] = KEYS["roles"] | self.table("roles")
        for role, value in self.table("defaults").items():
            if self.text(role) is None:
                self.defaults[self.name(role)] = as_text(value)
        self._link("launcher", "accelerate.")
        self._link("deepspeed", "deepspeed.")
        self._link("fsdp_file", "fsdp_config.")

    @property
    def precision(self) -> str:
        """`bf16` or `fp16`."""
        return "fp16" if self.is_on("fp16") else "bf16"

    def table(self, name: str, program: str | None = None) -> dict[str, Any]:
        """Return a table of the program, with the entries that it inherits."""
        own = KEYS["programs"][program or self.program]
        inherited = self.table(name, own["base"]) if "base" in own else {}
        return {**inherited, **own.get(name, {})}

    def value(self, name: str) -> str:
        """Return the value of a setting, or its default."""
        return self.defaults.get(name) or self.written.get(name, Written("null")).value

    def matching(self, patterns: str) -> list[str]:
        """Return the names of the settings that have a value and match, in the patterns' order."""
        values = {name: self.value(name) for name in (*self.written, *self.defaults)}
        return [
            name
            for pattern in patterns.split()
            for name, value in values.items()
            if value != "null"
            and re.fullmatch(
                pattern, (f"{name}={value}" if "=" in pattern else name)[:_LONGEST], re.IGNORECASE
            )
        ]

    def active(self, patterns: str) -> list[str]:
        """Return those matching settings that are not switched off."""
        names = dict.fromkeys(self.matching(patterns))
        return [name for name in names if self.value(name).lower() not in _FALSE]

    def names(self, role: str) -> list[str]:
        """Return the settings of a role that are not switched off."""
        return self.active(self.roles.get(role, ""))

    def name(self, role: str) -> str:
        """Return the name that a role has in the file, or would have."""
        patterns = self.roles[role]
        return (self.matching(patterns) or patterns.split())[0].partition("=")[0]

    def text(self, role: str) -> str | None:
        """Return the value of a role."""
        return next(map(self.value, self.matching(self.roles.get(role, ""))), None)

    def is_on(self, role: str) -> bool:
        """Return whether a switch is on; raises `InputError` for an unknown value."""
        choices = [pattern for pattern in self.roles.get(role, "").split() if "=" in pattern]
        chosen = self.matching(" ".join(choices))
        for name in self.names(role):
            if name not in chosen and self.value(name).lower() not in _TRUE:
                self.stop(name, "is no truth value", "Write true or false.", "import-syntax")
        return bool(self.names(role))

    def count(self, role: str, least: int = 1, most: int = 10**7) -> int | None:
        """Return an integer; raises `InputError` for any other value."""
        if (text := self.text(role)) is None:
            return None
        number, name = whole_cell(text.replace("_", "")), self.name(role)
        if number is None or not least <= number <= most:
            self.stop(name, f"is no integer from {least} to {most:,}", code="import-syntax")
        return number

    def shown(self, name: str) -> str:
        """Return a setting for a message."""
        return f"`{printable(shorten(f'{name}: {self.value(name)}', 120))}`"

    def _load(self, path: Path, prefix: str) -> None:
        text = Source(path).text
        document = from_text(text, str(path))
        if errors := [each for each in document.findings if each.code != "duplicate-key"]:
            raise InputError(errors)
        try:  # Of a repeated key our reader keeps the first value, and the programs the last.
            data = yaml.safe_load(text) if document.findings else document.data
        except (yaml.YAMLError, ValueError):
            raise InputError(document.findings) from None
        self._add(document, data, prefix)
        for each in document.findings:
            if first := self.written.get(prefix + each.path):
                self.written[prefix + each.path] = first._replace(line=each.line)

    def _add(self, document: Document, data: Any, prefix: str, keys: tuple[str, ...] = ()) -> None:
        if not isinstance(data, Mapping) or len(self.written) + len(data) > _MOST_SETTINGS:
            message = f"this is no mapping of at most {_MOST_SETTINGS:,} settings"
            raise document.error("import-syntax", keys, message, "Check that it is the right file.")
        file = self.files[prefix.rstrip(".")] = document.file if prefix else None
        for key, value in data.items():
            path = (*keys, str(key))
            name, place = prefix + ".".join(path), document.place(path)
            text = self.supplied.values.get(name, as_text(value))
            self.written[name] = Written(text, place.line if place else None, file)
            if text == MAPPING:
                self._add(document, value, prefix, path)

    def _link(self, role: str, prefix: str) -> None:
        """Add the file that a setting names; if it is absent, the stock file of that name."""
        name = next(iter(self.names(role)), None)
        if name is None or self.value(name) == MAPPING:
            return
        target = Path(self.value(name).replace("\\", "/"))
        stocks = KEYS["stock"].get(role, {})
        if found := self.supplied.locate(target, self.path):
            self._load(found, prefix)
        elif stock := next((stocks[x] for x in stocks if re.fullmatch(x, target.stem)), None):
            self._add(Document(data=stock, file=printable(str(target))), stock, prefix)
            self.remark("assumed", "read as the stock file of this name", name)
        else:
            fix = f"Put it beside this file, or give `--define {name}=PATH`."
            self.stop(name, "names a file that is missing", fix, "import-missing")
