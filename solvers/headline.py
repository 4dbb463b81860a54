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
    bound_scope: str | None = None
    options: Mapping[str, Any] = field(default_factory=dict)
    """Those of the run; `method` is the method or scheme that the user named."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """A usual way to decide. It must be deterministic, take well under a second, and use no solver.

    The hook leaves it out where the instance is too large for that.
    """

    name: str
    """As it stands in a sentence: `ECMP`, `an even layer split`."""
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
    """From a baseline's objective to the first figure, if they differ."""
    is_share: bool = False
    """Whether the objective is shown as a percentage."""
    conditions: Sequence[Condition] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Headline:
    """The parts of `<decision>: <outcome>, <gain over a baseline>. <remark>`."""

    decision: str
    """What to do, without a full stop."""
    outcome: str
    """The objective in words; the first `{}` stands for its value.

    `{figure}` stands for the problem's figure, in which the gain is then stated."""
    is_share: bool = False
    """Whether the objective is shown as a percentage."""
    baselines: Sequence[Baseline] = ()
    """The best feasible one is compared with; the first is also named if it is infeasible."""
    names_all: bool = False
    """Whether the headline names every feasible baseline, not only the best."""
    baseline_words: str = "{}"
    """A baseline's objective in words; `{}` stands for its value."""
    overhead: float = 0.0
    """What the sentence adds to the objective of the plan and of each baseline: a start-up time."""
    is_too_large: bool = False
    """Whether baselines were left out because of the size of the instance."""
    comparative: tuple[str, str] = FASTER
    """The words for a better and for a worse objective."""
    compared: float | None = None
    """The figure of the plan that is comparable with the baseline's, if not its objective."""
    failures: Mapping[str, str] = field(default_factory=dict)
    """What to say of a baseline by the code of its violation: `does not fit in memory`."""
    remark: str = ""
    """A second sentence."""
    refined: Callable[[], "Headline"] | None = None
    """Returns parts that depend on a baseline; it shares the baselines' time limit."""
    overview: Sequence[tuple[str, str]] = ()
    """Up to about five rows of a label and a text, shown in place of a long plan's table."""
    details: Sequence[tuple[str, str]] = ()
    """Rows that follow the plan, however long it is; a short answer leaves out each `Aside`."""
    exports: Sequence[str] | None = None
    """Those of `Problem.main_exports` that carry out this decision, if not all of them."""
    export_options: Mapping[str, str] = field(default_factory=dict)
    """The options that the answer recommends for these exports."""
    needed_exports: Sequence[str] = ()
    """Those of `Problem.main_exports` that the plan needs, whichever other one is loaded."""
    can_run: bool = True
    """Whether the system can carry out the plan; otherwise the answer offers no export."""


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
