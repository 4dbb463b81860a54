"""Throughput, duration, cost and memory of a training result, as every view shows them.

Each is a `KeyMetric`: a label, a value, and lines of details, of which the first continues the
value. A detail that is marked as an `Aside` is left out of short answers. Memory comes from an
`Iteration`, which holds the times and sizes of each pipeline stage in one step of a plan.

`figure` reads a numeric metric of a result, and `rounded` formats a value with the digits that the
prediction's error allows. A *pool* is a group of identical nodes; its class is `Cluster`.
"""

from collections.abc import Iterator
from typing import NamedTuple, cast

from planner.api.training.summary.words import (
    GIB,
    figure,
    host_memory,
    layout_words,
    rounded,
    short_count,
    tokens_per_second,
)
from planner.models.base.quantities import DURATION
from planner.models.base.readable import Aside, readable
from planner.models.heterogeneous_training.evaluation.conditions import trains_in_fp16
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.placed_plan import StageCosts
from planner.models.heterogeneous_training.view import View
from planner.results import shown
from planner.results.instance import instance_of, known_instance
from planner.results.messages import lacks_memory
from planner.results.outline import KeyMetric
from planner.results.result import Result

_MOMENTS = {
    "loading": ", while the model is loaded",
    "forward": ", in the forward pass",
    "loss": ", in the loss",
    "backward": ", in the backward pass",
    "update": ", in the optimizer step",
}
"""The words for when in a step the memory has its peak."""
_SECONDS_PER_DAY = 86_400


def summarised_instance(result: Result) -> HeterogeneousTraining | None:
    """Return the instance of a result, or `None` if the result has no training summary."""
    instance = known_instance(result)
    if not isinstance(instance, HeterogeneousTraining) or instance.model is None:
        return None

    # A plan that cannot be timed has no metrics to show.
    is_malformed = result.plan is not None and result.value is None
    return None if is_malformed else instance


def key_metrics(result: Result, iteration: Iteration | None) -> list[KeyMetric]:
    """Return the metrics of a result and its `shown_iteration`; without a plan, only the memory."""
    if iteration is None:
        return []
    # Without a step time there is no plan, and `iteration` is the layout closest to fitting.
    if result.value is None:
        return [_needed_memory(iteration)]
    return [_per_gpu(result, iteration), *run_metrics(result), _memory(result, iteration)]


def shown_iteration(result: Result, view: View) -> Iteration | None:
    """Return a step of the plan or, if nothing fits, of the layout that comes closest."""
    plan = result.plan if result.value is not None else None
    if lacks_memory(result):
        from planner.solvers.heterogeneous_training.search.layouts.least_memory import (
            least_memory_plan,
        )

        plan = least_memory_plan(view)
    return Iteration(view, plan, simulate=False) if isinstance(plan, PipelinePlan) else None


def _per_gpu(result: Result, iteration: Iteration) -> KeyMetric:
    view = iteration.view
    precision = "fp16" if trains_in_fp16(view, iteration) else "bf16"
    mfu = f"at an MFU of {100 * figure(result, 'mfu'):.0f} %"

    teraflops = f"{rounded(result, figure(result, 'flops_per_gpu') / 1e12)} TFLOP/s"
    # The remark does not apply to Hugging Face's Trainer, or to adapters such as LoRA.
    if not (view.training.uses_trainer or view.training.adapter):
        teraflops += ", as Megatron-LM logs it"
    definition = f"The MFU is a share of the {precision} peak, and also counts masked attention"

    rate = tokens_per_second(result, 1 / figure(result, "gpus"))
    return KeyMetric(
        "per GPU", f"{rate} tokens/s", [mfu, Aside(teraflops), Aside(f"{definition}.")]
    )


def run_metrics(result: Result) -> Iterator[KeyMetric]:
    """Yield the duration of the whole run, its loss to failures, and its cost, where known."""
    metrics = result.metrics
    # The share of the time that checkpoints and lost work take; `None` without a failure rate.
    overhead = cast("float | None", metrics.get("checkpoint_overhead"))

    if "duration" in metrics:
        yield _duration(result, includes_checkpoints=overhead is not None)
    if overhead is not None:
        yield _failures(result, overhead)
    if metrics.get("cost_per_billion_tokens") is not None:
        yield _cost(result)


def _duration(result: Result, *, includes_checkpoints: bool) -> KeyMetric:
    tokens, duration = duration_words(result)
    omitted = "restarts" if includes_checkpoints else "restarts and checkpoints"

    def scaled_duration(ratio: float) -> str:
        _, words = duration_words(result, ratio)
        return words

    # `error_words` formats both ends of the likely range, as in ` (likely 2.1 to 3.0 days)`.
    likely = shown.error_words(result.metrics, scaled_duration)
    scope = f"{likely.strip()} for {tokens}, without {omitted}"
    hours = f"{rounded(result, figure(result, 'gpu_hours'))} GPU-hours"
    return KeyMetric("duration", duration, [scope, hours])


def _failures(result: Result, overhead: float) -> KeyMetric:
    if overhead == 1:
        consequence = "for this storage: the run would not progress"
        return KeyMetric("failures", "too frequent", [consequence])

    interval = readable(figure(result, "checkpoint_interval"), DURATION, 2)
    use = f"of the time, for lost work and a checkpoint every {interval}"
    return KeyMetric("failures", f"{100 * overhead:.2g} %", [use])


def _cost(result: Result) -> KeyMetric:
    """Return the cost of the run or, if its length is unknown, that of a billion tokens."""
    cost_per_billion = figure(result, "cost_per_billion_tokens")
    if result.metrics.get("cost") is None:
        cost = cost_per_billion
        scope = "per 1B tokens"
    else:
        cost = figure(result, "cost")
        scope = f"for the run, {rounded(result, cost_per_billion)} per 1B tokens"

    pools = cast("HeterogeneousTraining", instance_of(result)).clusters
    prices = dict.fromkeys(
        f"{pool.price:g} per {pool.gpu.name}" for pool in pools if pool.price is not None
    )
    likely = shown.error_words(result.metrics, lambda ratio: rounded(result, ratio * cost))
    details = [f"{likely} {scope}".strip(), f"at an hourly price of {' and '.join(prices)}"]
    return KeyMetric("cost", rounded(result, cost), details)


def duration_words(result: Result, ratio: float = 1.0) -> tuple[str, str]:
    """Return the tokens of the run and `ratio` times their duration, as in `2.5 days`."""
    tokens = cast("HeterogeneousTraining", instance_of(result)).view.run_tokens
    assert tokens is not None

    # Choose the largest unit of which the run takes at least two.
    days = figure(result, "duration") / _SECONDS_PER_DAY
    lengths = {"days": days, "hours": 24 * days, "minutes": 24 * 60 * days}
    unit = next((unit for unit, length in lengths.items() if length >= 2), "minutes")
    return f"{short_count(tokens)} tokens", f"{rounded(result, ratio * lengths[unit])} {unit}"


def _memory(result: Result, iteration: Iteration) -> KeyMetric:
    """Return the fullest GPU of each pool, starting with the pool that has least memory left."""
    view = iteration.view
    peaks = sorted(_pool_peaks(iteration), key=lambda peak: peak.free)

    has_several_pools = len(view.nonempty_clusters) > 1
    lines = []
    for peak in peaks:
        where = f" in `{peak.pool.name}`" if has_several_pools else ""
        lines.append(
            f"{peak.stage.memory / GIB:.1f} GiB allocated, about {peak.reserved / GIB:.1f} "
            f"reserved, of {peak.pool.gpu.memory / GIB:.1f} per GPU{where}"
        )

    # The first line is split into the metric's value and its first detail.
    tightest = peaks[0]
    allocated = f"{tightest.stage.memory / GIB:.1f} GiB"
    details = [
        lines[0].removeprefix(f"{allocated} "),
        Aside(breakdown_words(iteration, tightest.stage)),
        *map(Aside, lines[1:]),
    ]
    if result.metrics.get("host_memory"):
        details.append(host_memory(result))
    if tightest.free < 0 and not result.violations:
        details.append(
            "PyTorch would reserve more than the GPU has. If it runs out, plan with "
            "--set limits.reserved=true."
        )
    return KeyMetric("memory", allocated, details)


class _PoolPeak(NamedTuple):
    """The stage that allocates most in a pool, and the bytes that PyTorch reserves for it."""

    pool: Cluster
    stage: StageCosts
    reserved: float

    @property
    def free(self) -> float:
        """The bytes that are left on a GPU; negative if PyTorch would reserve too many."""
        return self.pool.gpu.memory - self.reserved


def _pool_peaks(iteration: Iteration) -> Iterator[_PoolPeak]:
    """Yield the peak of each pool that the plan uses."""
    view = iteration.view
    stages_by_pool: dict[int, list[StageCosts]] = {}
    for stage, place in zip(iteration.stages, iteration.places, strict=True):
        # A stage has one part in each pool that it uses, and `part.cluster` is the pool's index.
        for part in place.parts:
            stages_by_pool.setdefault(part.cluster, []).append(stage)

    for pool, stages in stages_by_pool.items():
        fullest = max(stages, key=lambda stage: stage.memory)
        reserved = fullest.reserved(view.constants[pool], view.clusters[pool].gpu.memory)
        yield _PoolPeak(view.clusters[pool], fullest, reserved)


def _needed_memory(iteration: Iteration) -> KeyMetric:
    """Return the memory of the stage that exceeds its limit most, in a layout that does not fit."""
    # A stage keeps `headroom` free for uneven routing: memory_limit = whole_limit - headroom.
    stage = max(iteration.stages, key=lambda stage: stage.memory - stage.memory_limit)
    details = [
        f"needed per GPU, {stage.whole_limit / GIB:.1f} usable",
        breakdown_words(iteration, stage),
        f"in the closest layout: {layout_words(iteration.view, iteration.plan)}",
    ]
    if stage.headroom:
        details.append(f"{stage.headroom / GIB:.1f} GiB of that are for `job.expert_load`")
    return KeyMetric("memory", f"{(stage.memory + stage.headroom) / GIB:.1f} GiB", details)


def breakdown_words(iteration: Iteration, stage: StageCosts | None = None) -> str:
    """Return the GiB of a stage at its peak, by default of the fullest, and when that is."""
    stage = stage or max(iteration.stages, key=lambda stage: stage.memory)
    sizes = stage.breakdown  # A named tuple of the bytes of each kind of tensor.
    assert sizes is not None

    parts = []
    for part, size in sizes._asdict().items():
        would_round_to_zero = 0 < size < GIB / 20
        parts.append(f"{part} <0.1" if would_round_to_zero else f"{part} {size / GIB:.1f}")
    return f"GiB at the peak{_peak_words(iteration, stage)}: {', '.join(parts)}"


def _peak_words(iteration: Iteration, stage: StageCosts) -> str:
    """Return where or when the memory peaks, and why the breakdown may lack some part."""
    if len(iteration.stages) > 1:
        place = f" of stage {iteration.stages.index(stage)}"
    else:
        place = _MOMENTS[stage.peak_moment] if stage.peak_moment else ""

    training = iteration.view.training
    if training.offloaded:
        return f"{place}, without what is offloaded"

    if stage.peak_moment == "backward" and not training.fsdp_wrap:
        return f"{place}, with unreduced gradients counted as buffers"

    has_gradients = stage.breakdown is not None and stage.breakdown.gradients
    if stage.peak_moment in ("loss", "backward") and not has_gradients:
        return ", before the backward pass creates gradients"
    return place
