"""`measured`: logs and step times become measurements of the instance, which is solved again."""

import hashlib
import logging
import math
import os
import re
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from statistics import median
from typing import Any

from planner.api.solve import solve
from planner.api.sources import ResultSource, result_of
from planner.api.training.diagnosis_text import training_instance
from planner.api.training.trials import identity, measurable_instance, stored_trials
from planner.formats.frameworks.launch.ranks import Launch
from planner.formats.frameworks.outcome import logged_time
from planner.loading import load_instance
from planner.loading.words import quote
from planner.models.base.errors import InputError, refuse
from planner.results.result import Result
from planner.solvers.heterogeneous_training.calibration.pool_speeds import with_fitted_speeds

LATEST = "measured.result.json"
"""The result in a folder of trials that holds their measurements so far."""
_TIME = re.compile(r"(\d{0,9}\.?\d{1,20}) *(ms|s|min|)")
_NO_STEPS = "neither enough steps nor a GPU that ran out of memory"

log = logging.getLogger(__name__)


def measured(source: ResultSource, *runs: str | float | Path, **arguments: Any) -> Result:
    """Add what runs have measured to the `measurements` of their instance, and solve it again.

    `source` is a folder of `trials`, whose files `trial-N*.log` are read, or a result. A run is a
    log, a step time or `"oom"`: after its trial's number, as in `"2=13.5 s"`, or alone for the plan
    of a result. Runs replace earlier ones of their plan, but logs that the folder's result has seen
    are not read again. Runs of one layout with different layer partitions give the speed of each
    pool (the metric `pool_speeds`). `arguments` are those of `solve`.
    Raises `InputError` for the log of another job or layout, or if nothing was measured.
    """
    folder = Path(source) if isinstance(source, str | Path) and Path(source).is_dir() else None
    plans = stored_trials(folder) if folder else {1: result_of(source)}
    given: dict[int, list[str]] = {}
    for run in map(str, runs):
        key, _, value = run.partition("=") if folder else ("1", "", run)
        if not value or key not in map(str, plans):
            fix = f"Write NUMBER=LOG, NUMBER=TIME or NUMBER=oom, for a trial of {list(plans)}."
            raise refuse("import-reference", f"{quote(run)} names no trial", fix)
        given.setdefault(int(key), []).append(value)
    results = [plans[max(plans)]]
    results += [result_of(folder / LATEST)] if folder and (folder / LATEST).exists() else []
    by_plan = {plan: own for each in results for plan, own in _runs_by_plan(each).items()}
    notes = []
    for number, trial in plans.items():
        logs = sorted(folder.glob(f"trial-{number}[!0-9]*log")) if folder else []
        seen = list(map(_seen_note, logs))
        notes += seen
        is_settled = trial.plan in by_plan and set(seen) <= set(results[-1].provenance.notes)
        values = given.get(number, [] if is_settled else list(map(str, logs)))
        if outcomes := _outcomes(trial, values):
            by_plan[trial.plan] = [{"plan": trial.data()["plan"], **each} for each in outcomes]
        elif number in given:
            fix = "Give the logs of all nodes from a complete run, or a step time."
            raise refuse("import-unresolved", f"{quote(values[0])} shows {_NO_STEPS}", fix)
        elif folder and not is_settled:
            log.warning("Trial %d has %s.", number, _NO_STEPS if logs else "no log")
    if not by_plan:
        fix = "Run the launches of `planner trials`, or give a log, a step time or `oom`."
        raise refuse("import-unresolved", "there is no measurement", fix)
    changes = {"measurements": [run for own in by_plan.values() for run in own]}
    try:
        instance = load_instance(training_instance(results[0]), overrides=changes)
    except InputError as error:  # The user wrote no such file or field.
        raise InputError(replace(each, file=None, path="") for each in error.findings) from None
    instance = load_instance(instance, overrides={"measurements": with_fitted_speeds(instance)})
    found = solve(instance, **arguments)
    provenance = found.provenance.model_copy(update={"notes": (*found.provenance.notes, *notes)})
    return found.model_copy(update={"provenance": provenance}).sealed()


def _runs_by_plan(result: Result) -> dict[object, list[dict[str, Any]]]:
    runs = training_instance(result).measurements
    return {x.plan: [y.model_dump(mode="json") for y in runs if y.plan == x.plan] for x in runs}


def _seen_note(path: Path) -> str:
    """Return the note by which a result knows a log; copying would change a time stamp."""
    with suppress(OSError), path.open("rb") as file:
        return f"Log seen: {path.name} ({hashlib.file_digest(file, 'sha256').hexdigest()[:12]})."
    return f"Log not readable: {path.name}."


def _outcomes(trial: Result, values: list[str]) -> list[dict[str, Any]]:
    """Return the fields of a measurement for each typed time, and of one for all logs together."""
    times = [(value, time) for value in values if (time := _seconds(trial, value)) is not None]
    if any(math.isinf(time) for _, time in times):
        return [{"out_of_memory": True}]
    runs = [time for value, time in times if _TIME.fullmatch(value)]
    if logged := [time for value, time in times if not _TIME.fullmatch(value)]:
        runs.append(median(logged))
    return [{"step_time": f"{time:.6g} s"} for time in runs]


def _seconds(trial: Result, value: str) -> float | None:
    instance = measurable_instance(trial)
    if value.lower() == "oom":
        return math.inf
    if typed := _TIME.fullmatch(value):
        return float(typed[1]) * {"ms": 1e-3, "min": 60}.get(typed[2], 1)
    if not os.path.isfile(value):  # noqa: PTH113  `Path.is_file` raises for a long name.
        fix = "Give a log, a step time such as `13.5` or `850ms`, or `oom`."
        raise refuse("import-missing", f"{quote(value)} is neither a file nor a time", fix)
    launch = Launch(trial, instance, "A log")
    return logged_time(Path(value), launch, instance.launch_format, identity(trial, trial.plan))
