"""Megatron-LM and TorchTitan accept the launch files of random plans, and read what was priced.

`pytest -s` prints how many plans passed, and why the others were refused.
"""

# ruff: noqa: T201

import json
import math
import random
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

import pytest
import yaml
from launch_plans import (
    DENSE,
    SPARSE,
    across_sites,
    job,
    pipeline,
    random_job,
    random_result,
    two_sites,
)
from megatron_command import megatron_command

import planner as pl
from planner.formats.frameworks.launch.ranks import Launch
from planner.formats.frameworks.torchtitan.flavors import FLAVORS
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.plan import chunk_layers
from planner.results.instance import reload_instance

PLANS = 30
COUNT_ERROR = 1e-3
"""Our parameter counts leave out small vectors, such as the norms of queries and keys."""


def needs(package, release):
    try:
        is_installed = version(package).startswith(f"{release}.")
    except PackageNotFoundError:
        is_installed = False
    return pytest.mark.skipif(not is_installed, reason=f"needs {package} {release}")


def launch_of(result):
    return Launch(result, reload_instance(result, None), "The test")


def solved_result(seed, names, framework):
    """Return the plan that the search finds for a random job, on GPUs with real memory."""
    draw = random.Random(seed)
    while True:
        instance = random_job(draw, names, framework) | {"search": {}}
        model = Transformer.named(instance["model"]["architecture"])
        nodes = 2 ** (model.parameters // 25_000_000_000).bit_length()
        instance["clusters"][0] |= {"gpu": "B200-180G", "nodes": nodes}
        result = pl.solve(instance, time_limit=1)
        if result.plan is not None:
            return result


SOURCES = pytest.mark.parametrize("source", [random_result, solved_result])


def exported(source, framework, format, suffix, folder, models=(DENSE, SPARSE)):
    """Return the results of `PLANS` seeds by their files, without those that are refused."""
    results = {}
    for seed in range(PLANS):
        result = source(seed, models[seed % 2], framework)
        try:
            (path,) = pl.export(result, format, folder / f"plan{seed}{suffix}")
        except pl.CapabilityError as refusal:
            print(f"refused {seed}: {refusal}")
        else:
            results[path] = result
    print(f"{len(results)} of {PLANS} plans exported")
    assert len(results) >= (PLANS - 5 if framework else PLANS // 3)
    return results


def reports(run_worker, worker, paths):
    run_worker(worker, *paths)
    found = [json.loads(Path(f"{path}.report").read_text()) for path in paths]
    errors = [f"{path}: {x['error']}" for path, x in zip(paths, found, strict=True) if "error" in x]
    assert not errors, "\n".join(errors)
    return found


def check_megatron(launch, report):
    layout, model, args = launch.layout(), launch.model, report["args"]
    is_fsdp = layout.zero_stage > 1
    expected = {
        "tensor_model_parallel_size": layout.tensor,
        "pipeline_model_parallel_size": layout.pipeline,
        "data_parallel_size": layout.data,
        "context_parallel_size": layout.context,
        "expert_model_parallel_size": layout.expert,
        "num_distributed_optimizer_instances": layout.replicas // layout.shards,
        "micro_batch_size": layout.micro_batch,
        "global_batch_size": layout.global_batch,
        "seq_length": launch.sequence,
        "sequence_parallel": layout.recipe.sequence_parallel,
        "params_dtype": "torch.bfloat16",
        "accumulate_allreduce_grads_in_fp32": layout.recipe.gradient_bytes == 4,
        "use_precision_aware_optimizer": layout.recipe.optimizer_bytes == 8,
        "use_megatron_fsdp": is_fsdp,
        "overlap_moe_expert_parallel_comm": layout.overlaps_experts,
        "tp_comm_overlap": layout.overlaps_tensor,
    }
    if model.moe_layers:
        expected["expert_tensor_parallel_size"] = layout.expert_tensor
        expected["moe_router_topk"] = model.experts_per_token
    if layout.replicas > 1:
        expected["use_distributed_optimizer"] = layout.sharding != "none"
    assert {name: args[name] for name in expected} == expected
    assert (args["recompute_granularity"] == "full") == (layout.recompute == "full")
    assert (args["fp8"], args["fp4"]).count("None") == 1 + (layout.recipe.precision == "bf16")
    assert report["chunks"] == chunk_layers(launch.plan)
    if report["built"]:
        assert [layers for layers, _ in report["built"]] == report["chunks"]
        longer = model.positions and max(launch.sequence - model.positions, 0) * model.hidden
        built = sum(parameters for _, parameters in report["built"]) - (longer or 0)
        assert built == pytest.approx(model.parameters, rel=COUNT_ERROR)
    ranks = list(launch.ranks())
    for name, field in (("tp", "tensor_rank"), ("cp", "context_rank"), ("dp", "replica")):
        for group in report["groups"][name]:
            assert [getattr(ranks[rank], field) for rank in group] == list(range(len(group)))
    for group in report["groups"]["ep"]:
        assert [ranks[rank].expert_rank for rank in group] == list(range(layout.expert))


@needs("megatron-core", "0.21")
@SOURCES
@pytest.mark.parametrize("framework", ["megatron", None])
def test_megatron(source, framework, run_worker, tmp_path):
    # test_megatron_logits.py pins the refusal of these architectures.
    refused = ("gemma", "kimi-k2", "llama-4", "olmoe")
    models = [[name for name in kind if not name.startswith(refused)] for kind in (DENSE, SPARSE)]
    results = exported(source, framework, "megatron", ".sh", tmp_path, models)
    launches = [launch_of(result) for result in results.values()]
    commands = [
        megatron_command(script, len(list(launch.ranks())))
        for script, launch in zip(results, launches, strict=True)
    ]
    found = reports(run_worker, "megatron_launch.py", commands)
    for launch, report in zip(launches, found, strict=True):
        check_megatron(launch, report)
    print(f"{sum(bool(report['built']) for report in found)} models built")


@needs("megatron-core", "0.21")
def test_megatron_accepts_muon(run_worker, tmp_path):
    instance = job("llama-3.2-1b", optimizer="muon", overlap_gradients=True)
    result = pl.evaluate(instance, pipeline([8, 8], 2, data=2, sharding="optimizer"))
    (script,) = pl.export(result, "megatron", tmp_path / "start.sh")
    (report,) = reports(run_worker, "megatron_launch.py", [megatron_command(script, 8)])
    assert report["args"]["optimizer"] == "muon"
    assert not report["args"]["use_precision_aware_optimizer"]


@needs("megatron-core", "0.21")
@pytest.mark.parametrize("sharding", ["optimizer", "parameters"])
def test_megatron_accepts_fp16_for_old_gpus(sharding, run_worker, tmp_path):
    instance = job("llama-3.2-1b", flash_attention=False)
    instance["clusters"][0]["gpu"] = {"base": "H100", "name": "V100", "memory": "400 GiB"}
    result = pl.evaluate(instance, pipeline([16], 1, data=8, sharding=sharding))
    (script,) = pl.export(result, "megatron", tmp_path / "start.sh")
    (report,) = reports(run_worker, "megatron_launch.py", [megatron_command(script, 8)])
    found = report["args"]
    assert (found["fp16"], found["bf16"], found["use_flash_attn"]) == (True, False, False)
    assert found["accumulate_allreduce_grads_in_fp32"]


@needs("megatron-core", "0.21")
def test_nccl_groups_are_megatrons(run_worker, tmp_path):
    plan = pipeline([16, 16], 2, data=2, context=2, expert=4, sharding="optimizer")
    result = pl.evaluate(job("mixtral-8x7b"), plan)
    (script,) = pl.export(result, "megatron", tmp_path / "start.sh")
    networks = yaml.safe_load(pl.export(result, "nccl-groups", tmp_path / "nccl")[0].read_text())
    (report,) = reports(run_worker, "megatron_launch.py", [megatron_command(script, 16)])
    between_nodes = {
        name
        for name, groups in report["groups"].items()
        if any(min(group) < 8 <= max(group) for group in groups)
    }
    assert between_nodes
    assert all(networks[name] == {"net_name": "IB"} for name in between_nodes)


def check_torchtitan(launch, report):
    layout = launch.layout()
    remats = {
        "none": "NoneType",
        "selective": "DefaultActivationRematConfig",
        "full": "FullActivationRematConfig",
    }
    expected = {
        "tensor": layout.tensor,
        "pipeline": layout.pipeline,
        "data": layout.data,
        "context": layout.context,
        "expert": layout.expert,
        "shards": 1 if layout.sharding == "none" else layout.shards,
        "reshard": "always" if layout.sharding == "parameters" else "never",
        "sequence_parallel": layout.recipe.sequence_parallel or layout.tensor == 1,
        "sequence": launch.sequence,
        "micro_batch_tokens": layout.micro_batch * launch.sequence,
        "tokens": layout.global_batch * launch.sequence,
        "pipeline_micro_batches": layout.micro_batches if layout.pipeline > 1 else 1,
        "reduction": "float32" if layout.recipe.gradient_bytes == 4 else "bfloat16",
        "moments": "bfloat16" if layout.recipe.optimizer_bytes == 8 else "parameter",
        "remat": remats[layout.recompute],
    }
    assert {name: report[name] for name in expected} == expected
    assert report["parameters"] == pytest.approx(launch.model.parameters, rel=COUNT_ERROR)
    chunks = [chunk["layers"] for turn in zip(*report["stages"], strict=True) for chunk in turn]
    assert chunks == [list(range(*span)) for span in launch.costs.chunk_ranges]


@needs("torchtitan", "0.5")
@SOURCES
@pytest.mark.parametrize("framework", ["torchtitan", None])
def test_torchtitan_recipes(source, framework, run_worker, tmp_path):
    # test_torchtitan_logits.py pins the refusal of these architectures.
    refused = ("gemma", "gpt2", "llama-4", "olmoe", "nemotron", "deepseek-v3.2")
    models = [[name for name in kind if not name.startswith(refused)] for kind in (DENSE, SPARSE)]
    results = exported(source, framework, "torchtitan", ".py", tmp_path, models)
    found = reports(run_worker, "torchtitan_launch.py", list(results))
    for result, report in zip(results.values(), found, strict=True):
        check_torchtitan(launch_of(result), report)


@needs("torchtitan", "0.5")
def test_torchtitans_flavors_are_our_models(run_worker, tmp_path):
    results = {}
    for number, (name, flavor) in enumerate(FLAVORS.items()):
        instance = job(
            {"architecture": name, "sequence": flavor.longest_sequence, "settings": None}
        )
        result = pl.evaluate(instance, pipeline([Transformer.named(name).layers]))
        (path,) = pl.export(result, "torchtitan", tmp_path / f"flavor{number}.py")
        assert f'"{flavor.name}"' in path.read_text()
        results[path] = result
    found = reports(run_worker, "torchtitan_launch.py", list(results))
    for result, report in zip(results.values(), found, strict=True):
        check_torchtitan(launch_of(result), report)


TINY = {
    "layers": 4,
    "hidden": 64,
    "heads": 4,
    "key_value_heads": 2,
    "feed_forward": 128,
    "vocabulary": 32,
    "gated": True,
    "sequence": 128,
}
TINY_EXPERTS = TINY | {"experts": 4, "experts_per_token": 2, "shared_feed_forward": 64}


def with_any_shard_group(instance):
    return instance | {"search": instance["search"] | {"shard_group": list(range(1, 25))}}


@needs("torchtitan", "0.5")
def test_torchtitan_builds_the_uneven_shards_that_we_allow(run_worker, tmp_path):
    draw, paths = random.Random(0), []
    while len(paths) < 20:
        model = TINY | {"hidden": draw.choice([64, 96]), "feed_forward": draw.choice([72, 96, 128])}
        if is_sparse := draw.random() < 0.7:
            model |= {"experts": draw.choice([4, 8]), "experts_per_token": 2}
            model |= draw.choice([{}, {}, {"shared_feed_forward": draw.choice([48, 64])}])
        plan = pipeline(
            [4],
            draw.choice([1, 2]),
            data=draw.choice([2, 3, 6, 8, 12]),
            context=draw.choice([1, 1, 2]),
            expert=draw.choice([1, 2, 4]) if is_sparse else 1,
            sharding=draw.choice(["none", "optimizer", "gradients", "parameters"]),
            shard_group=draw.choice([None, None, 2]),
        )
        instance = with_any_shard_group(job(model, framework="torchtitan", global_batch=48))
        result = pl.evaluate(instance, plan)
        if not result.violations:
            paths += pl.export(result, "torchtitan", tmp_path / f"plan{len(paths)}.py")
    assert len(reports(run_worker, "torchtitan_launch.py", paths)) == len(paths)


@needs("torchtitan", "0.5")
def test_torchtitans_first_gpu_holds_the_padded_experts_that_we_price(run_worker, tmp_path):
    paths, priced = [], []
    for model, layers, degrees in [
        ("qwen3-30b", 48, {"data": 96, "expert": 8}),
        ("qwen3-30b", 48, {"data": 72}),
        ("qwen3-30b", 48, {"data": 6, "tensor": 4, "expert": 8}),
        ("qwen3-30b", 48, {"data": 512}),
        ("gpt-oss-20b", 24, {"data": 24, "expert": 2}),
    ]:
        instance = job(model, framework="torchtitan", global_batch=4608)
        instance["search"] = {"sharding": ["parameters"]}
        result = pl.evaluate(instance, pipeline([layers], sharding="parameters", **degrees))
        paths += pl.export(result, "torchtitan", tmp_path / f"plan{len(paths)}.py")
        priced.append(result.metrics["memory_weights"] / 4)

    built = reports(run_worker, "torchtitan_launch.py", paths)
    held = [report["stages"][0][0]["held"] for report in built]
    assert priced == pytest.approx(held, rel=0.01)


@needs("torchtitan", "0.5")
def test_torchtitan_trains_with_uneven_shards(run_worker, tmp_path):
    """Three shards divide no width of these models, and are more than the two experts."""
    paths = []
    for number, model in enumerate([TINY, TINY_EXPERTS | {"experts": 2, "experts_per_token": 1}]):
        instance = with_any_shard_group(job(model, global_batch=6, framework="torchtitan"))
        result = pl.evaluate(instance, pipeline([4], data=3, sharding="parameters"))
        paths += pl.export(result, "torchtitan", tmp_path / f"tiny{number}.py")
    for report in reports(run_worker, "torchtitan_steps.py", paths):
        assert report["losses"][-1] < report["losses"][0]


@needs("megatron-core", "0.21")
def test_megatron_runs_an_iteration(run_worker, tmp_path):
    jobs = [
        (TINY, pipeline([1, 3], 2, interleave=2)),
        (TINY_EXPERTS | {"dense_layers": [0]}, pipeline([3, 1], data=2, expert=2)),
    ]
    commands = []
    for number, (model, plan) in enumerate(jobs):
        result = pl.evaluate(job(model, global_batch=4, sequence_parallel=False), plan)
        (script,) = pl.export(result, "megatron", tmp_path / f"tiny{number}.sh")
        commands.append(megatron_command(script, 4))
    found = reports(run_worker, "megatron_steps.py", commands)
    # An untrained model gives all tokens about the same probability.
    chance = pytest.approx(math.log(TINY["vocabulary"]), rel=0.05)
    assert [report["losses"] for report in found] == [[chance] * 4, [chance] * 2]


@needs("torchtitan", "0.5")
def test_torchtitan_trains_from_a_recipe(run_worker, tmp_path):
    latent = {"key_value_heads": 4, "key_value_rank": 32, "rope_size": 16, "dense_layers": [0]}
    jobs = [
        (TINY, pipeline([1, 3], 2, "full", interleave=2, sharding="gradients")),
        (TINY_EXPERTS | latent, pipeline([3, 1], data=2, expert=2, sharding="parameters")),
        (TINY | {"tied": True}, pipeline([4], data=4, sharding="parameters", shard_group=2)),
    ]
    paths = []
    for number, (model, plan) in enumerate(jobs):
        result = pl.evaluate(job(model, global_batch=8, framework="torchtitan"), plan)
        paths += pl.export(result, "torchtitan", tmp_path / f"tiny{number}.py")
    found = reports(run_worker, "torchtitan_steps.py", paths)
    for (_, plan), report in zip(jobs, found, strict=True):
        losses = report["losses"]
        assert losses[-1] < losses[0]
        assert report["tokens"] * plan.get("data", 1) == len(losses) * 8 * TINY["sequence"]


# Jobs across fabrics. NCCL is not run: the tests read the `net_name` that each group asks for.

NETWORK_OF_FABRIC = {"eth": "Socket", "ib_east": "IB", "ib_west": "IB"}

FULL_SIZE = {
    "pipeline": across_sites(pipeline([8] * 4, data=16, sharding="optimizer")),
    "interleaved": across_sites(pipeline([8] * 4, 2, data=4, context=2, interleave=2)),
    "hybrid": across_sites(pipeline([32], data=64, sharding="parameters", shard_group=32), True),
}
SMALL = {
    "pipeline": across_sites(pipeline([2] * 4)),
    "interleaved": across_sites(pipeline([2] * 4, interleave=2)),
    # Of two stages, Megatron sends one direction over the world group.
    "mixed": across_sites(pipeline([4] * 2, data=2, interleave=2), True),
}


def small_job(**training):
    instance = job(TINY | {"layers": 8}, global_batch=8, sequence_parallel=False, **training)
    instance = two_sites(instance, nodes=2, gpus_per_node=1)
    for cluster in instance["clusters"]:
        cluster["nics"][1]["devices"] = ["lo"]  # The entry point hands it to gloo.
    return instance


@needs("megatron-core", "0.21")
def test_groups_across_sites_take_sockets_and_the_others_rdma(run_worker, tmp_path, monkeypatch):
    monkeypatch.setenv("NCCL_NET", "IB")
    own = tmp_path / "own.yaml"
    own.write_text("dp: {max_ctas: 7, net_name: socket}")
    arguments = "--nccl-communicator-config-path", own, "--tokenizer-type", "NullTokenizer"
    instance = two_sites(job("llama-3-8b", global_batch=512))
    results = {name: pl.evaluate(instance, plan) for name, plan in FULL_SIZE.items()}
    scripts = [pl.export(x, "megatron", tmp_path / f"{name}.sh")[0] for name, x in results.items()]
    commands = [megatron_command(script, 64, *arguments, "--mock-data") for script in scripts]
    found = reports(run_worker, "nccl_networks.py", commands)
    for (name, result), report in zip(results.items(), found, strict=True):
        check_groups(name, result, report)


def check_groups(name, result, report):
    groups = report["groups"]
    for group in groups:
        spans_sites = min(group["ranks"]) < 32 <= max(group["ranks"])
        assert group["network"] == ("Socket" if spans_sites else "IB"), group

    def networks(name):
        return {group["network"] for group in groups if group["name"] == name}

    assert networks("default_pg") == networks("WITHOUT_OPTIONS") == {"Socket"}
    costs = launch_of(result).costs
    priced = {NETWORK_OF_FABRIC[stage.ring.fabric] for stage in costs.stages}
    assert networks("DATA_PARALLEL_GROUP_WITH_CP") == priced
    assert priced == {"Socket" if name == "hybrid" else "IB"}
    if name == "hybrid":
        assert networks("INTRA_PARTIAL_DATA_PARALLEL_GROUP_WITH_CP") == {"IB"}
    edges = {tuple(x["ranks"]): x["network"] for x in groups if x["name"] == "PIPELINE_EDGE"}
    for chunk, boundary in enumerate(costs.boundaries):
        edge = sorted((16 * chunk % 64, 16 * (chunk + 1) % 64))
        assert edges[tuple(edge)] == NETWORK_OF_FABRIC[boundary.fabric]
    assert {x["max_ctas"] for x in groups if x["name"] == "DATA_PARALLEL_GROUP"} == {7}
    (timeout,) = {x["timeout"] for x in groups if x["name"] == "PIPELINE_MODEL_PARALLEL_GROUP"}
    assert {x["timeout"] for x in groups if x["name"] == "PIPELINE_EDGE"} <= {timeout}
    assert "NCCL_NET" not in report["environment"]
    assert report["environment"]["NCCL_SOCKET_IFNAME"] == "=eth_west"


def check_sends(sends, site_of_rank, edges):
    both_ways = edges | {(b, a) for a, b in edges}
    assert sends == [
        [a, b, "IB" if site_of_rank[a] == site_of_rank[b] else "Socket"]
        for a, b in sorted(both_ways)
    ]


@needs("megatron-core", "0.21")
def test_only_sends_between_sites_take_sockets(run_worker, tmp_path):
    without_rdma = small_job()
    for cluster in without_rdma["clusters"]:
        del cluster["nics"][0]
    jobs = [*((small_job(), plan) for plan in SMALL.values()), (without_rdma, SMALL["interleaved"])]
    commands = []
    for number, (instance, plan) in enumerate(jobs):
        (script,) = pl.export(pl.evaluate(instance, plan), "megatron", tmp_path / f"{number}.sh")
        commands.append(megatron_command(script, 4, runs=True))
    plain, interleaved, mixed, unpatched = reports(run_worker, "nccl_networks.py", commands)
    chain = {(0, 1), (1, 2), (2, 3)}
    check_sends(plain["sends"], "eeww", chain)
    check_sends(interleaved["sends"], "eeww", chain | {(3, 0)})
    check_sends(mixed["sends"], "ewew", {(0, 2), (1, 3)})
    assert interleaved["losses"] == unpatched["losses"]


@needs("torchtitan", "0.5")
def test_torchtitans_sends_between_sites_take_sockets(run_worker, tmp_path):
    result = pl.evaluate(small_job(framework="torchtitan"), SMALL["pipeline"])
    (report,) = reports(
        run_worker, "nccl_networks.py", pl.export(result, "torchtitan", tmp_path / "recipe.py")
    )
    check_sends(report["sends"], "eeww", {(0, 1), (1, 2), (2, 3)})
