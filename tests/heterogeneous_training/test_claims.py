"""What answers and readers state about frameworks, likely ranges and bottlenecks."""

import pytest
from launch_plans import pipeline

import planner as pl
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.reader_choice import read_file
from planner.formats.heterogeneous_training.run_columns import _parse_cell
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer
from planner.models.hierarchical_sharding.input import estimate

GIB = 2**30


def job(model, gpu, gpus, search=None, **fields):
    cluster = {"pools": [{"name": "a", "gpu": gpu, "nodes": 1, "gpus_per_node": gpus}]}
    data = {"problem": "heterogeneous_training", "cluster": cluster, "model": model}
    return pl.load(data | {"job": fields, "search": search or {}})


@pytest.mark.parametrize(
    ("micro_batch", "graphs", "slow_end"), [(1, "none", 1.73), (8, "none", 1.45), (1, "full", 1.45)]
)
def test_a_launch_bound_step_has_the_wider_range(micro_batch, graphs, slow_end):
    instance = job("qwen3-0.6b", "H200", 4, sequence=1024, global_batch=32, cuda_graphs=graphs)
    result = pl.evaluate(instance, pipeline([28], 1, data=4, micro_batch=micro_batch))
    assert result.metrics["time_ratio_high"] == slow_end


@pytest.mark.parametrize(
    ("framework", "recompute", "added_gib"),
    [("transformers", "full", 768), ("deepspeed", "full", 1536), ("transformers", "none", 1392)],
)
def test_the_scores_of_an_indexer_count_as_memory(framework, recompute, added_gib, monkeypatch):
    """3 x 32 x 65,536^2 scores of 2 or 4 B; without recomputation, also 78 masks of 8 GiB."""
    fields = {"sequence": 65_536, "global_batch": 8, "framework": framework, "adapter": {"rank": 8}}
    plan = pipeline([78], 1, recompute, data=8, sharding="parameters")

    def peak():
        return pl.evaluate(job("glm-5.1", "H200", 8, **fields), plan).metrics["peak_memory"]

    counted = peak()
    monkeypatch.setattr(
        "planner.models.costs.activations.indexer._counts_indexer", lambda *_: False
    )
    uncounted = peak()
    # The peak moves to another moment, which lacks some tensors of one layer.
    assert (counted - uncounted) / GIB == pytest.approx(added_gib, rel=0.05)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("framework", "is_scoped"), [("deepspeed", True), ("megatron", False)])
def test_infeasibility_in_trainer_states_what_was_searched(framework, is_scoped):
    instance = job("llama-3-70b", "H100", 2, sequence=512, global_batch=2, framework=framework)
    assert ("with data parallelism" in pl.solve(instance).headline) == is_scoped


@pytest.mark.exhaustive
@pytest.mark.parametrize(("sequence", "is_named"), [(512, False), (8192, True)])
def test_memory_is_a_bottleneck_only_if_more_would_help(sequence, is_named):
    result = pl.solve(job("llama-3.2-3b", "H100", 1, sequence=sequence, global_batch=1))
    assert result.metrics["peak_memory"] > 50 * GIB
    assert ("fullest-stage" in {reason.code for reason in pl.explain(result).reasons}) == is_named


@pytest.mark.exhaustive
@pytest.mark.parametrize(("sharding", "is_named"), [("parameters", True), ("none", False)])
def test_explain_names_the_gathers_of_fsdp(sharding, is_named):
    fields = {"sequence": 512, "global_batch": 4, "adapter": {"rank": 8}}
    result = pl.solve(job("llama-3-8b", "L40S", 4, {"sharding": sharding}, **fields))
    assert ("gathers" in pl.explain(result).reasons[0].message) == is_named


@pytest.mark.parametrize(
    ("column", "cell", "modules"),
    [
        ("recompute_modules", "mla_up_proj mlp", ["mla_up_proj", "mlp"]),
        ("adapter_targets", "q_proj, v_proj", ["q", "v"]),
    ],
)
def test_only_the_targets_of_adapters_lose_their_suffix(column, cell, modules):
    assert _parse_cell(column, cell) == modules


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.sh", "NPROC_PER_NODE=2 \\\nmegatron sft \\\n --model m --num_train_epochs 1"),
        ("a.sh", "megatron pt --model m --micro-batch-size 1"),
        ("a.sh", "megatron rlhf job.yaml"),
        ("a.yaml", "model: m\nmax_length: 64\nmicro_batch_size: 1\nglobal_batch_size: 4\n"),
    ],
)
def test_the_megatron_back_end_of_swift_is_refused_by_name(tmp_path, name, text):
    (tmp_path / name).write_text(text)
    with pytest.raises(pl.InputError, match=r"`megatron sft`.*--framework megatron"):
        read_file(tmp_path / name, Supplied())


def test_a_comment_on_that_back_end_is_ignored(tmp_path):
    path = tmp_path / "a.sh"
    path.write_text("# megatron sft --model m\nswift sft --model Qwen/Qwen3-8B --max_length 64\n")
    assert read_file(path, Supplied()).program.startswith("ms-swift")


def test_an_indexer_copies_its_keys_for_several_sequences():
    """A pair of tokens then takes 32 + 128 elements instead of 3 x 32; 2 B x 65,536^2 is 8 GiB."""
    instance = job("glm-5.1", "H200", 8, sequence=65_536, global_batch=16, adapter={"rank": 8})
    plans = [pipeline([78], 1, "full", data=8, micro_batch=size) for size in (1, 2)]
    one, two = (pl.evaluate(instance, plan).metrics["memory_activations"] for plan in plans)
    assert (two / 2 - one) / GIB == pytest.approx(64 * 8, rel=0.01)


def test_a_sharding_counts_the_scores_of_an_indexer_too():
    """A pair of tokens takes 3 x 32 scores of 4 B, 2 B of mask in each of 78 layers, and 1 %."""
    device = job("gpt2", "H200", 1, sequence=8, global_batch=1).view.prices._devices[0]
    layout = estimate._single_gpu_layout(Job(sequence=8, global_batch=1, framework="transformers"))
    short, long = (
        estimate._activation_bytes(Transformer.named("glm-5.1"), layout, tokens, device)
        for tokens in (2**15, 2**16)
    )
    assert (long - 2 * short) / 2**31 == pytest.approx(1.01 * (384 + 156), rel=0.01)


@pytest.mark.exhaustive
def test_memory_is_named_with_the_step_time_that_twice_as_much_gives():
    result = pl.solve(job("llama-3.2-3b", "H100", 1, sequence=8192, global_batch=1))
    larger = pl.solve(result.instance, overrides={"cluster.pools[0].gpu.memory": "160 GiB"})
    (memory,) = (each for each in pl.explain(result).reasons if each.code == "fullest-stage")
    new, old = (readable(each.value, DURATION) for each in (larger, result))
    assert memory.message.endswith(f"{new} per step instead of {old}.")


@pytest.mark.exhaustive
@pytest.mark.parametrize("packing", [False, True])
def test_unequal_lengths_are_a_bottleneck_unless_samples_are_packed(packing):
    samples = {"sequence": 8192, "mean_sequence": 2048, "packing": packing}
    instance = job("llama-3.2-1b", "H100", 8, global_batch=8, **samples)
    plan = pipeline([16], 1, data=8)
    result = pl.evaluate(instance, plan)
    equal = pl.evaluate(instance, plan, overrides={"job.sequence_variation": 0})
    messages = {reason.code: reason.message for reason in pl.explain(result).reasons}
    assert ("unequal-lengths" in messages) != packing
    if not packing:
        assert f" {100 * (1 - equal.value / result.value):.0f} % " in messages["unequal-lengths"]
