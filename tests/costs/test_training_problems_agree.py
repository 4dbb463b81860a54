"""One job has the same price in the three training problems, which compute it independently."""

import functools

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.costs.collectives import ring_seconds
from planner.models.costs.layout import ZERO_STAGES, Layout
from planner.models.costs.memory import state_bytes
from planner.models.costs.tensors import shape_of
from planner.models.descriptions.catalog import model_catalog
from planner.models.heterogeneous_training.costs.part_costs import NO_RINGS

PROBLEMS = ("hierarchical_sharding", "operator_sharding", "heterogeneous_training")
REPRESENTATIVE = ("llama-3-8b", "qwen3-0.6b")
IB_LATENCY = 2e-6


@functools.cache
def models():
    return {
        name: pl.Transformer.named(name)
        for name, entry in model_catalog().items()
        if "layers" in entry or "layers" in model_catalog().get(entry.get("base"), {})
    }


def named(is_wanted, representative):
    return [
        pytest.param(name, marks=() if name in representative else pytest.mark.slow)
        for name, model in models().items()
        if is_wanted(model)
    ]


def is_dense(model):
    return model.features.keys() <= {"head_size", "window"}


def question(problem, model, gpus_per_node=8, global_batch=64, recipe=None, fit="h100", **own):
    """Return a job on eight nodes of H100 whose memory holds every model."""
    pool = {
        "name": "hopper",
        "nodes": 8,
        "gpus_per_node": gpus_per_node,
        "gpu": {"base": "H100-80G", "memory": "100 TB"},
        "nics": [{"fabric": "ib", "profile": "NDR", "count": 8}],
        "calibration": fit,
    }
    job = {"sequence": 4096, "global_batch": global_batch, **(recipe or {})}
    if problem == "hierarchical_sharding":
        job["framework"] = "megatron"  # The others assume its fused kernels by default.
    return pl.instance(problem, cluster={"pools": [pool]}, model=model, job=job, **own)


def pipeline_metrics(model, tensor, data, recompute="none", sharded=True, **job):
    """Return the metrics of a single stage with these degrees."""
    search = {"tensor": tensor, "pipeline": 1, "data": data, "micro_batch": 1, "context": 1}
    search |= {"recompute": recompute, "sharding": "optimizer" if sharded else "none"}
    job["recipe"] = {"overlap_gradients": False} | job.get("recipe", {})
    result = pl.solve(question("heterogeneous_training", model, **job, search=search))
    return {**result.metrics, "step_time": result.value}


@pytest.mark.exhaustive
def test_one_cluster_model_and_job_solve_to_optimality_in_all_three_training_problems():
    instances = {
        problem: pl.instance(
            problem,
            cluster={"base": "dgx_h100", "nodes": 8},
            model="llama-3-8b",
            job={"sequence": 4096, "global_batch": 64},
        )
        for problem in PROBLEMS
    }
    results = {problem: pl.solve(instance) for problem, instance in instances.items()}
    assert [result.status for result in results.values()] == ["optimal"] * 3


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", ["llama-3-8b", "gemma-3-27b", "mixtral-8x7b"])
def test_sharding_and_train_agree_on_zero_1_with_the_shipped_calibration(name):
    search = {"data": 64, "tensor": 1, "pipeline": 1, "context": 1, "expert": 1, "micro_batch": 1}
    search |= {"recompute": "none", "sharding": "optimizer"}
    job = {"fit": None, "recipe": {"overlap_gradients": False}}
    pipeline = pl.solve(question("heterogeneous_training", name, **job, search=search))
    training = {"batch": {"recomputation": [{"name": "none", "activations": 1, "forward": 0}]}}
    zero1 = pl.solve(question("hierarchical_sharding", name, **job, training=training), "zero1")
    assert zero1.metrics["compute_time"] == pytest.approx(pipeline.metrics["compute_time"])
    assert zero1.metrics["memory"] == pytest.approx(pipeline.metrics["peak_memory"], rel=0.03)
    assert zero1.value == pytest.approx(pipeline.value, rel=0.05)


@repeated("name", named(is_dense, REPRESENTATIVE), quick=["llama-3-8b"], in_ci=ALL)
def test_sharding_and_train_agree_on_time_and_memory_of_data_parallel_layouts(name):
    model = models()[name]
    # The estimate of a sharding takes the mean of all layers.
    model = model.model_copy(update={"window": None, "full_attention_every": None})
    for method, recompute, recipe in (
        ("zero1", "none", {}),
        ("zero1", "full", {"gradient_bytes": 2}),
        ("zero1", "selective", {"flash_attention": False}),
        ("ddp", "none", {}),
    ):
        batch = question("hierarchical_sharding", model, recipe=recipe).training.batch
        (way,) = (each.model_dump() for each in batch.recomputation if each.name == recompute)
        training = {"batch": {"recomputation": [way]}, "overlap": "none"}
        fields = {"training": training, "policy": {"frameworks": ["any"]}}
        instance = question("hierarchical_sharding", model, recipe=recipe, **fields)
        own = pl.solve(instance, method).metrics
        other = pipeline_metrics(model, 1, 64, recompute, method == "zero1", recipe=recipe)
        layouts = question("heterogeneous_training", model, recipe=recipe)
        sharding = "optimizer" if method == "zero1" else "none"
        stage = {"hosts": [{"cluster": "hopper"}], "layers": model.layers, "recompute": recompute}
        plan = {"kind": "pipeline", "data": 64, "micro_batch": 1, "sharding": sharding}
        layout = pl.evaluate(layouts, plan | {"stages": [stage]}).metrics
        # Only the layout has Megatron's buffers: the gradients of a layer and of the output, and a
        # 32-bit shard of 16-bit gradients.
        buffers = 2 * sum(layer.largest_unit for layer in instance.view.layers)
        buffers += ("gradient_bytes" in recipe) * 4 * model.parameters / 64
        assert own["memory"] + buffers == pytest.approx(layout["peak_memory"], rel=0.01)
        assert own["optimizer_time"] == pytest.approx(layout["update_time"], rel=0.01)
        assert own["compute_time"] == pytest.approx(other["compute_time"], rel=1e-9)
        without_update = other["step_time"] - other["update_time"]
        assert own["step_time"] - own["optimizer_time"] == pytest.approx(without_update, rel=0.002)


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", named(is_dense, REPRESENTATIVE))
def test_operator_sharding_and_train_agree_on_the_memory_of_megatron_layouts(name):
    # An operator graph has neither QK norms nor the larger logits of Megatron's own loss.
    model = models()[name].model_copy(update={"settings": None})
    for tensor, recompute in ((1, "none"), (2, "full"), (8, "none")):
        if model.effective_key_value_heads % tensor:
            continue
        job = {"gpus_per_node": tensor, "global_batch": 8}
        instance = question(
            "operator_sharding",
            model,
            **job,
            training={"recompute": "layer" if recompute == "full" else "none"},
            policy={"frameworks": ["megatron_sequence"]},
        )
        own = pl.solve(instance, "megatron_sequence").metrics
        other = pipeline_metrics(model, tensor, 8, recompute, recipe={"native_loss": False}, **job)
        per_parameter = state_bytes(Layout(data=8, sharding="optimizer")) / tensor
        second_embedding = model.tied * model.vocabulary * model.hidden
        state = own["memory_parameters"] + own["memory_states"]
        expected = (model.parameters + second_embedding) * per_parameter
        assert state == pytest.approx(expected, rel=0.01 if model.positions else 0.002)
        logits = 4096 * model.vocabulary / tensor
        # Only Megatron's layout has the 16-bit gradients of a layer and of the output.
        largest_units = shape_of(model).layer_parameters + model.vocabulary * model.hidden
        gradient = 2 * largest_units / tensor
        if model.tied:
            # The second matrix and the working set of the head outweigh a small model's layers.
            assert any("two matrices" in note for note in instance.origin.notes)
            layers = other["memory_activations"] + other["memory_buffers"] - gradient
            assert own["memory_saved"] - 2 * logits == pytest.approx(layers, rel=0.1)
        else:
            # The head's working set repeats the saved logits, and its matrix with the gradient.
            repeated = 2 * logits + 2 * 2 * model.vocabulary * model.hidden / tensor
            peak = other["peak_memory"] - gradient
            assert own["memory"] - repeated == pytest.approx(peak, rel=0.03)


@pytest.mark.parametrize("name", named(lambda _: True, ("gpt2", "mixtral-8x7b", "deepseek-v3")))
def test_parameters_agree_or_a_note_says_why(name):
    model = models()[name]
    assert question("hierarchical_sharding", name).view.parameters == model.parameters
    for problem in PROBLEMS[1:]:
        try:
            instance = question(problem, name, recipe={"sequence": 5120})  # For 160 experts.
        except pl.InputError as error:
            assert not is_dense(model)
            assert "model-unsupported" in str(error)  # noqa: PT017
            continue
        if problem == "operator_sharding":
            counted = sum(each.size / each.width for each in instance.view.parameters)
        else:
            prices = instance.view.prices
            costs = prices.costs(0, Layout(), NO_RINGS)
            parts = [
                costs.embedding,
                costs.output,
                *(costs.layers[kind] for kind in prices.kind_of_layer),
            ]
            counted = sum(part.state for part in parts) / 18
        has_note = any("the parameters" in note for note in instance.origin.notes)
        assert has_note or counted == pytest.approx(model.parameters, rel=0.002)


@pytest.mark.exhaustive
@pytest.mark.parametrize("stage", range(4))
def test_zero_stages_and_rings_equal_the_library(stage):
    instance = question("hierarchical_sharding", "llama-3-8b")
    metrics = pl.solve(instance, f"zero{stage}" if stage else "ddp").metrics
    parameters = models()["llama-3-8b"].parameters
    state = sum(metrics[f"memory_{kind}"] for kind in ("parameters", "gradients", "optimizer"))
    assert state == parameters * state_bytes(Layout(data=64, sharding=ZERO_STAGES[stage]))
    # FSDP has a ring for each layer and table, and these constants have a single bucket. They run
    # at 90 % of eight NICs of 50 GB/s.
    latency = (34 if stage >= 2 else 1) * IB_LATENCY
    passes = {0: (4, 4), 1: (4, 2), 2: (4, 2), 3: (2, 4)}[stage]
    rings = sum(ring_seconds(parameters * width, 64, 360e9, latency) for width in passes)
    assert metrics["communication_time"] - metrics["backward_time"] == pytest.approx(rings)


@pytest.mark.exhaustive
def test_sequence_parallel_activations_of_llama_70b():
    """Per token and layer: 2 B x (4 h + queries, keys, values, core output + 3 f), over 8 GPUs."""
    layers = 80 * 8192 * 2 * (4 * 8192 + 10240 + 8192 + 3 * 28672) / 8
    ends = 8192 * (4 + 2 * (2 * 8192 + 128256) / 8)
    gathered = (2 * 80 + 1) * 8192 * 2 * 8192 * 7 / 8
    for is_corrected, saved in ((None, layers + ends), (False, layers + ends + gathered)):
        policy = {"frameworks": ["megatron_sequence"], "regather_inputs": is_corrected}
        job = {"global_batch": 8, "recipe": {"sequence": 8192}}
        result = pl.solve(question("operator_sharding", "llama-3-70b", **job, policy=policy))
        assert result.metrics["memory_saved"] == saved
