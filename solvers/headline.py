"""What a problem's hooks `headline` and `figures` are given, and what they return.

Both take `(instance, plan, outcome)`, and are only called for a plan that satisfies every
constraint. `figures` is optional, and runs no baseline.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from planner.models.base.artefacts import Plan
from planner.models.base.instance import Instance
from planner.models.base.performance import Condition, Figure

FASTER = ("faster", "slower")
LESS = ("less", "more")
HIGHER = ("higher", "lower")
LOWER = ("lower", "higher")

NAMED = 3
"""Names that a headline lists."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """What the evaluator found for the plan."""

    method: str
    objective: str
    """Name of the first objective."""
    value: float
    metrics: Mapping[str, Any]
    """The metrics and the values of all objectives, by name."""
    baselines: Mapping[str, float | None] = field(default_factory=dict)
    """The objectives of the result's baselines, by name."""
    bound: float | None = None
    bound_scope: str | None = None
    options: Mapping[str, Any] = field(default_factory=dict)
    """Those of the run; `method` is the method or scheme that the user named."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """A usual way to decide. It must be deterministic, take well under a second, and use no solver.

    The hook leaves it out where the instance is too large for that.
    """

    name: str
    """As it stands in a sentence and in the table: `tuned ECMP`, `the best pool alone`."""
    note: str | Callable[[], str] = ""
    """How it was set up, at the end of its row: `16 queue pairs`. A function is called once the
    baseline has run."""
    short: str = ""
    """Its name in a column, if that is shorter."""
    method: str | None = None
    """The method that is run, unless it refuses the instance or has made the result itself."""
    options: Mapping[str, Any] = field(default_factory=dict)
    plan: Callable[[], Plan | None] | None = None
    """Makes the plan in place of the method, which would also spend time on a bound."""
    instance: Instance | None = None
    """The instance on which it is evaluated, if it makes its own choices, such as periods."""
    value: float | None = None
    """Its objective, where the hook knows it already."""
    figure: float | None = None
    """Its value in the problem's figure, where that does not follow from its objective."""
    second: float | None = None
    """Its value in `Figures.second`, where neither its objective nor its metrics give that."""
    exempt: Sequence[str] = ()
    """Codes of violations that do not keep people from running it."""
    is_tie: bool = False
    """Whether its difference from the plan is within sampling noise."""
    is_advised: bool = False
    """Whether the headline advises it instead of the plan."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Figures:
    """What the problem's field compares, and the plan in a few words."""

    plan: str
    figures: Sequence[Figure | str] = ()
    """The first is compared. A name stands for that metric, if known; the objective comes last."""
    convert: Callable[[float], float] | None = None
    """From the objective of a baseline, or from the bound, to the first figure, if they differ."""
    second: str | None = None
    """The name of the figure that the answer's table shows beside the first."""
    convert_second: Callable[[float], float] | None = None
    """The same as `convert` for that figure, if it follows from the objective."""
    headings: Mapping[str, str] = field(default_factory=dict)
    """By a figure's name, its heading in the answer's table, if plainer than its label."""
    is_share: bool = False
    """Whether the objective is shown as a percentage."""
    conditions: Sequence[Condition] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Headline:
    """A problem's own parts of an answer; its sentence is `<decision>: <gain over a baseline>`."""

    decision: str
    """What to do, without a full stop."""
    reason: str = ""
    """What follows the decision instead of the gain: why the plan is not to be used."""
    outcome: str = ""
    """The objective in words, for a longer sentence that also has the values and the `remark`.

    The first `{}` stands for its value, and `{figure}` for that of the problem's figure."""
    is_share: bool = False
    """Whether the objective is shown as a percentage."""
    baselines: Sequence[Baseline] = ()
    """The best feasible one is compared with; the first is also named if it is infeasible."""
    against: str | None = None
    """The name of the baseline that the sentence compares with instead, such as the status quo."""
    names_all: bool = False
    baseline_words: str = "{}"
    overhead: float = 0.0
    """These three are accepted from plug-ins, and have no effect: the table holds such values."""
    is_too_large: bool = False
    """Whether baselines were left out because of the size of the instance."""
    comparative: tuple[str, str] = FASTER
    """The words for a better and for a worse objective."""
    gain: str = "{difference} than {baseline}"
    """The gain in words, where the difference is such as `1.4x faster`."""
    compared: float | None = None
    """The figure of the plan that is comparable with the baseline's, if not its objective."""
    failures: Mapping[str, str] = field(default_factory=dict)
    """What to say of a baseline by the code of its violation: `does not fit in memory`."""
    remark: str = ""
    """Sentences that qualify the gain. They stand below the table, or after an `outcome`."""
    plan_note: str = ""
    """What ends the plan's row of the table: `on 4 held-out steps`."""
    scope_note: str = ""
    """The bound's scope, if plainer than `for <scope>`: `keeping every link`."""
    bound_note: str = ""
    """For which plans the bound holds, beyond its scope: `for one path per flow`."""
    bounded: str = ""
    """The objective in words, for the sentence on a bound that the table's figure lacks."""
    refined: Callable[[], "Headline"] | None = None
    """Returns parts that depend on a baseline; it shares the baselines' time limit."""
    overview: Sequence[tuple[str, str]] = ()
    """Up to about five rows of a label and a text, shown in place of a long plan's table."""
    details: Sequence[tuple[str, str]] = ()
    """Rows that follow the plan, however long it is; each `Aside` is left to `explain`."""
    exports: Sequence[str] | None = None
    """Those of `Problem.main_exports` that carry out this decision, if not all of them."""
    export_options: Mapping[str, str] = field(default_factory=dict)
    """The options that the answer recommends for these exports."""
    needed_exports: Sequence[str] = ()
    """Those of `Problem.main_exports` that the plan needs, whichever other one is loaded."""
    can_run: bool = True
    """Whether the plan can and should be carried out; otherwise the answer offers no export."""


def throughput(
    plan: str, outcome: Outcome, tokens: float | None, gpus: int, memory: str
) -> Figures:
    """Return the figures of a training step: `tokens` per second if known, or else samples."""
    noun = "tokens" if tokens else "samples"
    if not (rate := tokens or outcome.metrics.get("samples_per_second")):
        return Figures(plan=plan, figures=[outcome.objective, memory])
    name, unit = f"{noun}_per_second", f"{noun}/s"
    total = Figure(name=name, label="throughput", value=rate, unit=unit, sense="max")
    each = {"name": f"{name}_per_gpu", "label": "throughput per GPU", "value": rate / gpus}
    return Figures(
        plan=plan,
        figures=[total, total.model_copy(update=each), memory],
        convert=lambda seconds: rate * outcome.value / seconds,
        second=outcome.objective,
    )


def joined(words: Sequence[str]) -> str:
    """Return `a, b and c`."""
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def named(names: Sequence[str]) -> str:
    """Return the first of the user's names in backticks, and the count of the others."""
    # One more name is no longer than "and 1 more".
    listed = names if len(names) <= NAMED + 1 else names[:NAMED]
    more = [f"{len(names) - NAMED:,} more"] if len(listed) < len(names) else []
    return joined([*(f"`{name}`" for name in listed), *more])
