"""The declaration of a file format: its name, its contents and where its code is."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from planner.models.base.errors import CapabilityError
from planner.models.constraints.fields import constraints_of

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The program that an export is written for, and whether that program has loaded it."""

    program: str
    loaded_in: tuple[str, ...] = ()
    """Versions whose own code has loaded the export, such as `DeepSpeed 0.20.3`. Empty if only
    this project's tests have read it."""
    test: str | None = None
    """The test that shows it, as `file::function` in `tests/peers`."""
    note: str = ""
    """What was checked, and what was not."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Format:
    """A file format that instances are imported from, results are exported to, or both.

    Code is named as `module:function`, so that it is loaded only when it is used.
    """

    name: str
    summary: str
    problems: tuple[str, ...] = ()
    """The problems that the format supports; all of them if empty."""
    suffixes: tuple[str, ...] = ()
    """Usual file name extensions, with the dot."""
    read: str | None = None
    """The importer: `(source: Path, options: Options) -> InstanceData`."""
    write: str | None = None
    """The exporter: `(result, instance, path: Path, options: Options) -> list[Path]`."""
    options: Mapping[str, str] = field(default_factory=dict)
    """The name and description of each option, including its default."""
    required: tuple[str, ...] = ()
    """The import options that have no default."""
    file_options: tuple[str, ...] = ()
    """The export options that name a file to read; the web service takes these as uploads."""
    signature: str | None = None
    """Recognises files to import: `(sample: Sample) -> Match`. Without it, a file with one of the
    `suffixes` is a possible match."""
    check: str | None = None
    """For a slow exporter, the checks with which it refuses a result: `(result, instance)`,
    raising `CapabilityError`. Without it, `applicable_exports` does a trial run of the exporter."""
    takes_instance: bool = False
    """Whether an unsolved instance can be exported too; the exporter's `result` may be `None`."""
    target: Target | None = None
    """The program that loads the export; `None` for a table, plot or report for general use."""
    has_alternatives: bool = False
    """Whether the export holds other plans, which would ignore a user's own constraints."""

    @property
    def reads(self) -> bool:
        """Whether instances can be imported from it."""
        return self.read is not None

    @property
    def writes(self) -> bool:
        """Whether results can be exported to it."""
        return self.write is not None

    def check_extended(self, result: "Result | None", instance: "Instance") -> None:
        """Raise `CapabilityError` if the export would ignore `constraints` or a changed model."""
        is_extended = result is not None and result.is_extended
        ignores_rules = constraints_of(instance) and not instance._has_constraints_in_view
        if self.has_alternatives and (is_extended or ignores_rules):
            message = f"`{self.name}` holds other plans, which would ignore the added constraints"
            raise CapabilityError(f"{message}; export this plan in another format")

    def serves(self, problem: str) -> bool:
        """Return whether the format supports this problem."""
        return not self.problems or problem in self.problems
