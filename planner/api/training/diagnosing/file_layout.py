"""Evaluation of the parallel layout that a user's training script, YAML file or log describes.

The layout is evaluated twice:

1. As the cost model predicts it, on an instance that allows exactly this layout.
2. On an instance that also allows other layouts, and whose predictions are corrected by measured
   runs. These are the runs that the user gives, and the file itself if it is a log. Proposals are
   compared with this second result.
"""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import islice, permutations
from pathlib import Path
from typing import Any, NamedTuple

from planner.api.evaluate import evaluate
from planner.api.sources import InstanceSource
from planner.api.training.diagnosing.overrides import (
    OverrideList,
    overrides_of,
    preferred_sharding,
)
from planner.api.training.diagnosing.result_values import (
    MEMORY_ERROR,
    stage_costs,
    state_bytes,
    training_instance,
)
from planner.api.training.question import Question, merged_runs
from planner.api.training.repair import evaluate_widened
from planner.formats.accounting import note
from planner.formats.frameworks import reading
from planner.formats.frameworks.configuration import Configuration, Remark, Supplied
from planner.loading import load_instance
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError
from planner.models.base.readable import counted
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.machines import needs_fp16
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results.result import Result
from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields

_SEARCH_PATH = re.compile(r"search\b")
_SHARED_JOB_FIELDS = ("memory_share", "expert_load")
"""An override of a job's field whose name begins like this applies to the file's layout too."""
_POOL_ORDERS = 24
"""The most orders of the pools that are tried, which are all orders of four pools."""
_ORDER_MARGIN = 0.1
"""The user's order of the pools stays unless another lowers `_prediction_error` by more."""


class FileLayout(NamedTuple):
    """A file on the user's GPUs, and its evaluations."""

    configuration: Configuration
    job: dict[str, Any]
    """The file's fields of `job`, with its global batch."""
    plan: PipelinePlan
    remarks: tuple[Remark, ...]
    """What had to be assumed, stayed unknown or is not priced."""
    predicted: Result
    """The first evaluation: the bare prediction."""
    corrected: Result
    """The second evaluation; the same as the first if the layout cannot even start."""
    editable_instance: HeterogeneousTraining
    """The file's job with the measured runs, and with all layouts that edits can express."""
    default_instance: HeterogeneousTraining
    """The job before its batch is known. It gives the pools and the default search space."""
    measurements: OverrideList
    """The override that adds the measured runs; empty if there are none."""
    logged_seconds: float | None
    """The step time in a log of these very GPUs; infinite if the run ran out of memory."""
    has_all_overrides: bool
    """Whether all of the user's overrides apply to the file, and none only to the new plan."""


def evaluate_file(
    configuration: Configuration,
    model: Transformer,
    asked: Question,
    *,
    path: Path,
    supplied: Supplied,
    measurements: InstanceSource | Result | None,
) -> FileLayout:
    """Place a configuration on the GPUs of the question `asked`, and evaluate its layout.

    `configuration` was read from `path`, with the values that the user `supplied` beside the file.
    `measurements` is a result or an instance that holds earlier measured runs.
    """
    earlier_runs = asked.with_measurements(measurements).data.get("measurements", [])
    shared_overrides = [(field, value) for field, value in asked.changes if _applies_to_file(field)]
    without_file_job = replace(asked, overrides=shared_overrides)

    # Some defaults of a file depend on the number of GPUs, which only a loaded instance tells.
    with without_notes():
        default_instance = without_file_job.instance()
    pool_gpus = {pool.name: pool.gpus for pool in default_instance.clusters}
    per_node = default_instance.clusters[0].gpus_per_node
    configuration = reading.for_gpus(
        configuration, path, supplied, sum(pool_gpus.values()), per_node
    )
    if _lacks_flash_attention(default_instance):
        configuration = reading.without_flash_attention(configuration)

    # 1. The bare prediction.
    placed, predicted = _best_placement(configuration, model, pool_gpus, without_file_job)
    with_file_job = without_file_job.with_job(placed.job)

    # If the layout breaks no limit except that on memory, it can start, so its log is a valid run.
    logged_seconds = _logged_seconds(configuration, predicted)
    can_start = all(violation.code == "memory-over-limit" for violation in predicted.violations)
    logged_runs = []
    if logged_seconds and can_start:
        logged_runs = _as_measurements(predicted, logged_seconds)
    runs = merged_runs(earlier_runs, logged_runs)
    runs_override: OverrideList = [("measurements", runs)] if runs else []

    # 2. The corrected prediction.
    with_runs = replace(with_file_job, overrides=with_file_job.changes + runs_override)
    editable_instance = _editable_instance(with_runs, configuration, placed.plan)
    corrected = evaluate_widened(editable_instance, placed.plan) if can_start else predicted

    remarks = _with_spread_judged(placed.remarks, predicted, configuration.spread_gpus)
    return FileLayout(
        configuration=configuration,
        job=placed.job,
        plan=placed.plan,
        remarks=(*_on_old_gpus(configuration, default_instance), *remarks),
        predicted=predicted,
        corrected=corrected,
        editable_instance=editable_instance,
        default_instance=default_instance,
        measurements=runs_override,
        logged_seconds=logged_seconds,
        has_all_overrides=shared_overrides == asked.changes,
    )


def _lacks_flash_attention(instance: HeterogeneousTraining) -> bool:
    """Return whether FlashAttention 2 does not run on one of the GPUs, for the job's model."""
    is_megatron = instance.view.training.effective_framework == "megatron"
    has_too_wide_heads = is_megatron and bool(instance._clusters_with_too_wide_heads())
    return needs_fp16(instance.clusters) or has_too_wide_heads


def _on_old_gpus(configuration: Configuration, instance: HeterogeneousTraining) -> list[Remark]:
    """Return a remark if the file is written for bf16, which one of the GPUs lacks."""
    old_names = [pool.gpu.name for pool in instance.clusters if needs_fp16([pool])]
    if configuration.is_fp16 or not old_names:
        return []

    text = (
        f"first switch the file to fp16 and turn FlashAttention off, since {old_names[0]} has "
        "neither bf16 nor FlashAttention 2"
    )
    condition = "in fp16 and without FlashAttention"
    return [Remark(kind="assumed", text=text, is_premise=True, condition=condition)]


def _with_spread_judged(
    remarks: Sequence[Remark], predicted: Result, spread_gpus: int | None
) -> Sequence[Remark]:
    """Remove the doubt that a spread model may fit, if its state exceeds the GPUs of a process."""
    if spread_gpus is None or not predicted.value:
        return remarks
    least_state = (1 - MEMORY_ERROR) * state_bytes(predicted)
    if least_state <= spread_gpus * stage_costs(predicted)[0].memory_limit:
        return remarks
    return [
        remark.model_copy(update={"affects": ("time",)}) if remark.code == "spread" else remark
        for remark in remarks
    ]


def _applies_to_file(path: str) -> bool:
    """Return whether an override applies to the file's own layout, and not only to proposals.

    `job.memory_share` and `cluster.nodes` do, but `search.tensor` and `job.precision` do not.
    """
    if _SEARCH_PATH.match(path):
        return False
    if path.startswith(("job.", "training.")):  # These are two names of the same section.
        _, field = path.split(".", maxsplit=1)
        return field.startswith(_SHARED_JOB_FIELDS)
    return True


def _best_placement(
    configuration: Configuration,
    model: Transformer,
    pool_gpus: Mapping[str, int],
    question: Question,
) -> tuple[reading.Placed, Result]:
    """Return the file's plan and its prediction.

    A file does not say in which order its ranks fill the pools. Take the user's order, unless
    another explains the logged step time clearly better.
    """
    logged = configuration.step_time  # `None` unless the file is a log with step times.
    orders = islice(permutations(pool_gpus.items()), _POOL_ORDERS if logged else 1)
    placements = [reading.place(configuration, model, dict(order)) for order in orders]
    results = [_predicted(question.with_job(placed.job), placed.plan) for placed in placements]

    # The user's order comes first, so take the first order whose error is close to the least.
    errors = [_prediction_error(logged, result.value) for result in results]
    max_error = min(errors) + _ORDER_MARGIN
    best = next(index for index, error in enumerate(errors) if error <= max_error)
    return placements[best], results[best]


def _prediction_error(logged: float | None, predicted: float | None) -> float:
    """Return |ln(logged / predicted)| of two step times, or infinity if one is missing."""
    if not predicted or not logged:
        return math.inf
    return abs(math.log(logged / predicted))


def _predicted(question: Question, plan: PipelinePlan) -> Result:
    """Return the result of a plan, also of one that the default search leaves out."""
    only_this_layout = overrides_of("search", pinned_fields(plan))
    if plan.spread:  # Some pools spread each pipeline stage over as many nodes as possible.
        only_this_layout.append(("search.spread_stages", True))

    with without_notes():
        try:
            instance = replace(question, overrides=question.changes + only_this_layout).instance()
        except InputError:  # The layout is impossible, and the evaluator says why.
            instance = question.instance()
    return evaluate(instance, plan)


def _logged_seconds(configuration: Configuration, predicted: Result) -> float | None:
    """Return the logged step time, if it can be compared with the prediction."""
    if not predicted.value:
        return None
    # The logged run must have had as many GPUs as the prediction, unless the file does not say.
    if configuration.gpus in (None, predicted.metrics.get("gpus")):
        return configuration.step_time

    if configuration.step_time:
        gpus = counted(configuration.gpus or 0, "GPU")
        note(f"The logged run had {gpus}, so it corrects no prediction here.")
    return None


def _as_measurements(predicted: Result, seconds: float) -> list[Any]:
    """Return the field `measurements` for a logged run; it is empty if the time is impossible.

    The run is loaded into the file's instance, which records with it the prediction for that job.
    It can thus still correct predictions after the search has changed the job.
    """
    outcome = {"out_of_memory": True} if math.isinf(seconds) else {"step_time": f"{seconds} s"}
    run = {"plan": predicted.data()["plan"], **outcome}
    try:
        with without_notes():
            loaded = load_instance(training_instance(predicted), overrides={"measurements": [run]})
    except InputError:
        note(f"A step of {seconds:g} s is impossible for this job, so it corrects no prediction.")
        return []
    return list(loaded.data()["measurements"])


def _editable_instance(
    question: Question, configuration: Configuration, plan: PipelinePlan
) -> HeterogeneousTraining:
    """Return the file's job, with all layouts that edits of the file can express."""
    sharding = preferred_sharding(configuration, plan)
    search_fields = sharding.search_fields if sharding.is_required else configuration.search
    search = overrides_of("search", search_fields)
    with without_notes():
        return replace(question, overrides=question.changes + search).instance()
