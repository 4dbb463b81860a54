"""The report of `verify`: refuted claims, unverifiable claims and recomputed values."""

from pydantic import PrivateAttr

from planner.models.base.evaluation import BoundSource, Objective, PlanWarning, Violation
from planner.models.base.performance import Figure
from planner.models.base.record import Record
from planner.results.field_names import FieldNames
from planner.results.outline import Section
from planner.results.records import Status
from planner.results.shown import excess
from planner.results.wording import status_words
from planner.results.writing.notebook import HtmlWriter

# `planner verify --strict` fails if a claim was taken on trust, except for these two entries of
# `Verification.taken_on_trust`.
UNDIGESTED_INPUT = "`instance.written`, which earlier versions stored without a digest"
"""Accepted so that older results keep passing."""
PERFORMANCE = "the stored comparison with baselines, under `performance`"
"""Accepted because it claims nothing about feasibility or optimality."""

WARNINGS_DIFFER = "the stored likely range or warnings differ from the recomputed ones"


class Verification(Record):
    """The outcome of verifying one result without a solver."""

    ok: bool
    """Whether nothing in the result was found to be wrong."""
    outdated: bool = False
    """Whether an earlier release made the unedited result, and today's formulas contradict it."""
    plan_holds: bool | None = None
    """Whether the plan is feasible; `None` if there is none, or it cannot be evaluated."""
    bound_holds: bool | None = None
    """Whether the certificate proves at least what it did; `None` if there is none."""
    violations: tuple[Violation, ...] = ()
    """Every claim that does not hold, by name."""
    problem: str | None = None
    name: str | None = None
    """Name of the instance."""
    method: str | None = None
    status: Status | None = None
    """The status the result claims."""
    objective: Objective | None = None
    """The objective as recomputed."""
    figures: tuple[Figure, ...] = ()
    """The plan's row of the answer's table, as recomputed; empty unless the problem has its own
    main metric and the plan is feasible."""
    objective_before: Objective | None = None
    """The objective as recorded."""
    bound: float | None = None
    """The bound as recomputed; a solver's bound is only repeated."""
    bound_source: BoundSource | None = None
    bound_scope: str | None = None
    """Class of plans that the bound or the infeasibility is valid for; `None` for all plans."""
    gap: float | None = None
    taken_on_trust: tuple[str, ...] = ()
    """Claims that cannot be recomputed, for example a solver-reported bound."""
    word_of: str | None = None
    """The solver that reported an unverified bound or infeasibility; else `None`."""
    warnings: tuple[PlanWarning, ...] = ()
    """The warnings of the plan, as recomputed."""
    warnings_differ: bool = False
    """Whether the stored warnings or the likely range of a time differ. That refutes nothing."""
    seconds: float = 0.0
    """Wall-clock time of the check."""
    planner: str | None = None
    """The version that wrote the result."""

    # Translates the fields in warnings and violations to those of the user's file, for display.
    _names: FieldNames = PrivateAttr(default_factory=FieldNames)

    def __bool__(self) -> bool:
        return self.ok

    @property
    def verdict(self) -> str:
        """The outcome in a few words; `verified` only if nothing rests on a solver's report."""
        if self.outdated and self.plan_holds is not None:
            return f"outdated, and its plan is {'feasible' if self.plan_holds else 'infeasible'}"
        if not self.ok:
            return "outdated" if self.outdated else "refuted"
        if self.word_of is None:
            return "verified"
        if self.objective is not None:
            return f"plan verified, bound NOT verified: reported by {self.word_of}"
        claim = "infeasibility" if self.status == "infeasible" else "bound"
        return f"{claim} NOT verified: reported by {self.word_of}"

    @property
    def status_words(self) -> str:
        """The status the result claims, with the class of plans that it is valid for."""
        return "" if self.status is None else status_words(self.status, self.bound_scope)

    @property
    def summary(self) -> str:
        """One line: what was checked and what came out."""
        name = self.name or "the result"
        if not self.ok:
            codes = ", ".join(dict.fromkeys(violation.code for violation in self.violations))
            return f"{name}: {self.verdict} ({codes})"

        text = f"{name}: every claim that can be recomputed holds"
        if self.bound_scope is not None:
            text += f" ({self.status_words})"
        if self.taken_on_trust:
            text += f"; not verified: {', '.join(self.taken_on_trust)}"
        if self.warnings_differ:
            text += f"; {WARNINGS_DIFFER}"
        return text

    def __str__(self) -> str:
        return self.summary

    def _repr_html_(self) -> str:
        out = HtmlWriter()
        out.headline(self.summary)
        out.warnings(self._names.messages(self.warnings))
        rows = [
            (each.code, each.constraint, each.where, excess(self.problem, each, form="{}"))
            for each in self._names.messages(self.violations)
        ]
        out.section(Section("", head=("violation", "claim", "where", "amount"), rows=rows))
        return "".join(out.elements)
