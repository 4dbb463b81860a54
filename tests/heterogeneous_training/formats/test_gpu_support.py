"""Launch files depend on the planned GPUs. `test_planned_gpus.py` runs such files."""

import pytest
from gpu_jobs import head_of, on_gpu
from launch_plans import across_sites, job, pipeline, two_sites

import planner as pl
from planner.api.training.diagnosing.proposals import setup_of
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.megatron.read import read
from planner.models.descriptions.hardware import catalog
from planner.models.descriptions.vendors import generation_of

EXPERTS = {"data": 8, "expert": 8}
FILES = {"megatron": "launch.sh", "torchtitan": "recipe.py", "trl": "sft.yaml", "sbatch": "job.sh"}


@pytest.fixture
def export(tmp_path):
    return lambda result, name="megatron": pl.export(result, name, tmp_path / FILES[name])[0]


def test_compute_capabilities():
    published = {"Tesla V100": 70, "T4": 75, "A800": 80, "NVIDIA A100-SXM4": 80, "A10G": 86}
    published |= {"A10-24G": 86, "RTX-A6000": 86, "RTX-6000-Ada": 89, "L4": 89, "H20": 90}
    published |= {"GH200": 90, "GB200": 100, "GeForce RTX 5090": 120, "accelerator": None}
    assert {name: generation_of(name) for name in published} == published
    assert {name[:2] for name in catalog("gpus") if generation_of(name) is None} == {"MI"}


@pytest.mark.parametrize(
    ("gpu", "model", "flag"),
    [
        ("H100", "gpt-oss-20b", "--no-bias-dropout-fusion"),
        ("V100-32G", "mixtral-8x7b", "--no-moe-grouped-gemm"),
        ("H100", "deepseek-v3.2", "--dsa-kernel-backend cudnn"),
    ],
)
def test_only_the_jobs_that_need_a_flag_get_it(gpu, model, flag, export):
    assert flag in export(on_gpu(gpu, model, EXPERTS)).read_text()
    assert flag not in export(on_gpu("A100-80G", "mixtral-8x7b", EXPERTS)).read_text()


@pytest.mark.parametrize(
    ("gpu", "node_gpus", "skips"),
    [("A100-80G", 8, True), ("H100-PCIe", 8, True), ("H100", 4, True), ("H100", 8, False)],
)
def test_overlap_needs_a_variable_without_multicast(gpu, node_gpus, skips, export):
    instance = job("llama-3.2-1b", overlap_tensor=True)
    instance["clusters"][0] |= {"gpu": gpu, "gpus_per_node": node_gpus}
    script = export(pl.evaluate(instance, pipeline([16], 4))).read_text()
    assert ("UB_SKIPMC=1" in script) == skips


@pytest.mark.parametrize(
    ("framework", "gpu", "asked", "nearest"),
    [
        ("megatron", "H100", "mxfp8", "fp8"),
        ("megatron", "RTX-5090", "mxfp8", "fp8"),
        ("megatron", "MI300X", "mxfp8", "fp8"),
        ("megatron", "MI355X", "nvfp4", "mxfp8"),
        ("torchtitan", "B200", "fp8", "mxfp8"),
        ("torchtitan", "H100", "fp8", "bf16"),
        ("torchtitan", "MI355X", "mxfp8", "bf16"),
    ],
)
def test_a_refusal_names_the_nearest_precision(framework, gpu, asked, nearest, export):
    with pytest.raises(pl.CapabilityError, match=f"`--set training.precision={nearest}`"):
        export(on_gpu(gpu, framework=framework, precision=asked), framework)
    assert export(on_gpu(gpu, framework=framework, precision=nearest), framework).exists()


@pytest.mark.parametrize(
    ("gpu", "model", "training", "change"),
    [
        (
            "B200",
            "qwen3-8b",
            {"precision": "nvfp4", "overlap_tensor": True},
            "overlap_tensor=false",
        ),
        ("L40S", "qwen3.5-9b", {"flash_attention": True}, "flash_attention=false"),
        ("A100-80G", "deepseek-v3.2", {}, "A100-80G; plan with only Hopper or Blackwell GPUs"),
        ("MI300X", "qwen3-8b", {"framework": "torchtitan", "cuda_graphs": "full"}, "graphs=none"),
    ],
)
def test_a_missing_kernel_is_refused(gpu, model, training, change, export):
    with pytest.raises(pl.CapabilityError, match=change):
        export(on_gpu(gpu, model, {"tensor": 2}, **training), training.get("framework", "megatron"))


def test_quantising_deltanet_needs_an_aligned_input_projection(export):
    """Qwen3.5 9B projects to 12,352 = 64 x 193 features, and `mxfp8` has blocks of 32."""
    training = {"framework": "torchtitan", "precision": "mxfp8"}
    assert export(on_gpu("B200", "qwen3.5-9b", {"tensor": 2}, **training), "torchtitan").exists()
    with pytest.raises(pl.CapabilityError, match="no multiples of 32"):
        export(on_gpu("B200", "qwen3.5-9b", {"tensor": 4}, **training), "torchtitan")


@pytest.mark.parametrize(
    ("gpu", "context", "packages"),
    [
        ("H100", 1, ", FlashAttention 3"),
        ("B200", 1, ", FlashAttention 4"),
        ("H100", 2, ""),
        ("L4", 1, ""),
    ],
)
def test_a_recipe_names_its_flash_attention(gpu, context, packages, export):
    recipe = export(on_gpu(gpu, plan={"context": context}, framework="torchtitan"), "torchtitan")
    assert f"Required packages: PyTorch 2.16{packages}." in head_of(recipe)


@pytest.mark.parametrize(("gpu", "backend"), [("A100-80G", "flex"), ("H100", "varlen")])
def test_latent_attention_avoids_flash_attention_2(gpu, backend, export):
    recipe = export(on_gpu(gpu, "deepseek-v3", EXPERTS, framework="torchtitan"), "torchtitan")
    assert f'attn_backend="{backend}"' in recipe.read_text()


@pytest.mark.parametrize("gpu", ["A100-80G", "H100", "B200", "MI300X"])
@pytest.mark.parametrize("changes", [{}, {"settings": None}], ids=["blocks", "flavor"])
def test_attention_with_sinks_avoids_flash_attention(gpu, changes, export):
    instance = job({"architecture": "gpt-oss-20b"} | changes, framework="torchtitan")
    instance["clusters"][0]["gpu"] = {"base": gpu, "memory": "4 TB"}
    recipe = export(pl.evaluate(instance, pipeline([24])), "torchtitan")
    assert ("build_model_config" in recipe.read_text()) == bool(changes)
    assert 'attn_backend="flex"' in recipe.read_text()
    assert "FlashAttention" not in head_of(recipe)


@pytest.mark.parametrize("gpu", ["V100-32G", "T4"])
def test_only_volta_needs_an_older_pytorch(gpu, export):
    result = on_gpu(gpu, plan={"sharding": "none"}, framework="transformers", loss="fused")
    head = head_of(export(result, "trl"))
    assert ("'torch<2.15'" in head) == ("CUDA 12.6" in head) == (gpu != "T4")


@pytest.mark.parametrize("name", ["megatron", "torchtitan", "sbatch"])
@pytest.mark.parametrize("devices", [[], ["mlx5_9"]])
def test_nccl_is_kept_off_an_unused_fabric(name, devices, export):
    framework = "megatron" if name == "megatron" else "torchtitan"
    instance = two_sites(job("llama-3-8b", framework=framework), nodes=1)
    for cluster in instance["clusters"]:
        cluster["nics"][1] = {"fabric": "eth", "profile": "RoCE-200", "devices": devices}
    file = export(pl.evaluate(instance, across_sites(pipeline([16, 16], 8))), name)
    assert ("In pool west, set NCCL_IB_HCA to the NICs on `eth`" in head_of(file)) == (not devices)


def test_an_own_script_gets_the_missing_flag_and_variable(export):
    result = on_gpu("A100-80G", "gpt-oss-20b", {"tensor": 4}, overlap_tensor=True)
    script = export(result)
    setup = setup_of(result)

    def edits():
        return {change.name for change in read(script, Supplied()).changes(setup, setup)}

    assert edits() == set()
    text = script.read_text().replace("UB_SKIPMC=1", "").replace("--no-bias-dropout-fusion", "")
    script.write_text(text)
    assert edits() == {"UB_SKIPMC", "--no-bias-dropout-fusion"}


def test_a_rack_with_one_fabric_needs_no_further_variable(export):
    instance = job("llama-3.2-1b", nodes=36, overlap_tensor=True)
    instance["clusters"][0] |= {"gpu": "GB200", "gpus_per_node": 4, "nodes_per_domain": 18}
    script = export(pl.evaluate(instance, pipeline([16], 4, data=32))).read_text()
    assert "--tp-comm-overlap" in script
    assert "UB_SKIPMC" not in script
    assert "NCCL_IB_HCA" not in script


@pytest.mark.parametrize("context", [1, 2])
def test_a_measured_run_with_wide_heads_loads(context):
    stage = {"hosts": [{"cluster": "a"}], "layers": 28}
    plan = {"stages": [stage], "data": 8 // context, "context": context}
    data = {
        "problem": "heterogeneous_training",
        "cluster": {"pools": [{"name": "a", "gpu": "L40S", "nodes": 1}]},
        "model": {"base": "qwen3-0.6b", "head_size": 256},
        "job": {"sequence": 2048, "global_batch": 8},
        "measurements": [{"plan": plan, "step_time": "1 s"}],
    }
    assert pl.load(data).training.flash_attention == (context > 1)


@pytest.mark.parametrize(
    ("gpu", "model", "is_fused"),
    [
        ("H100", "nemotron-3-nano", True),
        ("V100-32G", "nemotron-3-nano", False),
        ("H100", "qwen3-30b", False),
    ],
)
def test_grouped_experts_fuse_squared_relu_with_its_weights(gpu, model, is_fused, export):
    script = export(on_gpu(gpu, model, EXPERTS), "megatron")
    assert ("--use-fused-weighted-squared-relu" in script.read_text()) == is_fused
