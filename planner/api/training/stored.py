"""The summary of a stored training result, whose runners-up and remedies are searched again."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from threading import Timer
from typing import Any

from planner.api.training.advice.runners_up import ranking_fields
from planner.api.training.narrowed import is_narrowed, pinned_paths, unpinned
from planner.api.training.question import Question, text_of
from planner.api.training.summary.assumptions import assumptions
from planner.api.training.summary.key_metrics import summarised_instance
from planner.api.training.summary.records import TrainingSummary, launch_refusal
from planner.api.training.train import advice_fields
from planner.loading import load_instance
from planner.loading.changes.overrides import Overrides
from planner.loading.changes.written import unabridged
from planner.loading.shared.gpus import read_gpus
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError, StoppedError
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results.result import Result
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.alternatives import (
    SIMPLICITY_MARGIN,
)

SEARCH_SECONDS = 20.0


def summary_of(result: Result, seconds: float = SEARCH_SECONDS) -> TrainingSummary | None:
    """Return what `train` would say of a result, or `None`; no search starts after `seconds`."""
    instance = summarised_instance(result)
    if instance is None or result.is_extended:
        return None
    posed, free = question_of(result, instance), instance
    if is_narrowed(result):
        with without_notes():
            free = posed.instance() if posed else unpinned(instance)
    fields: dict[str, Any] = {}
    run = Run()
    # A time limit would select other searches than those of `train`, and so other plans.
    timer = Timer(seconds, run.stop)
    timer.start()
    try:
        with suppress(StoppedError):
            fields = ranking_fields(free, result, run)
            others = fields.get("runners_up", ())
            # Against a slow plan, a change would be credited with the gain of a better layout.
            cutoff = (result.value or 0) / (1 + SIMPLICITY_MARGIN)
            if posed and not result.violations and all(x.step_time >= cutoff for x in others):
                fields |= advice_fields(posed, free, result, run)
    finally:
        timer.cancel()
    return TrainingSummary(
        result=result,
        instance_text=text_of(free, is_assumed=False),
        assumptions=assumptions(free),
        tokens=instance.view.run_tokens,
        launch_refusal=launch_refusal(result),
        **fields,
    )


def question_of(result: Result, instance: HeterogeneousTraining) -> Question | None:
    """Return the question before any narrowing, if its `cluster` and `job` still mean the same."""
    data = unabridged(result.instance.written, result.instance.data)
    if not {"cluster", "model", "job"} <= data.keys() or not _describes(data, result):
        return None
    price = {x.gpu.name: x.price for x in instance.clusters if x.price is not None} or None
    posed = Question(data, overrides=(), gpus=())
    with suppress(InputError):
        # Remedies have commands if `--gpus` and `--price` describe these very nodes.
        counts = (
            f"{x.gpu.name}:{x.nodes}x{x.gpus_per_node}" if x.nodes > 1 else f"{x.gpu.name}:{x.gpus}"
            for x in instance.clusters
        )
        usual = posed.on(read_gpus(",".join(counts)))
        if _describes(usual.data, result, {"cluster.pools[*].price": price}):
            model = data["model"] if isinstance(data["model"], str) else None
            posed = replace(usual, price=price, model_argument=model)
    pinned = pinned_paths(result, instance)
    data = dict(posed.data)
    overrides = {
        path: value
        for part in ("search", "limits", "training")
        for name, value in (data.pop(part, None) or {}).items()
        if (path := f"{part}.{name}") not in pinned
    }
    return replace(posed, data=data, overrides=overrides)


def _describes(data: Mapping[str, Any], result: Result, overrides: Overrides = ()) -> bool:
    """Return whether data give the instance of a result, with today's catalogs and no file."""
    with suppress(InputError), without_notes():
        instance = load_instance(data, overrides=overrides)._prepared_as(result.instance.data)
        return instance.sha256() == result.instance.sha256
    return False
