"""The plan behind a decision, quoted from its deciding case and checked against its limits."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from planner.models.base.errors import CapabilityError, InputError
from planner.results.headline import headline_parts
from planner.results.result import Result
from planner.solvers.headline import joined

if TYPE_CHECKING:
    from planner.studies.decision import Decision
    from planner.studies.run import StudyRun

MOST_SAMPLED = 16
"""Cases up to which ECMP is sampled for each of them."""
NOTABLY_FASTER = 0.99


def advice(decision: "Decision", case: int, adverse: Sequence[str]) -> Iterator[str]:
    """Yield sentences on the plan of a case; raises `CapabilityError` if it is not stored."""
    run, result = decision.run, decision.run[case].result()
    methods = run.study.problem.solver_package().METHODS
    baselines = [method.name for method in methods if method.proves == "baseline"]
    if adverse and result.method not in baselines:
        yield f"This assumes replanning for each {joined([run.titles[x] for x in adverse])}."
    subject = f"The chosen {decision.noun}"
    if adverse:
        subject = f"The deciding case ({run.name_of(case, adverse)})"
    is_mean = run[case].labels["seed"] != "-" or result.value != run.series().values[case]
    relation = "is judged by its mean over plans like this" if is_mean else "assumes this plan"
    yield f"{subject} {relation}: {_required_plan(decision, result) or result.headline}"


def startup_remark(run: "StudyRun") -> str:
    """Return a sentence if a study of completion times leaves out much start-up time."""
    compared = [x.name for x in run.decision.compared] if run.decision else []
    if run.study.problem.name != "flow_splitting" or "alpha_beta_time" in compared:
        return ""
    from planner.models.flow_splitting.timing import stated_startup

    if not (most := max((stated_startup(x.row.metrics) for x in run if x.row), default=0)):
        return ""
    return (
        f"These times exclude up to {run.series().text(most, 3)} of start-up; "
        "to count it, compare or limit `alpha_beta_time`."
    )


def _required_plan(decision: "Decision", result: Result) -> str | None:
    """Return the plan if a baseline misses a limit; the headline might advise that baseline."""
    objective = decision.run.series().name
    limits = [limit for limit in decision.limits if limit.series.name == objective]
    parts = headline_parts(result) if limits else None
    if parts is None or parts.compared is not None:
        return None
    for baseline in parts.baselines:
        value = baseline.value
        if value is not None and any(x.series.sign * (value - x.value) > 0 for x in limits):
            method = baseline.method
            hint = f"; to choose for it, run only `--vary method={method}` or `methods: [{method}]`"
            missed = f"The limit is missed by {baseline.name} ({limits[0].series.text(value, 3)})"
            return f"{parts.decision}. {missed}{hint if method else ''}."
    return None


def faster_with_ecmp(run: "StudyRun") -> str:
    """Return a sentence on the cases where hashing beats the pinned paths that a study compares."""
    if run.study.problem.name != "flow_splitting" or list(run.study.axes["method"]) != ["auto"]:
        return ""
    # Hashing many queue pairs splits flows, so it can beat only a plan that splits none.
    cases = [x for x in run if x.holds and x.row and x.row.metrics.get("split_flows") == 0]
    faster = []
    for entry in cases if len(cases) <= MOST_SAMPLED else ():
        with suppress(CapabilityError, InputError):  # A study may store only the metrics.
            result = entry.result()
            parts = headline_parts(result)
            time = parts.baselines[0].value if parts and parts.baselines else None
            if time is not None and time < NOTABLY_FASTER * (result.value or 0):
                faster.append(f"{run.name_of(entry.number)} ({run.series().text(time, 3)})")
    hint = "add `--vary method=auto,ecmp_tuned` to compare both"
    return f"Tuned ECMP beats the pinned paths for {joined(faster)}; {hint}." if faster else ""
