"""Solved variants of a training job: changes that make it fit, and features that make it faster.

The search never makes these changes itself: some alter the trained model, and others need further
software. Both generators raise `StoppedError` when their run is over.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import reduce
from itertools import accumulate
from typing import Any, NamedTuple, cast

from planner.api.request import AUTO, Request
from planner.api.solve import solve_loaded
from planner.api.training.command import command
from planner.api.training.question import Question
from planner.api.training.summary.records import Remedy, launch_refusal
from planner.formats.frameworks.megatron.job import ignores_tensor_overlap
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError
from planner.models.costs.adapters import adapts_experts
from planner.models.costs.uncertainty import SCALED_ERROR
from planner.models.descriptions.job import Recipe
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.machines import needs_fp16
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results.judge import Circumstances, judge
from planner.results.result import Result
from planner.results.shown import expected_error
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.search.layouts.method import quick_search
from planner.solvers.heterogeneous_training.search.layouts.narrowing import (
    competitive_fields,
    narrowed,
    varied,
)

ADAPTER_RANK = 16
"""Of a suggested adapter."""
SHORTEST_SEQUENCE = 512
"""Tokens; shorter sequences are not suggested."""
_SEARCH_STEPS = 300_000
"""Effort of the search with a feature switched on."""
_LEAST_GAIN = 0.01
"""Share of the step time that a feature must save to be part of a combination."""


class Change(NamedTuple):
    """New values for some fields of `job`."""

    label: str
    job: Mapping[str, Any]
    changes_training: bool = False

    def plus(self, other: "Change") -> "Change":
        """Return both changes as one."""
        changes_training = self.changes_training or other.changes_training
        return Change(f"{self.label} + {other.label}", {**self.job, **other.job}, changes_training)


FUSED_LOSS = Change("fused loss", {"loss": "fused"})
FUSED_KERNELS = Change("Liger kernels", {"kernels": "fused"})
OFFLOAD = Change("optimizer offload", {"offload": "optimizer", "framework": "deepspeed"})
EIGHT_BIT = Change("8-bit AdamW", {"optimizer": "adamw_8bit"}, changes_training=True)
BF16_STATE = Change("bf16 optimizer state", {"master_weights": False}, changes_training=True)
LORA = Change("LoRA", {"adapter": {"rank": ADAPTER_RANK}}, changes_training=True)
QLORA = Change("QLoRA", {"frozen_precision": "nf4"}, changes_training=True)
NEW_QLORA = QLORA._replace(job={**LORA.job, **QLORA.job})
"""For a job that has no adapter yet."""
UNQUANTISED = Change("LoRA", {"frozen_precision": "bf16"}, changes_training=True)
"""Unlike 4-bit weights, these are sharded before they reach a GPU."""
QUANTISED_EXPERTS = Change("quantised experts in Axolotl", {"quantised_experts": True}, True)
FSDP = Change("FSDP2", {"framework": "transformers"})
"""Its buffers are smaller than DeepSpeed's."""

TENSOR_OVERLAP = Change("overlapped TP", {"overlap_tensor": True})
EXPERT_OVERLAP = Change("overlapped all-to-all", {"overlap_experts": True})
DEEPEP = Change("DeepEP", {"dispatcher": "deepep"})
CUDA_GRAPHS = Change("CUDA graphs", {"cuda_graphs": "partial"})
HYBRIDEP = Change("HybridEP", {"dispatcher": "hybridep"})
FULL_GRAPHS = Change("full CUDA graphs", {"cuda_graphs": "full"})
BF16_GRADIENTS = Change("16-bit gradients", {"gradient_bytes": 2}, changes_training=True)


def remedies(posed: Question, instance: HeterogeneousTraining, run: Run) -> Iterator[Remedy]:
    """Yield the smallest changes with which a job fits, first those that keep its result."""
    training = instance.view.training
    # Only the Trainer's export has these options.
    trainer = {} if training.uses_trainer else {"framework": "transformers", "precision": "bf16"}
    fusions = list(accumulate(_fusions(training), Change.plus))

    def first_that_fits(changes: Iterable[Change]) -> Iterator[Remedy]:
        for change in changes:
            job = {**trainer, **change.job}
            if remedy := solved(posed.with_job(job), change._replace(job=job), run):
                yield remedy
                return

    found: list[Remedy] = []
    for remedy in first_that_fits(fusions):
        found.append(remedy)
        yield remedy
    extras = [] if found else fusions[-1:]
    for changes in _state_changes(instance):
        with_extras = [change.plus(extra) for change in changes for extra in extras]
        for remedy in first_that_fits([*changes, *with_extras]):
            found.append(remedy)
            yield remedy
    suits_any_program = any("quantised_experts" not in each.job for each in found)
    for shorter in () if suits_any_program else _sequence_changes(instance):
        if _fitting_instance(posed.with_job({**trainer, **shorter[-1].job}), run):
            yield from first_that_fits(shorter)
            return


def _fusions(training: Recipe) -> Iterator[Change]:
    # No setting changes the loss of a preference trainer.
    if training.effective_loss != "fused" and not training.preference:
        yield FUSED_LOSS
    if training.effective_kernels != "fused" or not training.uses_trainer:
        yield FUSED_KERNELS


def _state_changes(instance: HeterogeneousTraining) -> Iterator[list[Change]]:
    """Yield the ways to shrink weights and optimizer state, each with its steps of growing size."""
    training = instance.view.training
    if training.effective_framework == "deepspeed" and training.offload == "none":
        yield [FSDP]
    if training.adapter is not None:
        has_wide_experts = instance.view.transformer.moe_layers and not training.quantised_experts
        if training.is_quantised and has_wide_experts:
            yield [QUANTISED_EXPERTS]
        if adapts_experts(instance.view.transformer, training):
            dense = training.adapter.model_dump(mode="json", exclude_defaults=True)
            dense |= {"target_modules": None, "target_parameters": []}
            yield [Change("no adapters on routed experts", {"adapter": dense}, True)]
        if training.frozen_precision != "nf4":
            yield [QLORA, QLORA._replace(job={**QLORA.job, "framework": "transformers"})]
        else:
            yield [UNQUANTISED]
        return
    if training.offload == "none":
        yield [OFFLOAD]
    can_narrow = training.master_weights and not needs_fp16(instance.view.clusters)
    if can_narrow:
        yield [BF16_STATE]
    if training.optimizer == "adamw":
        yield [EIGHT_BIT, EIGHT_BIT.plus(BF16_STATE)] if can_narrow else [EIGHT_BIT]
    yield [LORA]
    yield [NEW_QLORA]


def _sequence_changes(instance: HeterogeneousTraining) -> Iterator[list[Change]]:
    """Yield ever shorter sequences, first alone and then with QLoRA."""
    training, sequence, shorter = instance.view.training, instance.view.prices.sequence, []
    while (sequence := sequence // 2) >= max(SHORTEST_SEQUENCE, training.mean_sequence or 0):
        shorter.append(Change(f"{sequence:,} tokens per sequence", {"sequence": sequence}, True))
    if shorter:
        yield shorter
    if shorter and training.frozen_precision != "nf4":
        yield [(QLORA if training.adapter else NEW_QLORA).plus(change) for change in shorter]


def _fitting_instance(posed: Question, run: Run) -> HeterogeneousTraining | None:
    instance = _valid_instance(posed)
    has_plan = instance is not None and quick_search(instance, run, steps=0).solution is not None
    return instance if has_plan else None


def solved(posed: Question, change: Change, run: Run) -> Remedy | None:
    """Return the plan of `train` for a changed question; `None` if there is none."""
    if (instance := _fitting_instance(posed, run)) is None:
        return None
    # Under a time limit a search would use all of it, and leave none for the other remedies.
    if run.remaining() is not None:
        results = (_briefly_solved(attempt, run) for attempt in instance._attempts())
        result = next((each for each in results if each is not None), None)
    else:
        result = solve_loaded(instance, AUTO, Request())
        if result.stopped_by == "interrupt":
            run.stop()
    return _remedy(posed, change, result)


def speedups(
    posed: Question, instance: HeterogeneousTraining, result: Result, run: Run
) -> Iterator[Remedy]:
    """Yield the switched-off features that gain more than the expected error, then combined."""
    error = expected_error(result.metrics)
    if error is None:
        return
    # The plan may be measured, but the gain of a feature is predicted.
    error = max(error, SCALED_ERROR) if instance.measurements else error
    plan, seconds = cast("PipelinePlan", result.plan), cast("float", result.value)
    cutoff = to_beat = seconds / (1 + error)
    for change in _features(instance):
        run.check()
        within = {}
        if change not in (DEEPEP, FUSED_LOSS, FUSED_KERNELS):
            # Unlike those, this feature is not worth a search unless it helps the present layout.
            if (
                seconds / Iteration(_with_features(instance, [change]).view, plan).time
                < 1 + error / 2
            ):
                continue
            within = competitive_fields(instance, seconds, run)
        changed = posed.with_job(change.job)
        if (other := _comparable_instance(changed, instance)) is None:
            continue
        faster = _briefly_solved(other, run, cutoff, **within)
        if remedy := _remedy(changed, change, faster):
            to_beat = min(to_beat, cast("float", remedy.result.value) * (1 - _LEAST_GAIN))
            yield remedy
    competitive = narrowed(instance, competitive_fields(instance, seconds, run))
    for features in _combinations(instance):
        if (remedy := _combined(posed, competitive, features, run, to_beat)) is None:
            return
        if not remedy.launch_refusal:
            yield remedy
            return


def _combinations(instance: HeterogeneousTraining) -> Iterator[list[Change]]:
    """Yield all features together, then without the CUDA graphs that some layouts cannot use."""
    view = instance.view
    features = [each for each in _features(instance) if each != CUDA_GRAPHS]
    if view.training.effective_framework == "megatron":
        if view.training.gradient_bytes > 2:
            features.append(BF16_GRADIENTS)
        spans_nodes = all(x.gpus_per_domain > x.gpus_per_node for x in view.clusters)
        if spans_nodes and DEEPEP in features:  # HybridEP is made for NVLink between nodes.
            features[features.index(DEEPEP)] = HYBRIDEP
        has_hybridep = HYBRIDEP in features or view.training.dispatcher == "hybridep"
        if view.training.cuda_graphs == "none":
            yield [*features, FULL_GRAPHS if has_hybridep else CUDA_GRAPHS]
    yield features


def _combined(
    posed: Question,
    instance: HeterogeneousTraining,
    features: list[Change],
    run: Run,
    cutoff: float,
) -> Remedy | None:
    """Return a plan below a cutoff with several features, after dropping those that gain little."""
    if len(features) < 2:
        return None
    search = quick_search(_with_features(instance, features), run, _SEARCH_STEPS, cutoff)
    if (plan := search.solution) is None:
        return None
    slowest = min(cutoff, search.objective * (1 + _LEAST_GAIN))
    for feature in reversed(features):
        rest = [each for each in features if each != feature]
        without = evaluate(_with_features(instance, rest), plan)
        is_required = feature == HYBRIDEP and FULL_GRAPHS in rest
        if not (is_required or without.violations) and (without.objective.value or 0) < slowest:
            features = rest
    if not features:
        return None
    change = reduce(Change.plus, features)
    changed = posed.with_job(change.job)
    other = _comparable_instance(changed, instance)
    if other is None or evaluate(other, plan).violations:
        return None
    return _remedy(changed, change, judge(other, Answer(plan=plan), Circumstances(method="chain")))


def _with_features(instance: HeterogeneousTraining, changes: list[Change]) -> HeterogeneousTraining:
    fields = {name: value for change in changes for name, value in change.job.items()}
    return varied(instance, training=instance.view.training.model_copy(update=fields))


def _features(instance: HeterogeneousTraining) -> Iterator[Change]:
    """Yield the features of the job's framework that are switched off."""
    training = instance.view.training
    if training.uses_trainer:
        yield from _fusions(training)
        return
    is_megatron = instance.launch_format == "megatron"
    lacks_overlap = is_megatron and ignores_tensor_overlap(instance.view.transformer)
    if not (training.overlap_tensor or lacks_overlap):
        yield TENSOR_OVERLAP
    if training.cuda_graphs == "none":
        yield CUDA_GRAPHS
    if instance.view.transformer.moe_layers:
        if training.dispatcher == "alltoall":
            yield DEEPEP
        if not training.overlap_experts:
            yield EXPERT_OVERLAP


def _valid_instance(posed: Question) -> HeterogeneousTraining | None:
    """Return the instance of a variant; `None` if the change contradicts the job's options."""
    try:
        with without_notes():
            return posed.instance()
    except InputError:
        return None


def _comparable_instance(
    posed: Question, present: HeterogeneousTraining
) -> HeterogeneousTraining | None:
    """Return `_valid_instance` at the present expert load, so that no gain comes from headroom."""
    other = _valid_instance(posed)
    return other and other._with_expert_load(present.view.training.effective_expert_load)


def _briefly_solved(
    instance: HeterogeneousTraining, run: Run, cutoff: float = float("inf"), **search: object
) -> Result | None:
    """Return a verified plan below a cutoff in seconds, without a bound; `search` narrows it."""
    plan = quick_search(
        narrowed(instance, search) if search else instance, run, _SEARCH_STEPS, cutoff
    ).solution
    if plan is None:
        return None
    return judge(instance, Answer(plan=plan), Circumstances(method="chain"))


def _remedy(posed: Question, change: Change, result: Result | None) -> Remedy | None:
    if result is None or result.value is None:
        return None
    refusal = launch_refusal(result)
    return Remedy(**change._asdict(), result=result, command=command(posed), launch_refusal=refusal)
