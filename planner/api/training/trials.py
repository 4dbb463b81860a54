"""`trials`: short launches of the best layouts that have not been measured."""

import hashlib
import json
import logging
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, cast

from planner.api.evaluate import evaluate
from planner.api.sources import ResultSource, result_of
from planner.api.training.advice.runners_up import ranking_fields
from planner.api.training.diagnosis_text import layout_words
from planner.api.training.summary.key_metrics import summarised_instance
from planner.api.training.summary.words import partition_words
from planner.formats.applicable import without_logging
from planner.formats.heterogeneous_training.trial import write_trial
from planner.loading.output import unwritable
from planner.models.base.errors import CapabilityError, refuse
from planner.models.costs.uncertainty import SLOWEST_UNTUNED
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.view import View
from planner.results.result import Result
from planner.results.shown import time_range
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.calibration.pool_speeds import loading_plans
from planner.solvers.heterogeneous_training.search.layouts.method import quick_search
from planner.solvers.heterogeneous_training.search.layouts.narrowing import narrowed, pinned_fields
from planner.solvers.heterogeneous_training.search.layouts.one_cluster import in_one_cluster

TRIALS = 3
"""The trials of one round, unless measuring the pools takes more."""

log = logging.getLogger(__name__)


def trials(
    result: ResultSource,
    folder: str | Path = "trials",
    *,
    slurm: bool = False,
    options: Mapping[str, Any] | None = None,
) -> dict[Path, Result]:
    """Write short launches of the best three unmeasured layouts; return each script with its plan.

    Across pools, the plan is followed by one trial for each pool whose speed is not yet known, and
    by one within a pool if that may win; other layouts fill up to three.
    `slurm` makes them batch jobs, and `options` are those of the exports, such as `hosts`. Earlier
    trials in the folder keep their numbers. Raises as `export` does.
    """
    found, folder = result_of(result), Path(folder)
    instance, earlier = measurable_instance(found), stored_trials(folder)
    if any(identity(x, None) != identity(found, None) for x in earlier.values()):
        message = f"`{folder}` holds the trials of another job"
        raise refuse("log-mismatch", message, "Choose another folder.")
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise unwritable(folder, error) from None
    numbers = {each.plan: number for number, each in earlier.items()}
    seen = {trial_words(instance, run.plan) for run in instance.measurements}
    written: dict[Path, Result] = {}
    own = cast("PipelinePlan", found.plan)
    needed = [own, *loading_plans(instance, own), *_in_one_pool(found, instance)]
    others = _other_layouts(found, instance)
    while needed or len(written) < TRIALS:
        if (plan := needed.pop(0) if needed else next(others, None)) is None:
            log.warning("No further untried layout was found within the instance's `search`.")
            break
        if (layout := trial_words(instance, plan)) in seen:
            continue
        number = numbers.get(plan, max(numbers.values(), default=0) + 1)
        script, trial = folder / f"trial-{number}.sh", evaluate(instance, plan)
        try:
            with without_logging():  # The notes of the exports are about full runs.
                write_trial(trial, instance, script, identity(trial, plan), options, slurm=slurm)
        except CapabilityError:
            if plan == own:
                raise
            continue
        trial.save(script.with_suffix(".json"))
        seen.add(layout)
        numbers[plan], written[script] = number, trial
    return written


def trial_words(instance: HeterogeneousTraining, plan: object) -> str:
    """Return the layout of a plan in one line, and across pools the layers in each."""
    return layout_words(instance, plan) + partition_words(cast("PipelinePlan", plan))


def measurable_instance(result: Result) -> HeterogeneousTraining:
    """Return the instance of a result whose plan can be run; raises `CapabilityError`."""
    if result.is_extended:
        raise CapabilityError("Other layouts would ignore the added constraints; export this plan")
    instance = summarised_instance(result)
    if instance is None or result.plan is None or result.violations:
        raise CapabilityError("This needs a feasible plan for a `model`, as from `planner train`")
    return instance


def stored_trials(folder: Path) -> dict[int, Result]:
    """Return the plans of the trials in a folder, by their numbers."""
    names = (re.fullmatch(r"trial-(\d+)\.json", path.name) for path in folder.glob("*"))
    return dict(sorted((int(name[1]), result_of(folder / name[0])) for name in names if name))


def identity(result: Result, plan: Any) -> str:
    """Return a digest of a plan and of what it runs on, which no measurement changes."""
    data = result.instance.data
    # These corrections change only a prediction, and the logs of earlier releases must still match.
    corrections = (
        "reduction_queue",
        "shared_nics",
        "shared_ring_nics",
        "chosen_expert_load",
        "paired_passes",
    )
    training = {name: x for name, x in data["training"].items() if name not in corrections}
    job = [data.get("clusters"), data.get("model"), training]
    text = json.dumps([job, plan and plan.model_dump(mode="json")], sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def open_choices(view: View) -> dict[str, Sequence[object]]:
    """Return the values that the search allows for the choices other than the degrees."""
    shardings = view.ranges.shardings
    return {"micro_batch": view.micro_batches, "recompute": view.recomputes, "sharding": shardings}


def _in_one_pool(result: Result, instance: HeterogeneousTraining) -> Iterator[PipelinePlan]:
    """Yield the best plan within one pool, if it may beat a plan across pools."""
    plan = cast("PipelinePlan", result.plan)
    if len(plan.clusters) > 1 and not instance.search.every_cluster:
        alone, likely = in_one_cluster(instance, Run()), time_range(result.metrics)
        slowest = cast("float", result.value) * (likely.high if likely else SLOWEST_UNTUNED)
        if alone.solution and alone.objective <= slowest:
            yield alone.solution


def _other_layouts(result: Result, instance: HeterogeneousTraining) -> Iterator[PipelinePlan]:
    """Yield the runners-up of a plan, and then plans that vary one of its choices."""
    plan = cast("PipelinePlan", result.plan)
    yield from (each.plan for each in ranking_fields(instance, result, Run())["runners_up"])
    choices, own = open_choices(instance.view), pinned_fields(plan)
    changes = [{name: (x,)} for name in choices for x in choices[name] if x not in own[name]]
    searches = [quick_search(narrowed(instance, each), Run(), steps=0) for each in changes]
    yield from (x.solution for x in sorted(searches, key=lambda x: x.objective) if x.solution)
