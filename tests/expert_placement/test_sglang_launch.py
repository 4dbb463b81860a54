"""SGLang's flags suit the planned GPUs, weights and pass. `tests/peers` gives them to SGLang."""

import re
from types import SimpleNamespace

import pytest

import planner as pl
from planner.formats.expert_placement.sglang_launch import launch_of
from planner.models.expert_placement.costs.sglang_kernels import (
    can_decode_with_deepep,
    deepep_obstacle,
)
from planner.models.expert_placement.input.engine_support import family_of
from planner.models.expert_placement.input.model_sizes import named_sizes
from planner.studies.definition.identity import _content_digest


def question(model, weight_bytes, gpu, gpus, tokens=512, *, nic="NDR", **fields):
    sizes = named_sizes(model)
    nodes = max(1, gpus // 8)
    if gpu:
        pool = {"name": "a", "gpu": gpu, "nodes": nodes, "gpus_per_node": gpus // nodes}
        pool["nics"] = [{"fabric": "net", "profile": nic, "count": 8}]
        fields["cluster"] = {"pools": [pool]}
    else:
        fields |= {"topology": {"gpus": gpus, "nodes": nodes}, "split": "nearest"}
    fields["model"] = {"name": model, "bytes_per_weight": weight_bytes}
    loads = [[1] * sizes["experts"]] * sizes["layers"]
    fields["workload"] = {"loads": loads, "tokens_per_pass": tokens}
    return pl.load({"problem": "expert_placement", **fields})


def launched(instance):
    """Return the value of each flag, and the notes."""
    launch = launch_of(instance.view, family_of(instance.model.name), uses_lp=False)
    assert launch.obstacle is None
    return dict(re.findall(r"--(\S+) (\w\S*)", " ".join(launch.flags))), " ".join(launch.notes)


@pytest.mark.parametrize(
    ("plan", "fields", "cause"),
    [
        (("deepseek-v3", 1, "H100", 72), {}, "a group of 2, 4"),
        (("deepseek-v3", 1, None, 40), {}, "a group of 2, 4"),
        (("deepseek-v3", 1, "H200", 16), {"nic": "EFA-400"}, "InfiniBand or RoCE"),
        (("qwen3-30b", 2, "H100", 8), {"topology": {"failed_gpus": [3]}}, "a group of 2, 4"),
        (
            ("qwen3-30b", 2, "H100", 32),
            {"topology": {"failed_gpus": [*range(0, 32, 4)]}},
            "8 GPUs per node",
        ),
        (("deepseek-v4-flash", 0.5, "H200", 8), {}, "Blackwell"),
        (("kimi-k2.5", 0.5, "B200", 8), {}, "INT4"),
        (("qwen3-30b", 0.5, "B200", 8), {}, "4-bit"),
        (("glm-4.5-air", 1, "H200", 8), {}, "FP8"),
        (("minimax-m3", 2, "H200", 8), {}, "BF16"),
        (("qwen3-next-80b", 2, "H200", 4), {"limits": {"extra_slots": 1}}, "128 experts"),
    ],
)
def test_deepep_is_omitted_where_it_is_not_known_to_work(plan, fields, cause):
    if "topology" in fields:
        fields = fields | {"limits": {"extra_slots": 3}}
    instance = question(*plan, **fields)
    assert cause in deepep_obstacle(instance.view, instance.view.gpus)
    assert "moe-a2a-backend" not in launched(instance)[0]


@pytest.mark.parametrize(
    ("sizes", "cause"), [({"hidden": 1024}, "size of 1,024"), ({"experts_per_token": 17}, "16")]
)
def test_deepep_has_kernels_only_for_some_shapes(make, sizes, cause):
    assert cause in deepep_obstacle(make(2, {"loads": [[1] * 32]}, model=sizes).view, 2)


@pytest.mark.parametrize(
    ("plan", "runner"),
    [
        (("qwen3-next-80b", 2, "H200", 4), "deep_gemm"),
        (("deepseek-v4-flash", 0.5, "B200", 8), "deep_gemm"),
        (("kimi-k3", 0.5, "H200", 32), "marlin"),
        (("kimi-k3", 0.5, "MI355X", 8), None),
        (("kimi-k2.5", 0.5, "B200", 8), "triton"),
        (("kimi-k2.5", 0.5, "H200", 8), None),
        (("qwen3-next-80b", 2, "B200", 2), "triton"),
        (("qwen3-next-80b", 1, "B200", 2), None),
        (("deepseek-v3", 0.5, "B200", 8), "flashinfer_trtllm_routed"),
        (("deepseek-v3", 0.5625, "B200", 8), "flashinfer_trtllm_routed"),
        (("qwen3-30b", 0.5, "RTX-PRO-6000", 2), None),
        (("qwen3-30b", 1, "RTX-6000-Ada", 2), None),
    ],
)
def test_the_runner_suits_the_weights_and_the_gpu(plan, runner):
    flags, _ = launched(question(*plan))
    assert flags.get("moe-runner-backend") == runner
    assert "attn-dp-size" not in flags


@pytest.mark.parametrize(
    ("gpus", "tokens", "captured", "requests"),
    [
        (2, 64, "256", "256"),
        (8, 16384, "512", "1024"),
        (16, 64, "128", "2048"),
        (16, 3200, "256", "4096"),
    ],
)
def test_no_batch_exceeds_the_buffers_of_deepep(gpus, tokens, captured, requests):
    flags, _ = launched(question("qwen3-30b", 2, "H100", gpus, tokens))
    assert flags["cuda-graph-max-bs-decode"] == captured
    assert flags["max-running-requests"] == requests


@pytest.mark.parametrize(
    ("gpu", "gpus", "tokens", "share"),
    [
        # Of 81,559 MiB: 8,192 of workspace, 6,144 for 4,096 tokens, and 3,136 of buffers.
        ("H100", 32, 131072, "0.78"),
        # Of 143,771 MiB: 8,192, 12,288 for 8,192 tokens, 3,136, and 21,504 for gathered tokens.
        ("H200", 8, 65536, "0.68"),
        # Without DeepEP: 8,192, 768 for 512 tokens, and 12,096 for 36,864 gathered tokens.
        ("H100", 72, 36864, "0.74"),
        # Small passes would allow 0.89, which these weights do not need.
        ("H200", 8, 512, "0.8"),
    ],
)
def test_the_memory_share_leaves_memory_for_the_pass(gpu, gpus, tokens, share):
    flags, notes = launched(question("deepseek-v3", 1, gpu, gpus, tokens))
    assert flags["mem-fraction-static"] == share
    assert "limit" not in notes


@pytest.mark.parametrize(
    ("plan", "note", "weights"),
    [
        (("deepseek-v3", 1, "H200", 8, 262144), "prefill pass to 65,536 tokens", 86 / 150),
        (("kimi-k2", 1, "H200", 8, 2048), "a decoding pass to", 131 / 150),
    ],
)
def test_batches_shrink_to_fit_the_weights(plan, note, weights):
    flags, notes = launched(question(*plan))
    assert note in notes
    assert float(flags["mem-fraction-static"]) > weights


def test_a_large_prefill_does_not_shrink_decoding():
    flags, _ = launched(question("deepseek-v3", 1, "H200", 8, 262144))
    assert flags["max-running-requests"] == "1024"


def test_gathered_decoding_batches_are_limited_without_deepep():
    flags, _ = launched(question("qwen3-30b", 2, "A100-80G", 16))
    assert flags["cuda-graph-max-bs-decode"] == "128"
    assert "max-running-requests" not in flags


def test_one_gpu_needs_no_all_to_all():
    flags, _ = launched(question("qwen3-30b", 2, "H200", 1, split="nearest"))
    assert "moe-a2a-backend" not in flags


def test_a_port_of_deepep_keeps_its_own_runner():
    flags, _ = launched(question("qwen3-30b", 1, "MI300X", 8, topology={"runs_deepep": True}))
    assert flags["moe-a2a-backend"] == "deepep"
    assert "moe-runner-backend" not in flags


def test_large_weights_raise_the_memory_share():
    """They need a share of 0.8183, and the batches leave 0.91. The cache gets half of the rest."""
    flags, _ = launched(question("deepseek-v3", 2, "H200", 16))
    assert flags["mem-fraction-static"] == "0.8642"


def test_smaller_batches_make_room_for_one_long_request():
    """Of 147.0 GB that are free, the weights take 131.16, and 40,960 tokens take 4.10."""
    flags, _ = launched(question("glm-5", 2, "H200", 16))
    assert flags["mem-fraction-static"] == "0.9202"
    assert flags["max-running-requests"] == str(16 * 32)


def test_an_unknown_gpu_is_assumed_to_hold_the_weights():
    flags, notes = launched(question("deepseek-v3", 1, None, 8, 65536))
    gigabytes = float(re.search(r"at least (\S+) GB", notes)[1])
    assert 86 < gigabytes * float(flags["mem-fraction-static"]) < 100
    assert flags["chunked-prefill-size"] == "65536"


@pytest.mark.parametrize(
    ("plan", "cause"),
    [
        (("qwen3-30b", 2, "V100-32G", 8), "Turing or newer"),
        (("qwen3-30b", 1, "A100-80G", 2), "Ada or newer"),
        (("deepseek-v4-flash", 0.5, "L40S", 8), "Hopper or newer"),
        (("qwen3.5-35b", 1, "L40S", 8), "cannot divide the shared expert"),
        (("qwen3-30b", 2, "RTX-5090", 2), "too little memory"),
        # With their scales, the experts take 71 GB and not 63.
        (("kimi-k2.5", 0.5, "H100", 8), "too little memory"),
    ],
)
def test_the_map_is_written_even_if_no_flags_start(plan, cause, tmp_path, caplog):
    result = pl.solve(question(*plan), "contiguous")
    path, script = pl.export(result, "sglang", tmp_path / "map.json")
    assert cause in script.read_text()
    assert "physical_to_logical_map" in path.read_text()
    assert cause in caplog.text
    assert "--tp-size" not in caplog.text


def test_deepep_allows_incomplete_nodes_within_one_nvlink_domain():
    topology = {"failed_gpus": [*range(0, 32, 4)], "one_domain": True}
    instance = question("qwen3-30b", 2, "H100", 32, topology=topology, limits={"extra_slots": 3})
    assert deepep_obstacle(instance.view, 24) is None


def exported(instance, folder, caplog):
    """Return what the export prints for a result that was saved and read again."""
    pl.solve(instance, "contiguous").save(folder / "plan.json")
    pl.export(folder / "plan.json", "sglang", folder / "map.json")
    return caplog.text


def small(**fields):
    head = {"problem": "expert_placement", "model": "qwen3-30b"}
    return head | {"workload": {"loads": [[1] * 128] * 48}} | fields


def pools(*gpus):
    nics = [{"fabric": "net", "profile": "NDR", "count": 8}]
    return {"pools": [{"name": gpu, "gpu": gpu, "nodes": 1, "nics": nics} for gpu in gpus]}


@pytest.mark.parametrize(
    ("hardware", "is_assumed"),
    [
        ({"topology": {"gpus": 8}}, True),
        ({"topology": {"gpus": 8, "gpu_generation": "hopper"}}, False),
        ({"topology": {"gpus": 8, "gpu_generation": "blackwell"}}, False),
        ({"cluster": "dgx_h100:1"}, False),
    ],
)
def test_flags_for_unnamed_gpus_say_that_they_assume_hopper(hardware, is_assumed, tmp_path, caplog):
    assert ("are for Hopper" in exported(small(**hardware), tmp_path, caplog)) == is_assumed


@pytest.mark.parametrize("generation", ["ampere", "ada", "amd"])
@pytest.mark.parametrize("port", [{}, {"runs_deepep": True}])
def test_other_gpus_get_deepep_only_as_a_declared_port(generation, port, tmp_path, caplog):
    data = small(topology={"gpus": 8, "gpu_generation": generation} | port, split="nearest")
    text = exported(data, tmp_path, caplog)
    assert ("--moe-a2a-backend deepep" in text) == bool(port)
    assert ("--max-running-requests 1024" in text) == bool(port)  # What its buffers hold.


@pytest.mark.parametrize("port", [{}, {"runs_deepep": True}])
def test_the_data_of_an_instance_keeps_a_port_but_not_in_its_digest(port, tmp_path, caplog):
    topology = {"gpus": 8, "gpu_generation": "ampere"}
    instance = pl.load(small(topology=topology | port, split="nearest"))
    text = exported(instance.data(), tmp_path, caplog)
    assert ("--moe-a2a-backend deepep" in text) == bool(port)

    # Stored results and studies are found by these digests.
    plain = pl.load(small(topology=topology, split="nearest"))
    assert instance.sha256() == plain.sha256()
    base = SimpleNamespace(read=None)
    assert _content_digest(instance, base) == _content_digest(plain, base)


@pytest.mark.parametrize(
    ("cluster", "is_unequal"),
    [
        (pools("H100", "H200"), True),
        (pools("H100", "H800"), False),
    ],
)
def test_unequal_memory_turns_off_the_check_of_its_balance(cluster, is_unequal, tmp_path, caplog):
    text = exported(small(cluster=cluster), tmp_path, caplog)
    assert ("`SGLANG_ENABLE_TP_MEMORY_INBALANCE_CHECK=0`" in text) == is_unequal


@pytest.mark.parametrize(
    ("width", "runner", "is_for_all_nodes"),
    [(2, "triton", True), (0.5, "flashinfer_trtllm_routed", False)],
)
def test_blackwell_keeps_its_runner_beside_hopper(
    width, runner, is_for_all_nodes, tmp_path, caplog
):
    model = {"name": "qwen3-30b", "bytes_per_weight": width}
    text = exported(small(cluster=pools("H200", "B200"), model=model), tmp_path, caplog)
    flag = f"--moe-runner-backend {runner}"
    assert (flag in re.search("This plan is for .*", text)[0]) == is_for_all_nodes
    assert (f"Blackwell GPUs, add `{flag}`" in text) != is_for_all_nodes


@pytest.mark.parametrize(("replicas", "runner"), [(2, "triton"), (4, None)])
def test_fp8_on_blackwell_keeps_its_default_for_a_multiple_of_four_slots(replicas, runner):
    instance = question("qwen3-next-80b", 1, "B200", 2, limits={"redundant_experts": replicas})
    assert launched(instance)[0].get("moe-runner-backend") == runner


@pytest.mark.parametrize(
    ("model", "gpus", "failed", "groups"),
    [
        ("qwen3-30b", 32, [3], "28 GPUs (4 nodes of 7) or 24 GPUs (3 nodes of 8)"),
        # Four nodes divide 28 GPUs, but the first has no seven.
        ("qwen3-30b", 32, [0, 1, 2, 3], "24 GPUs (3 nodes of 8) or 21 GPUs (3 nodes of 7)"),
        ("deepseek-v3", 16, [3], None),  # In 16 bits, the weights exceed 14 GPUs.
    ],
)
def test_unequal_nodes_get_no_flags_but_the_groups_that_start(model, gpus, failed, groups):
    fields = {"topology": {"failed_gpus": failed}, "limits": {"extra_slots": 2}}
    instance = question(model, 2, "H100", gpus, **fields)
    launch = launch_of(instance.view, family_of(instance.model.name), uses_lp=False)
    assert not launch.flags
    if groups:
        assert f"It can start on {groups};" in launch.obstacle
    else:
        assert "can start" not in launch.obstacle


@pytest.mark.parametrize(
    ("gpu", "tokens", "fields", "can_decode"),
    [
        ("H100", 256 * 40, {}, True),
        (None, 4096, {}, True),
        ("H100", 256 * 40 + 1, {}, False),
        ("H100", 4096, {"runtime_model": "hierarchical"}, False),
        ("H100", 4096, {"nic": "EFA-400"}, False),
        ("H100", 4096, {"topology": {"runs_deepep": False}}, False),
        ("A100-80G", 4096, {}, False),
    ],
)
def test_decoding_alone_takes_a_group_that_a_prefill_does_not(gpu, tokens, fields, can_decode):
    view = question("deepseek-v3", 1, gpu, 40, tokens, **fields).view
    assert deepep_obstacle(view, 40)
    assert can_decode_with_deepep(view) == can_decode
