"""The JSON bodies of requests and responses, where the command line has no type for them.

The docstrings of the classes and their fields are published in the OpenAPI document.
A *job* is a solve of one instance, or a *study*, which solves many variants of it (*cases*).
*Base units* are those without a prefix, such as seconds and bytes.
"""

from typing import Annotated, Any, Literal

from pydantic import ConfigDict, Field

from planner.api.answer import Answer
from planner.api.explain import Explanation
from planner.catalog.problem import Task
from planner.models.base.errors import Finding
from planner.models.base.evaluation import PlanWarning
from planner.models.base.performance import Condition
from planner.models.base.record import Record
from planner.results.records import Status
from planner.solvers.contract import Proves, StopReason

Kind = Literal["solve", "study"]
State = Literal["queued", "running", "stopping", "finished", "failed"]
Written = str | dict[str, Any]
"""A document, as its text or as its parsed data."""
Filled = dict[str, list[str]]
"""A filled form: the values of each field, by its label."""

EXAMPLE = "problem: rcpsp\nschema_version: 2\nname: one\nactivities: [{name: a, duration: 2}]\n"


class Binary(Record):
    """A file that is not UTF-8 text."""

    base64: str


Files = dict[str, str | Binary]
"""The content of each file, by its name."""


class Body(Record):
    """A request; it names no file of the server's machine."""

    # The validators are built at once. If that were deferred to the first request, pydantic would
    # emit a spurious warning, which FastAPI silences only while it builds its routes.
    model_config = ConfigDict(strict=True, defer_build=False)

    files: Files = Field(default={}, max_length=100)
    """Data files, and the instances of a study, by the names that refer to them."""


class InstanceBody(Body):
    """An instance, and what to change in it."""

    instance: Written = Field(examples=[EXAMPLE])
    """The text of a YAML, JSON or TOML file, so that errors have line numbers; or its data."""
    file_name: str = Field("instance", min_length=1, max_length=200)
    """The name of that text in errors and in the result."""
    changes: dict[str, Any] | list[str] = Field(default=[])
    """Values by path, or `path=value` texts as for `--set`."""


class SolveBody(InstanceBody):
    """The arguments of `planner solve`."""

    method: str = "auto"
    time_limit: Annotated[float, Field(gt=0)] | str | None = None
    """Seconds, or a text such as `10 min`; 60 s if not given."""
    gap: Annotated[float, Field(ge=0)] | str | None = None
    """A fraction, or a text such as `1 %`; 1e-6 if not given."""
    seed: int = Field(0, ge=0)
    options: dict[str, Any] = Field(default={})
    previous: str | None = None
    """Id of a finished solve, whose plan is kept unless a better one is found."""
    recommend: bool = False
    """For a training job: set `search.simplest_within` to 2 %, as `planner train --simplest`."""
    form: Filled | None = None
    """The values of the form that made this request. They are only shown, never applied."""
    form_changes: list[str] = Field(default=[])
    """The further `path=value` texts that came with that form; likewise only shown."""


class EvaluateBody(InstanceBody):
    """The arguments of `planner evaluate`."""

    plan: Written = Field(examples=[{"kind": "schedule", "start": [0]}])
    """A plan, or a result that has one."""


class ResultBody(Body):
    """A result file; its `.npz`, if it has one, is among the `files`."""

    result: Written
    """Send it as text: its digest distinguishes `1.0` from `1`, unlike many JSON libraries."""


class UploadBody(Body):
    """Files of other tools, under plain names without a folder."""


class ImportBody(UploadBody):
    """The arguments of `planner import`."""

    format: str = Field(examples=["psplib"])
    file: str
    """Which of `files` to import; options can name the others."""
    options: dict[str, str] = Field(default={})


class ExportBody(UploadBody):
    """The arguments of `planner export`."""

    options: dict[str, str] = Field(default={})
    """Each of the format's `file_options` names one of `files`."""
    suffix: str = ""
    """One of the format's; by default the first."""


class Imported(Record):
    """An instance; without `notes`, this is the body of a solve."""

    instance: str
    file_name: str
    files: Files = Field(default={})
    notes: tuple[str, ...] = ()
    """What was assumed or left out."""


class Trouble(Record):
    """Why a request or a job failed (RFC 9457)."""

    status: int
    title: str
    code: str
    detail: str
    fix: str
    findings: tuple[Finding, ...] = ()


class Checked(Record):
    """All errors of an instance or a study; if there are none, a summary of it."""

    ok: bool
    kind: Literal["instance", "study", "result"] = "instance"
    findings: tuple[Finding, ...] = ()
    counts: dict[str, int] = Field(default={})
    """Of `findings`, and of the `cases` of a study."""
    problem: str | None = None
    name: str | None = None
    summary: str | None = None
    quantities: dict[str, str] = Field(default={})
    """As they were understood, by field."""
    notes: tuple[str, ...] = ()
    """Where the input was interpreted or adjusted."""


class Scale(Record):
    """How people read an objective: divided by `factor`, it is in `unit`."""

    label: str
    unit: str
    factor: float


class Progress(Record):
    """What a method claims so far, in base units; only the result is verified."""

    elapsed: float
    phase: str
    objective: float | None = None
    bound: float | None = None
    gap: float | None = None
    scale: Scale | None = None


class Cases(Record):
    """How far a study is."""

    done: int = 0
    total: int
    failed: int = 0


class Job(Record):
    """A solve or a study. Times are seconds since 1970."""

    id: str
    kind: Kind
    state: State = "queued"
    problem: str
    name: str
    user: str | None = None
    """The name that the browser or proxy sent; a label that is not checked and grants nothing."""
    changes: tuple[str, ...] = ()
    created: float
    started: float | None = None
    ended: float | None = None
    attempt: int = 0
    """Starts, without those that an orderly shutdown cut short. A finished case resets it to 1."""
    pinned: bool = False
    """Whether it stays when old jobs are removed."""
    time_limit: float | None = None
    progress: Progress | None = None
    cases: Cases | None = None
    # A sizing is a study that searches for the number of GPUs that a workload needs.
    sizes: tuple[str, ...] = ()
    """Of a finished sizing: the GPUs of each case."""
    status: Status | None = None
    stopped_by: StopReason | None = None
    headline: str | None = None
    warnings: int = 0
    """How many warnings the result has."""
    has_result: bool = False
    outdated: bool = False
    """Whether today's formulas contradict a result that an earlier release made."""
    verified_by: str | None = None
    """The release that last judged its results. After an upgrade, the server does that again."""
    error: Trouble | None = None

    @property
    def has_ended(self) -> bool:
        """Whether nothing more will happen to it."""
        return self.state in ("finished", "failed")


class Table(Record):
    """A table of formatted cells."""

    title: str = ""
    head: list[str]
    rows: list[list[str]]
    note: str = ""
    warnings: tuple[PlanWarning, ...] = ()
    """In a table of a study: those of its cases."""
    facts: list[tuple[str, str]] = Field(default=[])
    """In a table of a study: what its rows share, as labels and texts."""
    # A study's tables are called views; `show` is the one that `planner study show` prints.
    question: list[tuple[str, str]] = Field(default=[])
    """In the view `show` of a study: its system and workload, as labels and texts."""
    question_title: str = ""
    """The case that `question` describes, as in `With 8 spines`."""
    conclusion: str = ""
    """In that view too: its headline, which answers the question."""


class Drawing(Record):
    """A plot with its title, caption and table."""

    name: str
    title: str
    caption: str
    svg: str
    table: Table


class ShownFigure(Record):
    """An objective or a metric; `value` is in base units."""

    name: str
    label: str
    meaning: str
    text: str
    value: float | None
    sense: Literal["min", "max"] | None
    """What is better; known of objectives only."""
    is_main: bool


class ComparedFigure(Record):
    """A figure of the answer; `value` is in the base unit `unit`."""

    name: str
    label: str
    text: str
    value: float | None
    unit: str
    sense: Literal["min", "max"] | None = None
    """What is better; given only for the figure that ranks results."""


class Setting(Record):
    """A field of an instance with its value, as `--set` takes them."""

    path: str
    value: str
    entry: str
    """Name of the entry of a list that it belongs to, which the path only numbers."""
    is_default: bool
    meaning: str
    choices: list[str]


class View(Record):
    """A result in words."""

    explanation: Explanation
    verified: bool
    on_trust: bool
    """Whether the bound, or the infeasibility, is solver-reported and not verified."""
    missed_requirement: str | None = None
    """How a plan fails although its status is feasible or optimal, such as `does not start`."""
    method: str
    seconds: float | None
    notes: tuple[str, ...]
    bound: str | None
    bound_scope: str | None = None
    """The plans for which the bound is valid, if not for all."""
    gap: str | None
    figures: list[ShownFigure]
    compared: list[ComparedFigure]
    """The columns of the answer's table, and the duration and cost of a training run."""
    conditions: tuple[Condition, ...]
    """Two results can be ranked only if they agree in these."""
    plan: Table | None
    fields: list[Setting]
    # The names of the data files that the instance refers to.
    sidecars: list[str]
    assumptions: tuple[str, ...] = ()
    """What a predicted training step assumes about the hardware and the software."""
    constraints: tuple[str, ...] = ()
    """The limit of each of the user's constraints, with the plan's value."""
    answer: Answer | None = None
    """What `planner solve` prints."""
    export: tuple[str, str, bool] | None = None
    """The main export: its format, a name for its file, and whether to set the option `example`."""
    companion_exports: dict[str, str] = Field(default_factory=dict)
    """The further exports that the plan needs: a file name for each format."""
    outdated: str | None = None
    """Why the result is outdated, if it is; `answer` does not repeat it."""


class Offered(Record):
    """A method, a format or a scenario."""

    name: str
    summary: str
    # What a method can prove about its plan; `None` for a format or a scenario.
    proves: Proves | None = None
    options: dict[str, str] = Field(default={})
    required: tuple[str, ...] = ()
    """The options that an import needs."""
    file_options: tuple[str, ...] = ()
    """The options of an export that name an uploaded file."""
    suffixes: tuple[str, ...] = ()
    """Usual endings of a format's files."""
    problems: tuple[str, ...] = ()
    """The problems that a format serves; all if empty."""


class ProblemTitle(Record):
    """What a problem is called, and what it is about."""

    name: str
    title: str
    summary: str


class Problem(ProblemTitle):
    """An entry of the catalog."""

    task: Task
    methods: list[Offered]
    exports: list[Offered]
    scenarios: list[Offered]


class Example(Record):
    """A shipped instance or study, with the files that it refers to."""

    file_name: str
    text: str
    files: Files = Field(default={})
    is_study: bool = False


class Health(Record):
    """How busy the server is, and its limits."""

    version: str
    queue: int
    running: int
    workers: int
    streams: int
    max_time: float
    max_body: int
    error: Trouble | None = None
    """`store-unusable` while jobs cannot be stored."""
