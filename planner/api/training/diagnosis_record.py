"""The records that `diagnose` returns: a `Diagnosis`, and the `Proposal`s in it."""

from planner.api.training import diagnosis_text
from planner.api.training.diagnosing.verdict import caveats, conclusion
from planner.api.training.summary.records import TrainingSummary
from planner.formats.frameworks.configuration import Change, Remark, TrlVersions
from planner.models.base.record import Record
from planner.results.result import Result
from planner.results.writing.notebook import as_html


class Proposal(Record):
    """A verified plan, and the edits of the user's file that lead to it."""

    label: str
    result: Result
    changes: tuple[Change, ...] | None
    """`None` if the file's program cannot run the plan."""
    changes_training: bool = False
    """Whether the trained model differs, beyond the order of rounding."""
    slowdown: str = ""
    """For which short samples it is slower than the file, and by how much at most."""


class OtherLoss(Record):
    """A plan that fits with only one of TRL's losses, priced with the one that is not assumed."""

    versions: TrlVersions
    result: Result
    is_own_layout: bool
    """Whether it is the file's layout; otherwise it is the plan that the verdict proposes."""


class Diagnosis(Record):
    """A configuration and the recommended plan; `print` shows it as `planner train --from` does."""

    file: str
    """The name of the configuration."""
    program: str
    """The program that it is for."""
    is_fp16: bool = False
    """Whether it trains in fp16, which the results price as bf16."""
    current: Result
    """The file's own layout; it has `violations` if it does not fit or cannot run."""
    corrected: Result
    """That layout on an open search, with the outcome of a log among the `measurements`."""
    ran_out_of_memory: bool = False
    """Whether the file is the log of a run that a lack of GPU memory ended."""
    summary: TrainingSummary
    """What `train` returns for the same job, with the free switches that the file lacks."""
    recommended: Proposal | None
    """The plan of `summary`; `None` unless it is better whatever the file leaves unknown."""
    repair: Proposal | None
    """If the file's layout is infeasible: one or two other choices that fit, or a fused loss."""
    remedies: tuple[Proposal, ...]
    """Those of `summary`."""
    assumed_settings: tuple[Change, ...]
    """Settings that the prediction for `current` assumes, but the file lacks."""
    remarks: tuple[Remark, ...]
    """What else was assumed, stayed unknown or is not priced."""
    other_loss: OtherLoss | None = None
    """Set if the version of TRL decides whether the file's layout or the best plan fits."""
    logged_step_time: float | None
    """Measured seconds per step after the warm-up, from a log."""
    logged_memory: float | None = None
    """Measured peak of allocated bytes, over the ranks in that log."""
    run_table: str | None
    """That measurement as CSV for `planner import training-runs`, if its columns can hold it."""

    @property
    def verdict(self) -> str:
        """The answer in a few sentences, followed by what it depends on."""
        return " ".join([conclusion(self), *caveats(self)])

    @property
    def result(self) -> Result:
        """The plan to run, with the verdict, the changes and the remarks among its notes."""
        keeps_own_layout = self.recommended is None and not self.corrected.violations
        result = self.corrected if keeps_own_layout else self.summary.result
        changes = self.recommended.changes if self.recommended else self.assumed_settings

        notes = [*result.provenance.notes, self.verdict]
        notes += [f"Change: {change}" for change in changes or ()]
        notes += [f"{remark.kind.capitalize()}: {remark}" for remark in self.remarks]
        provenance = result.provenance.model_copy(update={"notes": tuple(notes)})
        return result.model_copy(update={"provenance": provenance}).sealed()

    def __str__(self) -> str:
        return diagnosis_text.text(self)

    def __repr__(self) -> str:
        return f"<Diagnosis {self.verdict}>"

    def _repr_html_(self) -> str:
        return as_html(diagnosis_text.write_diagnosis, self)
