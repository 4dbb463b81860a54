"""Warnings that requests may wait longer on real servers than a placement predicts.

The objective assumes that a resident copy always stays in GPU memory, and that an on-demand copy is
loaded for each request. Several warnings compare this with the *replay*, which simulates each node
as a cache.

The fields of `plan` are arrays by copy: its `model`, its `node`, its `share` of the model's
requests, and `resident` (1 or 0). The limits `view.available` and the usage `plan.used(view)` are
[node, resource], with columns such as `MEMORY` and `SLOTS`, the number of loaded models.
"""

import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted, readable
from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.replay import beside_pinned
from planner.models.model_placement.view import MEMORY, ROUNDING_FACTOR, SLOTS, TIME, View

WARNINGS = {
    "model-streamed": (
        "A model fits on no node and is assumed to be streamed for every request.",
        "140 GB on nodes of 80 GB",
        "Quantise it, or describe several GPUs as one node.",
    ),
    "load-blocked": (
        "Pinned models leave no room to load a model on demand.",
        "a 10 GB model with 14 of 20 GB pinned",
        "Raise `spare` or `spare_slots`, or unpin a model.",
    ),
    "residents-evicted": (
        "Loads evict resident models, so the replayed latency exceeds the objective.",
        "681 ms instead of 560 ms",
        "Raise `spare` or `spare_slots`.",
    ),
    "rates-contradict-trace": (
        "The trace requests on-demand models more often than the given rates imply.",
        "1 % of the requests by `rate`, 50 % in the trace",
        "Leave out `rate`.",
    ),
    "node-saturated": (
        "Running requests and loading models together exceed a node's time.",
        "70 % running and 60 % loading",
        "Add nodes or memory.",
    ),
    "cache-not-reserved": (
        "Models nearly fill a node on which nothing is reserved for the KV cache.",
        "20 of 20 GB",
        "Set `reserved`.",
    ),
    "run-time-zero": (
        "Models are spread over nodes as if their requests took no time.",
        "two nodes and no `run_time`",
        "Set `run_time`.",
    ),
}

NEARLY_FULL = 0.9
"""Share of a node's memory above which a missing `reserved` is reported."""
TRACE_MARGIN = 1.05
"""Rounded rates never match a trace exactly; waiting within this factor is not reported."""


def warnings(
    instance: ModelPlacement, plan: Placement, loads: list[int], requests: int
) -> Iterator[PlanWarning]:
    """Yield the warnings of a well-formed plan.

    The replay had `requests` requests, and `loads` lists the copy that each of its misses loaded.
    """
    view = instance.view
    yield from _streamed_models(view)
    yield from _blocked_loads(instance, plan)

    # Each copy's part of the mean waiting time in the replay, in seconds.
    load_counts = np.bincount(loads, minlength=len(plan.model))
    replayed_waiting = load_counts * plan.load_times(view) / requests

    # `plan.waiting` is the same as the objective predicts it, with residents that are never
    # evicted. Only the `static` policy intends that; under `lru` they are just the initial state.
    planned_waiting = plan.waiting(view).sum()
    if plan.policy == "static" and replayed_waiting.sum() > planned_waiting * ROUNDING_FACTOR:
        yield from _evictions(instance, plan, replayed_waiting)
        yield from _contradicted_rates(instance, plan)

    yield from _saturation(instance, plan, replayed_waiting)
    yield from _unreserved_cache(instance, plan)
    yield from _missing_run_times(view)


def _named(view: View, models: IntArray) -> str:
    """Return the name of the first model, and the number of the others."""
    text = f"`{view.models[models[0]]}`"
    if others := len(np.unique(models)) - 1:
        text += f" and {counted(others, 'other')}"
    return text


def _entry_of_node(instance: ModelPlacement) -> IntArray:
    """Return for each node its entry in the input's `nodes`, where one entry may have a `count`."""
    return np.repeat(np.arange(len(instance.nodes)), [node.count for node in instance.nodes])


def _suggested_spare(
    instance: ModelPlacement, plan: Placement, node: int, free_slots: float
) -> tuple[str, str]:
    """Return the field, and its value, that would keep a slot or memory free for a node's loads.

    That is one spare slot if none is free, and otherwise memory for the largest on-demand model.
    """
    entry = f"nodes[{_entry_of_node(instance)[node]}]"
    if free_slots < 1:
        return f"{entry}.spare_slots", "1"

    view = instance.view
    on_demand_sizes = view.loaded_size[plan.model[(plan.node == node) & (plan.resident == 0)]]
    is_loadable = on_demand_sizes <= view.available[node, MEMORY] * ROUNDING_FACTOR
    loadable_sizes = on_demand_sizes[is_loadable]
    largest = float(loadable_sizes.max(initial=1))  # At least a byte, for the logarithm.

    # The message shows three digits, which are rounded up so that the value is enough.
    last_digit = 10 ** (math.floor(math.log10(largest)) - 2)
    return f"{entry}.spare", readable(math.ceil(largest / last_digit) * last_digit, SIZE)


def _streamed_models(view: View) -> Iterator[PlanWarning]:
    """Warn of models that are larger than every node."""
    largest_node = view.available[:, MEMORY].max()
    streamed = np.flatnonzero(view.loaded_size > largest_node * ROUNDING_FACTOR)
    if len(streamed):
        yield PlanWarning(
            code="model-streamed",
            field=f"models[{streamed[0]}].size",
            message=f"No node has room for {_named(view, streamed)} (at most "
            f"{readable(largest_node, SIZE)}); the weights are assumed to be streamed once "
            "per request. Quantise them, or describe several GPUs as one node.",
        )


def _blocked_loads(instance: ModelPlacement, plan: Placement) -> Iterator[PlanWarning]:
    """Warn of on-demand copies that do not fit beside the pinned (never evicted) models."""
    view = instance.view
    is_streamed = view.loaded_size[plan.model] > view.available[:, MEMORY].max() * ROUNDING_FACTOR
    needs_loading = (plan.resident == 0) & (plan.traffic(view) > 0) & ~is_streamed

    # What the pinned models leave [node, resource], and whether each copy fits into that.
    available, fits = beside_pinned(view, plan)
    blocked = np.flatnonzero(needs_loading & ~fits)
    if len(blocked):
        node = plan.node[blocked[0]]
        field, needed = _suggested_spare(instance, plan, node, available[node, SLOTS])
        yield PlanWarning(
            code="load-blocked",
            field=field,
            message=f"The pinned models leave no room for {_named(view, plan.model[blocked])}, so "
            f"these requests fail. Unpin a model, or set `{field}` to {needed}.",
        )


def _evictions(
    instance: ModelPlacement, plan: Placement, replayed_waiting: FloatArray
) -> Iterator[PlanWarning]:
    """Warn if the replay had to load resident copies, and advise on the worst node."""
    view = instance.view
    resident_waiting = np.where(plan.resident, replayed_waiting, 0.0)
    reload_time_by_node = np.bincount(plan.node, weights=resident_waiting)
    if not reload_time_by_node.any():
        return

    node = int(reload_time_by_node.argmax())
    free_slots = view.available[node, SLOTS] - plan.used(view)[node, SLOTS]
    field, needed = _suggested_spare(instance, plan, node, free_slots)
    replayed = readable(replayed_waiting.sum(), DURATION)
    planned = readable(plan.waiting(view).sum(), DURATION)
    yield PlanWarning(
        code="residents-evicted",
        field=field,
        message=f"Replayed requests wait {replayed} instead of {planned}, because loads evict "
        f"resident models. Accept that, or set `{field}` to {needed}, which stops the "
        "evictions but keeps fewer models resident.",
    )


def _contradicted_rates(instance: ModelPlacement, plan: Placement) -> Iterator[PlanWarning]:
    """Warn if the plan waits longer at the trace's mix of models than at the given rates."""
    view = instance.view
    if view.trace is None:
        return

    # By model: the share of all requests, and the mean load time of one request.
    traced_share = np.bincount(view.trace, minlength=len(view.models)) / len(view.trace)
    given_share = view.rate / view.rate.sum()
    on_demand_time = plan.share * plan.load_times(view) * (1 - plan.resident)
    time_per_request = np.bincount(plan.model, weights=on_demand_time)

    traced_waiting = float(traced_share @ time_per_request)
    if traced_waiting > TRACE_MARGIN * (given_share @ time_per_request):
        # Name the model whose `rate` differs most from the trace, among those that have one.
        has_rate = [model.rate is not None for model in instance.models]
        worst = int(np.where(has_rate, abs(traced_share - given_share), -1).argmax())
        yield PlanWarning(
            code="rates-contradict-trace",
            field=f"models[{worst}].rate",
            message=f"`{view.models[worst]}` has {given_share[worst]:.1%} of the requests by its "
            f"rate but {traced_share[worst]:.1%} in the trace. At the trace's rates, requests wait "
            f"{readable(traced_waiting, DURATION)} under this plan. Remove the rates to plan for "
            "the trace.",
        )


def _saturation(
    instance: ModelPlacement, plan: Placement, replayed_waiting: FloatArray
) -> Iterator[PlanWarning]:
    """Warn if loading, which the limit on busy time ignores, overloads the busiest node."""
    # The fractions of time that each node spends on loading models and on running requests. The
    # first is (seconds of loading per request) * (requests per second).
    view = instance.view
    waiting_by_node = np.bincount(plan.node, weights=replayed_waiting, minlength=len(view.nodes))
    loading = waiting_by_node * view.rate.sum()
    running = plan.used(view)[:, TIME]

    node = int((loading + running).argmax())
    if loading[node] > 0 and loading[node] + running[node] > ROUNDING_FACTOR:
        field = f"nodes[{_entry_of_node(instance)[node]}].count"
        yield PlanWarning(
            code="node-saturated",
            field=field,
            message=f"`{view.nodes[node]}` would load models for {loading[node]:.0%} of its time "
            f"and run requests for {running[node]:.0%}; queueing time is not counted. Raise "
            f"`{field}` or the memory.",
        )


def _unreserved_cache(instance: ModelPlacement, plan: Placement) -> Iterator[PlanWarning]:
    """Warn of the first node that models nearly fill, and that reserves nothing for KV cache."""
    view = instance.view
    resident_memory = plan.used(view)[:, MEMORY]
    on_demand_size = view.loaded_size[plan.model] * (1 - plan.resident)

    # An on-demand copy is loaded beside the residents if it fits there, or else alone.
    peak_memory = resident_memory.copy()
    for memory in (on_demand_size + resident_memory[plan.node], on_demand_size):
        fits = memory <= view.available[plan.node, MEMORY] * ROUNDING_FACTOR
        np.maximum.at(peak_memory, plan.node[fits], memory[fits])

    for name, entry, peak in zip(view.nodes, _entry_of_node(instance), peak_memory, strict=True):
        node = instance.nodes[entry]
        if node.memory and not node.reserved and peak > NEARLY_FULL * node.memory:
            yield PlanWarning(
                code="cache-not-reserved",
                field=f"nodes[{entry}].reserved",
                message=f"Models take {readable(peak, SIZE)} of the "
                f"{readable(node.memory, SIZE)} of `{name}`. Set "
                f"`nodes[{entry}].reserved` to what the KV cache and the runtime need.",
            )
            return


def _missing_run_times(view: View) -> Iterator[PlanWarning]:
    """Warn of models without a run time, which is needed to balance several nodes."""
    untimed = np.flatnonzero((view.rate > 0) & (view.work == 0))
    if len(untimed) and len(view.nodes) > 1:
        field = f"models[{untimed[0]}].run_time"
        yield PlanWarning(
            code="run-time-zero",
            field=field,
            message=f"Requests for {_named(view, untimed)} are assumed to take no time, so a node "
            f"may get more than it can serve. Set `{field}` to 1 / throughput.",
        )
