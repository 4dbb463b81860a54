"""Base class for the settings of a training script or YAML file, with remarks and errors on them.

A subclass fills `written` with the value, line and file of each setting. A *remark* tells the user
where the prediction may not match the file, and does not stop the reading. An error raises
`InputError`, and usually suggests `--define NAME=VALUE`, by which the user overrides a setting.
"""

import re
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NoReturn

from planner.formats.frameworks.configuration import (
    Quantity,
    Remark,
    RemarkCode,
    RemarkKind,
    Written,
)
from planner.models.base.errors import Finding, InputError

_NOWHERE = Written("")
"""Stands for a setting that the file lacks: its value is empty, and it has no line or file."""


class NamedValues(ABC):
    """The settings of a file by name, and the remarks on them."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.written: dict[str, Written] = {}
        self.remarks: list[Remark] = []

    @abstractmethod
    def shown(self, name: str) -> str:
        """Return a setting with its value, for a message."""

    def definition(self, name: str, value: str = "VALUE") -> str:
        """Return the command-line option that overrides a setting, for a message."""
        return f"`--define {name}={value}`"

    def remark(
        self,
        kind: RemarkKind,
        text: str,
        about: str | Written | None = None,
        *,
        code: RemarkCode | None = None,
        affects: tuple[Quantity, ...] = (),
    ) -> None:
        """Add a remark about a setting, a place or the whole file.

        Parameters
        ----------
        kind
            `assumed`: the file does not state it. `unresolved`: its value is unknown. `unpriced`:
            the cost model leaves it out. `unsupported`: no prediction is possible.
        text
            The remark. It may be empty if `about` names a setting.
        about
            The name of a setting, which is then quoted before the text. Or a place in a file, or
            `None` for the whole file.
        code
            Identifies a remark on which the answer depends.
        affects
            The predictions that may be wrong by more than the cost model's usual error.
        """
        if isinstance(about, str):
            text = f"{self.shown(about)}: {text}".removesuffix(": ")
            place = self.written.get(about, _NOWHERE)
        else:
            place = about or _NOWHERE

        self.remarks.append(
            Remark(
                kind=kind, text=text, code=code, file=place.file, line=place.line, affects=affects
            )
        )

    def remark_on_unknown(self, name: str) -> None:
        """Add the remark that a setting is in none of our tables."""
        self.remark("unpriced", "unknown setting", name, code="unknown-setting")

    def premise(self, text: str, condition: str = "", *, code: RemarkCode | None = None) -> None:
        """Add an assumption about which job the file describes, with its `Remark.condition`."""
        self.remarks.append(
            Remark(kind="assumed", text=text, code=code, is_premise=True, condition=condition)
        )

    def explained(self, message: str) -> str:
        """Return a message followed by its possible causes: all that stayed unresolved."""
        causes = [remark.text for remark in self.remarks if remark.kind == "unresolved"]
        return "; ".join([message, *causes])

    def finding(self, name: str, what: str, fix: str, code: str) -> Finding:
        """Return an error at the line of a setting; `what` is a predicate, such as `is missing`."""
        # Without a specific fix, list the possible causes and suggest a general one.
        if not fix:
            what = self.explained(what)
            fix = f"Correct the file, or give {self.definition(name)}."

        place = self.written.get(name, _NOWHERE)
        file = place.file or str(self.path)  # Only a setting from another file names its file.
        message = f"{self.shown(name)} {what}"
        return Finding(code=code, message=message, fix=fix, file=file, line=place.line)

    def stop(
        self, name: str, what: str, fix: str = "", code: str = "import-unresolved"
    ) -> NoReturn:
        """Raise `InputError` for a setting."""
        raise InputError([self.finding(name, what, fix, code)])

    def refuse_lookalikes(self, unknown: Sequence[str], lookalikes: Mapping[str, str]) -> None:
        """Raise `InputError` if an unknown name matches the pattern of a missing setting.

        Forks and private scripts rename settings. Such a setting would seem to be missing, and its
        default would describe another job. `unknown` lists the file's unrecognised names, and
        `lookalikes` maps the name of a setting to a regular expression for its other names.
        """
        errors = []
        for setting, pattern in lookalikes.items():
            lookalike = next((name for name in unknown if re.search(pattern, name)), None)
            if lookalike and setting not in self.written:
                what = "is unknown, and may replace a default that the prediction depends on"
                ignore = self.definition(lookalike, "false")
                fix = f"Give {self.definition(setting)}, or {ignore} if it has no such effect."
                errors.append(self.finding(lookalike, what, fix, "import-unresolved"))

        # A file with an unsupported feature is refused later, and that reason takes precedence.
        is_unsupported = any(remark.kind == "unsupported" for remark in self.remarks)
        if errors and not is_unsupported:
            raise InputError(errors)
