"""`measured`: logs and step times become measurements of the instance, which is solved again.

A *trial* is a short run of one plan. `trials` writes a folder with a script `trial-N.sh` and a
result `trial-N.json` for each, and running the script leaves logs `trial-N*.log`. The measured step
times then correct the predictions of the cost model, so the best plan may change.
"""

import hashlib
import logging
import math
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from statistics import median
from typing import Any

from planner.api.solve import solve
from planner.api.sources import ResultSource, result_of
from planner.api.training.diagnosing.result_values import training_instance
from planner.api.training.trials import identity, measurable_instance, stored_trials
from planner.formats.frameworks.launch.ranks import Launch
from planner.formats.frameworks.outcome import logged_time
from planner.loading import load_instance
from planner.loading.changes.overrides import Overrides
from planner.loading.words import quote
from planner.models.base.errors import InputError, refuse
from planner.models.base.instance import digest
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.reporting.measured_on import without_own_records
from planner.results.result import Result
from planner.solvers.heterogeneous_training.calibration.pool_speeds import with_fitted_speeds

LATEST = "measured.result.json"
"""The result in a folder of trials that holds their measurements so far."""
_TIME = re.compile(r"(\d{0,9}\.?\d{1,20}) *(ms|s|min|)")
"""A step time that the user has typed: such as `850ms`, `13.5 s`, or `13.5` for seconds."""
_SECONDS_PER_UNIT = {"ms": 1e-3, "s": 1, "": 1, "min": 60}
_NO_STEPS = "neither enough steps nor a GPU that ran out of memory"

_Measurements = list[dict[str, Any]]
"""Entries of the field `measurements`: each has a `plan`, and a `step_time` or `out_of_memory`."""

log = logging.getLogger(__name__)


def measured(
    source: ResultSource, *runs: str | float | Path, correct: Overrides = (), **arguments: Any
) -> Result:
    """Add what runs have measured to the `measurements` of their instance, and solve it again.

    `source` is a folder of `trials`, whose files `trial-N*.log` are read, or a result. A run is a
    log, a step time or `"oom"`: after its trial's number, as in `"2=13.5 s"`, or alone for the plan
    of a result. Runs replace earlier ones of their plan, but logs that the folder's result has seen
    are not read again. Runs of one layout with different layer partitions give the speed of each
    pool (the metric `pool_speeds`). `correct` changes fields that were described wrongly, such as a
    `trunk`, so the measured plans keep their times. `arguments` are those of `solve`, whose
    `overrides` ask what happens if the system changes after the runs.
    Raises `InputError` for the log of another job or layout, or if nothing was measured.
    """
    folder = Path(source) if isinstance(source, str | Path) and Path(source).is_dir() else None
    trials = stored_trials(folder) if folder else {1: result_of(source)}
    given_values = _values_by_trial(runs, trials, are_numbered=folder is not None)

    # Start from the runs that are known: those in the last trial, and in the folder's result.
    last_trial = trials[max(trials)]
    latest = last_trial
    if folder and (folder / LATEST).exists():
        latest = result_of(folder / LATEST)

    # A correction lasts until a new trial brings its own description.
    trial_digest = digest(last_trial.instance.data)
    was_corrected = latest.provenance.corrects == trial_digest
    instance = training_instance(latest if was_corrected else last_trial)

    # The runs are predicted again. A ratio to the prediction for a wrong description, or by earlier
    # constants, would count its error a second time.
    runs_by_plan = _runs_by_plan(without_own_records(instance))
    runs_by_plan |= _runs_by_plan(without_own_records(training_instance(latest)))
    if correct:
        unmeasured = load_instance(instance, overrides={"measurements": []})
        instance = load_instance(unmeasured, overrides=correct)

    # Replace the runs of each plan for which the user gives values, or which has new logs.
    notes = []
    for number, trial in trials.items():
        # For trial 1, this matches `trial-1.log` and `trial-1-node0.log`, but not `trial-12.log`.
        logs = sorted(folder.glob(f"trial-{number}[!0-9]*log")) if folder else []
        log_notes = list(map(_seen_note, logs))
        notes += log_notes
        has_new_logs = any(note not in latest.provenance.notes for note in log_notes)
        if trial.plan in runs_by_plan and not has_new_logs and number not in given_values:
            continue

        values = given_values.get(number, list(map(str, logs)))
        if outcomes := _outcomes(trial, values):
            runs_by_plan[trial.plan] = [
                {"plan": trial.data()["plan"], **outcome} for outcome in outcomes
            ]
        elif number in given_values:
            fix = "Give the logs of all nodes from a complete run, or a step time."
            raise refuse("import-unresolved", f"{quote(values[0])} shows {_NO_STEPS}", fix)
        elif folder:
            log.warning("Trial %d has %s.", number, _NO_STEPS if logs else "no log")

    if not runs_by_plan:
        fix = "Run the launches of `planner trials`, or give a log, a step time or `oom`."
        raise refuse("import-unresolved", "there is no measurement", fix)

    all_runs = [run for runs_of_plan in runs_by_plan.values() for run in runs_of_plan]
    result = solve(_with_measurements(instance, all_runs), **arguments)
    history = {
        "notes": (*result.provenance.notes, *notes),
        "corrects": trial_digest if correct or was_corrected else None,
    }
    provenance = result.provenance.model_copy(update=history)

    # That changes the result's content, so `sealed` computes its digest again.
    return result.model_copy(update={"provenance": provenance}).sealed()


def _values_by_trial(
    runs: Sequence[str | float | Path], trials: Mapping[int, Result], *, are_numbered: bool
) -> dict[int, list[str]]:
    """Group runs such as `2=13.5 s` by their trial. Runs without numbers belong to trial 1."""
    values: dict[int, list[str]] = {}
    for run in map(str, runs):
        if are_numbered:
            number, _, value = run.partition("=")
        else:
            number = "1"
            value = run
        if not value or number not in map(str, trials):
            fix = f"Write NUMBER=LOG, NUMBER=TIME or NUMBER=oom, for a trial of {list(trials)}."
            raise refuse("import-reference", f"{quote(run)} names no trial", fix)
        values.setdefault(int(number), []).append(value)
    return values


def _runs_by_plan(instance: HeterogeneousTraining) -> dict[object, _Measurements]:
    """Return the measurements of an instance, grouped by their plan."""
    grouped: dict[object, _Measurements] = {}
    for run in instance.measurements:
        grouped.setdefault(run.plan, []).append(run.model_dump(mode="json"))
    return grouped


def _with_measurements(
    instance: HeterogeneousTraining, runs: _Measurements
) -> HeterogeneousTraining:
    """Return the instance with these runs, and with the speeds of its pools fitted to them."""
    try:
        with_runs = load_instance(instance, overrides={"measurements": runs})
    except InputError as error:
        # The errors point into this override, which the user did not write, so drop their places.
        findings = (replace(finding, file=None, path="") for finding in error.findings)
        raise InputError(findings) from None
    return load_instance(with_runs, overrides={"measurements": with_fitted_speeds(with_runs)})


def _seen_note(path: Path) -> str:
    """Return the note by which a result knows a log.

    It has a hash of the content, because copying the file would change its time stamp.
    """
    try:
        with path.open("rb") as file:
            checksum = hashlib.file_digest(file, "sha256").hexdigest()
    except OSError:
        return f"Log not readable: {path.name}."
    return f"Log seen: {path.name} ({checksum[:12]})."


def _outcomes(trial: Result, values: list[str]) -> _Measurements:
    """Return the measurements, without their plan, for the logs and times of one trial.

    Each typed time is a run. The logs are those of the nodes of one run, and give their median.
    """
    run_times = []
    log_times = []
    for value in values:
        seconds = _seconds(trial, value)
        if seconds is None:
            continue
        if _TIME.fullmatch(value):
            run_times.append(seconds)
        else:
            log_times.append(seconds)

    if math.inf in run_times + log_times:
        return [{"out_of_memory": True}]
    if log_times:
        run_times.append(median(log_times))
    return [{"step_time": f"{seconds:.6g} s"} for seconds in run_times]


def _seconds(trial: Result, value: str) -> float | None:
    """Return the step time that a value gives: infinite if out of memory, `None` without steps."""
    instance = measurable_instance(trial)
    if value.lower() == "oom":
        return math.inf
    if typed := _TIME.fullmatch(value):
        amount, unit = typed.groups()
        return float(amount) * _SECONDS_PER_UNIT[unit]

    if not os.path.isfile(value):  # noqa: PTH113  `Path.is_file` raises for a long name.
        fix = "Give a log, a step time such as `13.5` or `850ms`, or `oom`."
        raise refuse("import-missing", f"{quote(value)} is neither a file nor a time", fix)

    # `logged_time` refuses the log of another plan. It compares the log with the trial's launch,
    # and with the digest (`identity`) that the trial's script prints.
    launch = Launch(trial, instance, "A log")  # The text is the subject of any refusal.
    return logged_time(Path(value), launch, instance.launch_format, identity(trial, trial.plan))
