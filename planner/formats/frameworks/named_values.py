"""What the arguments of a script and the keys of a YAML file share: places, remarks and errors."""

import re
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NoReturn

from planner.formats.frameworks.configuration import Quantity, Remark, RemarkKind, Written
from planner.models.base.errors import Finding, InputError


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
        """Return the option that replaces a setting."""
        return f"`--define {name}={value}`"

    def remark(
        self,
        kind: RemarkKind,
        text: str,
        about: str | Written | None = None,
        *,
        affects: tuple[Quantity, ...] = (),
        **memory_factors: float,
    ) -> None:
        """Add a remark about a setting, a place or the whole file."""
        if isinstance(about, str):
            text, about = f"{self.shown(about)}: {text}".removesuffix(": "), self.written.get(about)
        _, line, file = about or Written("")
        factors = tuple(memory_factors.items())
        self.remarks.append(
            Remark(
                kind=kind,
                text=text,
                file=file,
                line=line,
                affects=affects,
                memory_factors=factors,
            )
        )

    def premise(self, text: str) -> None:
        """Add an assumption on which job the file describes."""
        self.remarks.append(Remark(kind="assumed", text=text, is_premise=True))

    def explained(self, message: str) -> str:
        """Return a message followed by its possible causes: all that stayed unresolved."""
        return "; ".join([message, *(x.text for x in self.remarks if x.kind == "unresolved")])

    def finding(self, name: str, what: str, fix: str, code: str) -> Finding:
        """Return an error at the line of a setting."""
        _, line, file = self.written.get(name, Written(""))
        message = f"{self.shown(name)} {what if fix else self.explained(what)}"
        fix = fix or f"Correct the file, or give {self.definition(name)}."
        return Finding(code=code, message=message, fix=fix, file=file or str(self.path), line=line)

    def stop(
        self, name: str, what: str, fix: str = "", code: str = "import-unresolved"
    ) -> NoReturn:
        """Raise `InputError` for a setting."""
        raise InputError([self.finding(name, what, fix, code)])

    def refuse_lookalikes(self, unknown: Sequence[str], lookalikes: Mapping[str, str]) -> None:
        """Raise `InputError` if an unknown name matches the pattern of a missing setting.

        Forks and private scripts rename settings; the default would then describe another job.
        """
        errors = []
        for missing, pattern in lookalikes.items():
            name = next((each for each in unknown if re.search(pattern, each)), None)
            if name and missing not in self.written:
                what = "is unknown, and may replace a default that the prediction depends on"
                ignore = self.definition(name, "false")
                fix = f"Give {self.definition(missing)}, or {ignore} if it has no such effect."
                errors.append(self.finding(name, what, fix, "import-unresolved"))
        if errors and all(each.kind != "unsupported" for each in self.remarks):
            raise InputError(errors)
