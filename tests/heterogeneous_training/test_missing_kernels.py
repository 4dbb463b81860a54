"""The search avoids what Megatron-LM has no kernels for."""

import pytest
from launch_plans import pipeline

import planner as pl


def question(*gpus, model="pythia-1b", search=(), **job):
    """Return a job on two GPUs of each kind. The heads of Pythia-1B are 256 wide."""
    nics = [{"fabric": "ib", "profile": "NDR"}]
    pools = [
        {"name": name, "gpu": gpu, "nodes": 1, "gpus_per_node": 2, "nics": nics}
        for name, gpu in zip("ab", gpus, strict=False)
    ]
    return {
        "problem": "heterogeneous_training",
        "cluster": {"pools": pools},
        "model": model,
        "job": {"sequence": 2048, "global_batch": 8} | job,
        "search": {"micro_batch": 1, "interleave": 1, "tensor": 1, **dict(search)},
    }


@pytest.mark.parametrize(
    ("gpu", "changes", "is_flash"),
    [
        ("L40S", {}, False),
        ("A40", {}, False),
        ("A100-80G", {}, True),
        ("L40S", {"model": "deepseek-v3"}, True),  # Its queries are 128 + 64 wide.
        ("L40S", {"framework": "transformers"}, True),
        ("L40S", {"flash_attention": True}, True),
        ("L40S", {"search": {"context": 2}}, True),
    ],
)
def test_wide_heads_turn_flash_attention_off(gpu, changes, is_flash):
    assert pl.load(question(gpu, **changes)).training.flash_attention == is_flash


def test_a_given_plan_has_the_attention_of_its_gpus():
    for gpus, is_flash in ((("H100", "L40S"), True), (("L40S", "H100"), False)):
        result = pl.evaluate(question(*gpus), pipeline([16], data=2, sharding="optimizer"))
        assert result.instance.data["training"].get("flash_attention", True) == is_flash


def test_a_given_plan_with_context_parallelism_stays_feasible():
    plan = pipeline([16], context=2, sharding="optimizer")
    assert not pl.evaluate(question("L40S"), plan).violations


@pytest.mark.exhaustive
def test_a_job_whose_scores_do_not_fit_still_solves(tmp_path):
    # The scores of one layer take 8 heads x 65,536^2 x 2 bytes = 64 GiB.
    asked = question("L40S", sequence=65_536)
    result = pl.solve(asked)
    assert result.has_plan
    assert pl.verify(result).ok
    assert pl.load(asked)._prepared_as(result.instance.data).training.flash_attention
    with pytest.raises(
        pl.CapabilityError, match=r"heads wider than 192 on L40S.*framework=transformers"
    ):
        pl.export(result, "megatron", tmp_path / "launch.sh")


@pytest.mark.parametrize(("graphs", "degrees"), [("full", (1,)), ("partial", None)])
def test_fused_experts_have_no_tensor_parallelism(graphs, degrees):
    asked = question("B200", model="qwen3-30b", dispatcher="hybridep", cuda_graphs=graphs)
    assert pl.load(asked).search.expert_tensor == degrees


@pytest.mark.exhaustive
def test_no_speedup_costs_the_launch_file():
    # Such short passes wait for the host, but TorchTitan has no partial CUDA graphs.
    job = {"batch": 1, "sequence": 256, "overrides": {"job.framework": "torchtitan"}}
    summary = pl.train("llama-3.2-1b", "H100:1", **job)
    assert summary.launch_refusal is None
    assert [remedy.label for remedy in summary.remedies if remedy.launch_refusal] == []
