"""`measured`: logs and step times become measurements of the instance, which is solved again."""

import logging
import math
import os
import re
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
from planner.models.base.errors import refuse
from planner.results.result import Result

LATEST = "measured.result.json"
"""The result in a folder of trials that holds their measurements so far."""
_NO_STEPS = "neither steps after the warm-up nor a GPU that ran out of memory"

log = logging.getLogger(__name__)


def measured(source: ResultSource, *runs: str | float | Path, **arguments: Any) -> Result:
    """Add what runs have measured to the `measurements` of their instance, and solve it again.

    `source` is a folder of `trials`, whose files `trial-N*.log` are read, or a result. A run is a
    log, a step time or `"oom"`: after its trial's number, as in `"2=13.5 s"`, or alone for the plan
    of a result. It replaces earlier runs of its plan. `arguments` are those of `solve`.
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
    added = {}
    for number, trial in plans.items():
        logs = sorted(folder.glob(f"trial-{number}[!0-9]*log")) if folder else []
        values = given.get(number, list(map(str, logs)))
        if outcome := _outcome(trial, values):
            added[trial.plan] = {"plan": trial.data()["plan"], **outcome}
        elif number in given:
            message = f"{quote(values[0])} shows {_NO_STEPS}"
            raise refuse(
                "import-unresolved", message, "Give the logs of all nodes, or a step time."
            )
        elif folder:
            log.warning("Trial %d has %s.", number, _NO_STEPS if logs else "no log")
    if not added:
        fix = "Run the launches of `planner trials`, or give a log, a step time or `oom`."
        raise refuse("import-unresolved", "there is no measurement", fix)
    results = [plans[max(plans)]]
    results += [result_of(folder / LATEST)] if folder and (folder / LATEST).exists() else []
    earlier = dict.fromkeys(run for x in results for run in training_instance(x).measurements)
    kept = [run.model_dump(mode="json") for run in earlier if run.plan not in added]
    changes = {"measurements": [*kept, *added.values()]}
    return solve(load_instance(training_instance(results[0]), overrides=changes), **arguments)


def _outcome(trial: Result, values: list[str]) -> dict[str, Any] | None:
    """Return the fields of a measurement, from the logs of all nodes or from typed values."""
    times = [time for value in values if (time := _seconds(trial, value)) is not None]
    if math.inf in times:
        return {"out_of_memory": True}
    return {"step_time": f"{median(times):.6g} s"} if times else None


def _seconds(trial: Result, value: str) -> float | None:
    instance = measurable_instance(trial)
    if value.lower() == "oom":
        return math.inf
    if typed := re.fullmatch(r"(\d{0,9}\.?\d{1,20}) *(ms|s|min|)", value):
        return float(typed[1]) * {"ms": 1e-3, "min": 60}.get(typed[2], 1)
    if not os.path.isfile(value):  # noqa: PTH113  `Path.is_file` raises for a long name.
        fix = "Give a log, a step time such as `13.5` or `850ms`, or `oom`."
        raise refuse("import-missing", f"{quote(value)} is neither a file nor a time", fix)
    launch = Launch(trial, instance, "A log")
    return logged_time(Path(value), launch, instance.launch_format, identity(trial, trial.plan))
