"""The metrics of a `model` that depend on its cost model: parameters, MFU and memory by its use."""

from planner.models.base.evaluation import Metric
from planner.models.costs.adapters import trainable_parameters
from planner.models.costs.compute import layer_flop
from planner.models.costs.pricing import reserved_bytes, training_flop
from planner.models.costs.samples import mean_length
from planner.models.costs.state import host_bytes
from planner.models.costs.tensors import shape_of
from planner.models.heterogeneous_training.costs.layers import model_flops
from planner.models.heterogeneous_training.evaluation.accuracy import expected_error, time_range
from planner.models.heterogeneous_training.input.fields import Model
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View


def model_metrics(view: View) -> dict[str, Metric]:
    """Return the metrics that do not depend on a plan."""
    if not view.costs.prices_layouts:
        return {}
    model = view.transformer
    return {
        "parameters": model.parameters,
        "active_parameters": model.active_parameters,
        "trainable_parameters": trainable_parameters(model, view.training),
    }


def plan_metrics(iteration: Iteration, samples_per_second: float, peak: float) -> dict[str, Metric]:
    """Return MFU and further metrics of a `model`; `peak` is the FLOP/s of the GPUs in use."""
    view = iteration.view
    if view.costs.prices_layouts:
        return _layout_metrics(iteration, samples_per_second, peak)
    assert view.model is not None
    return {"mfu": samples_per_second * model_flops(view.model) / peak}


def _layout_metrics(
    iteration: Iteration, samples_per_second: float, peak: float
) -> dict[str, Metric]:
    view, plan = iteration.view, iteration.plan
    gpus = sum(layout.stage_gpus for layout in iteration.layouts)
    reserved = max(
        float(reserved_bytes(stage.memory, view.constants[part.cluster]))
        for stage, place in zip(iteration.stages, iteration.places, strict=True)
        for part in place.parts
    )
    tokens_per_second = samples_per_second * view.sample_tokens
    executed = tokens_per_second * _token_flop(view, causal=True)
    return {
        "context": plan.context,
        "expert": plan.expert,
        "expert_tensor": plan.expert_tensor,
        "sharding": plan.effective_sharding,
        "mfu": float(tokens_per_second * _token_flop(view, causal=False) / peak),
        "flops_per_gpu": float(executed / gpus),
        "expected_error": expected_error(iteration),
        **(likely.metrics() if (likely := time_range(iteration)) else {}),
        "reserved_memory": reserved,
        "idle_gpus": max(view.gpus - gpus, 0),
        **_memory_metrics(iteration),
        **model_metrics(view),
    }


def _memory_metrics(iteration: Iteration) -> dict[str, Metric]:
    """Return the breakdown of `peak_memory`, and the bytes offloaded to the fullest node."""
    view = iteration.view
    fullest = max(iteration.stages, key=lambda stage: stage.memory)
    assert fullest.breakdown is not None
    sizes = {f"memory_{name}": size for name, size in fullest.breakdown._asdict().items()}
    if view.training.offload != "none" or view.training.offload_weights:
        parts = iteration.places[0].parts
        gpus = max(min(x.replicas, view.clusters[x.cluster].gpus_per_node) for x in parts)
        trained = trainable_parameters(view.transformer, view.training)
        routed = view.transformer.routed_parameters
        dense = view.transformer.parameters - routed
        sizes["host_memory"] = gpus * host_bytes(iteration.layouts[0], trained, dense, routed)
    return {name: float(size) for name, size in sizes.items()}


def unmasked_share(view: View, model: Model) -> float:
    """Return the share of MFU's FLOP that is not spent on masked attention scores."""
    if view.costs.prices_layouts:
        return _token_flop(view, causal=True) / _token_flop(view, causal=False)
    scores = layer_flop(shape_of(model), model.sequence).core
    return float(1 - 3 * model.layers * model.sequence * scores / model_flops(model))


def _token_flop(view: View, *, causal: bool) -> float:
    frozen = view.training.adapter is not None
    length = mean_length(view.training, view.prices.sequence)
    return training_flop(view.transformer, length, causal=causal, frozen=frozen)
