"""What-if searches around a training plan: its fastest GPU type, a nearby batch, or faster links.

Each piece of advice solves a modified instance briefly, and returns a sentence that compares the
throughputs. `seconds` is always the iteration time of the given plan.

`quick_search` spends a given number of search steps. It returns its best plan as `solution`, or
`None` there, and that plan's iteration time as `objective`. It raises `StoppedError` when its run
is over.
"""

from planner.models.base.gains import gain_text
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.reporting.hints import idle_gpus, idle_words
from planner.models.heterogeneous_training.reporting.sensitivity import rated_links, scaled_view
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.method import quick_search
from planner.solvers.heterogeneous_training.search.layouts.narrowing import (
    competitive_fields,
    narrowed,
    on_clusters,
    varied,
)
from planner.solvers.heterogeneous_training.search.layouts.parameters import ALONE_STEPS

MAX_BATCH_CHANGE = 0.15
"""Share by which a suggested batch may differ from the given one."""
MIN_GAIN_FROM_IDLE_GPUS = 0.02
"""Minimum gain in samples per second for naming a change that uses idle GPUs."""
MIN_GAIN = 0.05
"""The same for any other batch, for more memory, and for faster NICs."""
NIC_SPEEDUP = 10
"""Factor on the rate of every NIC, to find whether the network keeps GPUs idle."""
_STEPS = 300_000
"""Search steps for each change that is tried."""


def mixing_advice(
    instance: HeterogeneousTraining, plan: PipelinePlan, seconds: float, run: Run
) -> str | None:
    """Return the gain of a plan over its fastest GPU type alone; `None` if it uses one type."""
    view = instance.view
    idle_by_pool = idle_gpus(instance, plan)
    pools = [view.clusters[index] for index in view.nonempty_clusters]
    used_types = {pool.gpu.name for pool in pools if idle_by_pool.get(pool.name, 0) < pool.gpus}
    if len(used_types) < 2:
        return None

    fastest = max((pool.gpu for pool in pools), key=lambda gpu: (gpu.peak or 0, gpu.memory)).name
    fast_pools = frozenset(
        i for i in view.nonempty_clusters if view.clusters[i].gpu.name == fastest
    )

    gpus = f"{sum(view.clusters[index].gpus for index in fast_pools):,} {fastest} alone"
    is_old = any(pool.gpu.name == fastest for pool in instance._old_clusters)
    time_alone = _time_on(instance._with_flash_attention(not is_old), fast_pools, run)
    if time_alone is None:
        return f"No plan was found on the {gpus}."

    if time_alone < seconds:
        return f"The {gpus} give {gain_text(seconds / time_alone)} more throughput."
    gain = gain_text(time_alone / seconds)
    return f"{gain} more throughput than the best plan found on the {gpus}."


def _time_on(instance: HeterogeneousTraining, pools: frozenset[int], run: Run) -> float | None:
    """Return the time of the best plan found on some pools alone; `None` without a plan."""
    if pools in instance.view.best_alone:
        _, seconds = instance.view.best_alone[pools]
        return seconds

    search = quick_search(on_clusters(instance, pools), run, ALONE_STEPS)
    if search.solution is None:
        return None

    # This is the full instance, with the FlashAttention setting that suits the new plan's GPUs.
    full_view = next(instance._preparations_for(search.solution)).view

    # Measured runs scale the predicted times. Which runs apply depends on the number of GPUs, which
    # is smaller there. For a fair comparison, the new plan is timed on the full instance.
    has_measured_runs = bool(full_view.corrections.ran)
    if has_measured_runs:
        search.objective = Iteration(full_view, search.solution).time

    # Cache the plan, since the summary of the result also compares with these pools alone.
    full_view.best_alone[pools] = search.solution, search.objective
    return search.objective


def _nearby_batches(batch: int, gpus: int) -> list[int]:
    """Return global batches close to `batch` that allow more data-parallel replicas.

    The number of replicas must divide the batch. It starts at one per GPU, and is halved until it
    divides the given batch or is odd. Each number that does not divide it suggests its nearest
    multiple. For example, 56 GPUs allow 56, 28, 14 or 7 replicas, which round a batch of 512 to
    504, 504, 518 and 511.
    """
    batches = []
    replicas = gpus
    while batch % replicas:
        rounded = max(round(batch / replicas), 1) * replicas
        if abs(rounded - batch) <= MAX_BATCH_CHANGE * batch:
            batches.append(rounded)
        if replicas % 2:
            break
        replicas //= 2
    return list(dict.fromkeys(batches))


def batch_advice(
    instance: HeterogeneousTraining, plan: PipelinePlan, seconds: float, run: Run, *, field: str
) -> str | None:
    """Return which GPUs a plan leaves out, and a nearby batch that uses them or is clearly faster.

    `field` is the prefix of the suggested override, such as `training.global_batch=`. The result
    is `None` if no GPU is idle and no such batch is found. If no batch uses the idle GPUs, a faster
    network is tried.
    """
    view = instance.view
    idle_sentence = idle_words(instance, plan)
    idle = sum(idle_gpus(instance, plan).values())
    samples_per_second = view.training.global_batch / seconds
    min_gain = MIN_GAIN_FROM_IDLE_GPUS if idle else MIN_GAIN

    # The first candidate allows the most replicas, and so is the likeliest to be faster. The second
    # is worth a search only if GPUs are idle.
    max_searches = 2 if idle else 1
    for batch in _nearby_batches(view.training.global_batch, view.gpus)[:max_searches]:
        training = view.training.model_copy(update={"global_batch": batch})
        modified = varied(instance, training=training)
        if not idle:
            # Skip the recomputations and shardings that cannot compete at the given batch. With
            # idle GPUs they stay, since more GPUs may make up for more recomputation.
            modified = narrowed(modified, competitive_fields(instance, seconds, run))

        # The step time at which the new batch would gain just `min_gain` in samples per second.
        cutoff = batch / samples_per_second / (1 + min_gain)
        search = quick_search(modified, run, _STEPS, cutoff)
        if search.solution is None:
            continue

        still_idle = sum(idle_gpus(modified, search.solution).values())
        gain = batch / search.objective / samples_per_second - 1
        faster = f"gives {gain_text(1 + gain)} more samples per second."
        if still_idle < idle:
            used = f"{view.gpus - still_idle:,}" if still_idle else "all"
            return f"{idle_sentence} `{field}{batch}` uses {used} and {faster}"
        if gain >= MIN_GAIN:
            return f"{idle_sentence or ''} `{field}{batch}` {faster}".lstrip()

    if idle_sentence is None:
        return None
    if network_sentence := _network_advice(instance, plan, seconds, run):
        return f"{idle_sentence} {network_sentence}"
    return f"{idle_sentence} No faster plan was found with them, at this batch or a nearby one."


def _network_advice(
    instance: HeterogeneousTraining, plan: PipelinePlan, seconds: float, run: Run
) -> str | None:
    """Return the step time on a faster network, if a plan then uses more GPUs."""
    factors = dict.fromkeys(rated_links(instance), NIC_SPEEDUP)
    clusters = tuple(scaled_view(instance, factors).clusters)
    links = tuple(link.model_copy(update={"trunk": None}) for link in instance.links)
    faster = varied(instance, clusters=clusters, links=links)

    # The cutoff excludes what the faster network gains for the given plan too.
    cutoff = Iteration(faster.view, plan).time / (1 + MIN_GAIN)
    search = quick_search(faster, run, _STEPS, cutoff)
    if search.solution is None:
        return None
    still_idle = sum(idle_gpus(faster, search.solution).values())
    if still_idle >= sum(idle_gpus(instance, plan).values()):
        return None

    change = f"{NIC_SPEEDUP} times the achieved rate of every NIC"
    if any(link.trunk for link in instance.links):
        change += " and no `trunk` limit"
    used = f"{instance.view.gpus - still_idle:,}" if still_idle else "all"
    return (
        f"On a faster network, with {change}, a plan uses {used} and a step takes at most "
        f"{readable(search.objective, DURATION)} instead of {readable(seconds, DURATION)}."
    )


def idle_gpu_advice(instance: HeterogeneousTraining, plan: PipelinePlan) -> str | None:
    """Return which GPUs are idle and, where possible, a change that uses them."""
    # `quick_search` is for a described `model` under the current cost model, not for profiles.
    can_search = instance.view.costs.prices_layouts
    if not can_search:
        return idle_words(instance, plan)

    seconds = Iteration(instance.view, plan).time
    if trunk_sentence := _trunk_advice(instance, plan, seconds):
        return f"{idle_words(instance, plan)} {trunk_sentence}"

    section = "training" if instance._is_written("training.global_batch") else "job"
    return batch_advice(instance, plan, seconds, Run(), field=f"{section}.global_batch=")


def memory_advice(instance: HeterogeneousTraining, plan: PipelinePlan) -> str | None:
    """Return what twice the memory gains; `None` if no plan is found that needs it to be faster."""
    if not instance.view.costs.prices_layouts:
        return None

    doubled = {"memory_share": 2 * instance.limits.memory_share, "reserved": False}
    larger = varied(instance, limits=instance.limits.model_copy(update=doubled))
    seconds = Iteration(instance.view, plan).time
    search = quick_search(larger, Run(), _STEPS, seconds / (1 + MIN_GAIN))
    if search.solution is None:
        return None

    stages = Iteration(instance.view, search.solution, simulate=False).stages
    if all(stage.memory <= stage.memory_limit for stage in stages):
        return None
    return (
        "With twice the memory per GPU, another plan takes "
        f"{readable(search.objective, DURATION)} per step instead of {readable(seconds, DURATION)}."
    )


def _trunk_advice(
    instance: HeterogeneousTraining, plan: PipelinePlan, seconds: float
) -> str | None:
    """Return the step time with unlimited trunks to the unused pools, if that is faster."""
    used_pools = set(plan.clusters)
    links = tuple(
        link if {link.a, link.b} <= used_pools else link.model_copy(update={"trunk": None})
        for link in instance.links
    )
    if links == tuple(instance.links):
        return None

    cutoff = seconds / (1 + MIN_GAIN_FROM_IDLE_GPUS)
    search = quick_search(varied(instance, links=links), Run(), _STEPS, cutoff)
    if search.solution is None or set(search.solution.clusters) <= used_pools:
        return None
    return (
        "If no `trunk` limits the links to the unused pools, a step takes at most "
        f"{readable(search.objective, DURATION)} instead of {readable(seconds, DURATION)}."
    )
