"""The headline of an expert placement: the decision, its gain, and the rows below them.

The plan is first compared with its baselines, by load balance or by traffic as the objective says.
This module adds what all objectives share: (label, text) rows on replicas and on the weights to
copy, the KV cache, the verdict if the server does not fit, and the export formats to offer. A text
that is wrapped in `Aside` is left out of short answers.
"""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import Aside, counted, readable
from planner.models.descriptions.deepep import nearest_group_sizes, unmet_group_size
from planner.models.expert_placement.costs.kv_cache import WINDOW_PAGE
from planner.models.expert_placement.costs.memory_fix import memory_fix
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.costs.sglang_kernels import (
    can_decode_with_deepep,
    deepep_obstacle,
)
from planner.models.expert_placement.costs.sglang_memory import Server
from planner.models.expert_placement.costs.sglang_obstacles import start_obstacle
from planner.models.expert_placement.costs.sglang_settings import server_of
from planner.models.expert_placement.evaluation.memory_verdict import (
    attention_layout,
    fit_sentence,
    held_requests,
    shortfall_of,
)
from planner.models.expert_placement.evaluation.quantities import expert_rules
from planner.models.expert_placement.input.engine_support import family_of
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.reporting.engine_advice import sglang_refusal
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.common.scores import score, scored_placement
from planner.solvers.expert_placement.reporting.balance import balance_headline, uncompared_headline
from planner.solvers.expert_placement.reporting.traffic import traffic_headline
from planner.solvers.expert_placement.reporting.wording import LEVEL_TOLERANCE
from planner.solvers.headline import Headline, Outcome

_ALL_TO_ALL = "The times assume an all-to-all such as DeepEP."
_WITHOUT_DEEPEP = "The times assume an all-to-all, but SGLang cannot run DeepEP here."
_ONLY_DECODING = (
    "The times assume an all-to-all. SGLang can run DeepEP here only in a server for decoding "
    "alone (`workload.phase: decode`)."
)
_NO_ENGINE = "Neither SGLang nor vLLM can load this plan."
_SYNTHETIC = "The loads are synthetic; replace them with `workload.loads.file`."


def headline(instance: ExpertPlacement, plan: Placement, outcome: Outcome) -> Headline:
    """Return the parts of the answer for a feasible plan."""
    view = instance.view
    if not instance.balances:
        return _completed(traffic_headline(view, plan, outcome), instance, plan, outcome)

    rules = expert_rules(instance)

    def compared() -> Headline:
        parts = balance_headline(view, plan, outcome, rules)
        return _completed(parts, instance, plan, outcome, is_compared=True)

    draft = uncompared_headline(view, plan, outcome, may_be_fitted=view.current is not None)
    return replace(_completed(draft, instance, plan, outcome), refined=compared)


def _completed(
    parts: Headline,
    instance: ExpertPlacement,
    plan: Placement,
    outcome: Outcome,
    *,
    is_compared: bool = False,
) -> Headline:
    """Add the rows, remarks and exports that all objectives share."""
    view = instance.view
    overview = list(_overview_rows(view, plan, outcome))
    server = server_of(view, outcome.metrics.get("memory_per_gpu"))
    details = [*_cache_rows(server), *_migration_rows(view, outcome), *parts.details]
    parts = replace(parts, overview=overview, details=details, is_within_constraints=True)

    # `topology.gpu_memory` is not a constraint, so a feasible plan may exceed it.
    if shortfall := shortfall_of(server):
        note, remark = shortfall.note, "The table assumes an engine that runs this plan."
        if note is None:
            note = "lacks memory"
            remark = f"The table assumes enough memory. {memory_fix(view)}."
        return replace(
            parts,
            decision=shortfall.verdict,
            reason=shortfall.reason,
            alternative=None,
            remark=remark,
            shortfall=note,
            can_run=False,
        )

    if fit := fit_sentence(server):
        parts = replace(parts, decision=f"{fit} {parts.decision}")
    if instance.balances and "layer_time" in outcome.metrics and view.gpus > 1:
        parts = replace(parts, remark=f"{parts.remark} {_all_to_all_remark(view)}".strip())
        if is_compared:
            parts = _with_time_in_sglang(view, plan, parts)
    if instance.workload.is_synthetic:
        parts = replace(parts, remark=f"{parts.remark} {_SYNTHETIC}".strip())

    # Offer the exports for the runtime that the plan assumes. `context_coherent` is the runtime of
    # ExFlow, whose format holds each expert only once.
    if instance.runtime_model == "context_coherent" and not view.may_replicate:
        return replace(parts, exports=["exflow"])
    if instance.split == "by_rank":  # Only vLLM-Ascend chooses replicas by this rule.
        return replace(parts, exports=["vllm-ascend", "eplb"])

    refusal = sglang_refusal(view)  # Why SGLang could not run the plan, if there is a reason.
    if refusal:
        details.append(("engines", refusal))
        parts = replace(parts, remark=f"{_NO_ENGINE} {parts.remark}".strip())
    elif obstacle := start_obstacle(view):
        details.append(("engines", f"No flags are known to start SGLang: {obstacle}."))
    return replace(parts, details=details, exports=["sglang", "eplb"])


def _all_to_all_remark(view: View) -> str:
    if not deepep_obstacle(view, view.gpus):
        return _ALL_TO_ALL
    if can_decode_with_deepep(view):
        return _ONLY_DECODING

    if unmet_group_size(view.gpus, only_decodes=True):
        sizes = " or ".join(map(str, nearest_group_sizes(view.gpus)))
        return f"{_WITHOUT_DEEPEP} DeepEP refuses {view.gpus} GPUs in every mode; it takes {sizes}."
    return _WITHOUT_DEEPEP


def _cache_rows(server: Server) -> Iterator[tuple[str, str]]:
    """Yield the capacity of the KV cache, if it is known, and the settings that it assumes."""
    if not server.cache_tokens:
        return

    view = server.view
    capacity = counted(server.cache_tokens, "token")
    requests = server.cache_requests
    if requests is not None:
        capacity = f"{held_requests(server, requests)} ({capacity} in all)"
    yield "KV cache", f"{capacity} in SGLang, at a memory fraction of {server.share:g}"

    weights = f"{readable(server.weights, SIZE)} of weights"
    if view.gpus > 1:
        weights += f" per GPU with {attention_layout(server)}"
    settings = f"It has {8 * view.model.bytes_per_cached_value} bits per value, beside {weights}."
    yield "", settings if requests is not None else Aside(settings)

    if view.fields.workload.running_requests and server.capacity != requests:
        yield "", f"Its batches run at most {counted(server.batch_requests, 'request')}."
    if server.window_bytes and server.capacity:
        flags = f"--max-running-requests {server.capacity} --page-size {WINDOW_PAGE}"
        yield "", f"The pool for sliding windows is that of `{flags}`."
    elif server.can_size_windows_by_requests and server.capacity:
        yield "", "The pool for sliding windows is that without `--max-running-requests`."


def _overview_rows(view: View, plan: Placement, outcome: Outcome) -> Iterator[tuple[str, str]]:
    """Yield the rows that summarise a plan whose table is too long to show."""
    metrics = outcome.metrics
    per_gpu = f"up to {counted(metrics['experts_per_gpu'], 'expert')} over all layers"
    memory = metrics.get("memory_per_gpu")
    if memory:
        per_gpu += f", in {readable(memory, SIZE)}"
    yield "per GPU", per_gpu

    # [layer, expert]: the copies of each expert beyond its first.
    replicas = sum_by_expert(plan.by_gpu(view), view.experts) - 1
    replicated = np.count_nonzero(replicas)
    if replicated:
        per_layer = f"{replicated / view.layers:.3g} of the {view.experts:,} experts of a layer"
        yield "replicated", per_layer if view.layers == 1 else Aside(f"{per_layer}, on average")
    if replicas.max() > 1:
        layer, expert = divmod(int(replicas.argmax()), view.experts)
        most = f"{replicas.max()} besides the original"
        yield "", Aside(f"Expert {expert} of MoE layer {layer} has the most replicas: {most}.")

    # A timed answer states the effect of SGLang's replica rule below its table.
    if "layer_time" in metrics or not _runs_replicas_with_deepep(view):
        return
    # Point it out if the nearest replicas give a worse balance than the plan states.
    nearest = metrics.get("peak_to_average_sglang", 0)
    if round(nearest, 2) > round(metrics["peak_to_average"], 2):
        rise = f"from {metrics['peak_to_average']:.2f} to {nearest:.2f}"
        rule = "SGLang uses the nearest replica (`split: nearest`)"
        yield "with DeepEP", f"{rule}, which raises max/mean of the summed load {rise}"


def _runs_replicas_with_deepep(view: View) -> bool:
    """Return whether SGLang can use DeepEP, and so sends each token to the nearest replica."""
    if deepep_obstacle(view, view.gpus):
        return False
    family = family_of(view.model.name)
    return family is None or family.sglang == "replicas"


def _with_time_in_sglang(view: View, plan: Placement, parts: Headline) -> Headline:
    """Add the time with the exported flags, if the plan assumes that replicas share evenly."""
    if view.fields.split != "even" or not view.has_replicas or not _runs_replicas_with_deepep(view):
        return parts

    rule = view.rule_of("nearest")
    assert rule is not None
    test_view, placed, shares = scored_placement(view, plan)
    planned = score("layer_time", test_view, placed, shares)

    # The rule also keeps tokens off the network, which the shares alone do not show.
    in_sglang = replace(test_view, fields=test_view.fields.model_copy(update={"split": "nearest"}))
    actual = score("layer_time", in_sglang, placed, rule.shares(placed))
    if abs(actual - planned) <= LEVEL_TOLERANCE * planned:
        return parts

    remark = (
        f"{parts.remark} SGLang then uses the nearest replica, and takes "
        f"{readable(actual, DURATION)}; `--set split=nearest` plans for that."
    )

    best = min((baseline.figure or 0 for baseline in parts.baselines), default=0)
    if planned < best < actual:
        parts = replace(parts, gain=f"{parts.gain}, but not in SGLang")
    return replace(parts, remark=remark)


def _migration_rows(view: View, outcome: Outcome) -> Iterator[tuple[str, str]]:
    """Yield the cost of the moves, each of which copies an expert's weights to a GPU."""
    metrics = outcome.metrics
    size = metrics.get("migration_size")
    if size:
        text = f"{readable(size, SIZE)} of weights"
        pause = metrics.get("migration_pause")
        if pause:
            text += f", a pause of {readable(pause, DURATION)}"
        yield "to copy", text

    if view.move_price and metrics["moves"]:
        total_price = view.move_price * metrics["moves"]
        yield "price", Aside(f"The moves add {total_price:,.6g} to the objective.")
