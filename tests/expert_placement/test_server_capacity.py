"""The answer says whether a load fits, with the most that any settings of the server hold."""

import random

import pytest
from repeats import repeated

import planner as pl
from planner.formats.expert_placement.sglang_launch import launch_of
from planner.models.expert_placement.costs.memory_fix import memory_fix
from planner.models.expert_placement.costs.sglang_obstacles import start_obstacle
from planner.models.expert_placement.costs.sglang_settings import candidates, server_of
from planner.models.expert_placement.evaluation.memory_verdict import shortfall_of
from planner.models.expert_placement.input.engine_support import family_of
from planner.models.expert_placement.input.model_sizes import named_sizes


def question(model, nodes=1, cluster="dgx_h100", **workload):
    sizes = named_sizes(model if isinstance(model, str) else model["name"])
    return {
        "problem": "expert_placement",
        "cluster": {"base": cluster, "nodes": nodes},
        "model": model,
        "workload": {"loads": [[1] * sizes["experts"]] * sizes["layers"]} | workload,
        "limits": {"extra_slots": 0},
    }


def server(*arguments, **workload):
    return server_of(pl.load(question(*arguments, **workload)).view)


def test_a_load_that_fits_leads_the_headline():
    data = question("deepseek-v3", 6, context=8000)
    without_requests = pl.solve(data, "contiguous").headline
    assert "fit" not in without_requests

    data["workload"]["requests"] = 2000
    expected = f"2,000 requests of 8,000 tokens fit, with room for 2,448 in all. {without_requests}"
    assert pl.solve(data, "contiguous").headline == expected


def test_the_stated_room_is_no_more_than_the_batches_run():
    result = pl.solve(question("qwen3-30b", context=64, requests=1), "contiguous")
    assert result.headline.startswith("1 request of 64 tokens fits, with room for 1,024 in all.")


def test_an_unknown_capacity_is_not_said_to_fit():
    result = pl.solve(question("qwen3.5-35b", context=64, requests=8), "contiguous")
    assert "fit" not in result.headline


def test_requests_beyond_the_longest_context_do_not_fit():
    """SGLang 1.0.2 accepts up to `max_position_embeddings` tokens of input and output."""
    data = question("qwen3-30b", context=40_960, requests=8)
    assert pl.solve(data, "contiguous").headline.startswith("8 requests of 40,960 tokens fit")

    data["workload"]["context"] += 1
    result = pl.solve(data, "contiguous")
    assert result.headline.startswith("The requests are too long")
    assert "they have 40,961 tokens, but the model accepts at most 40,960" in result.headline
    assert "context-exceeds-model" in [warning.code for warning in result.warnings]


@pytest.mark.parametrize(
    ("settings", "longest"),
    [
        ({"context_length": 131_072}, 131_072),
        ({"context_length": 32_768}, 32_768),
        ({"context_length": 40_960, "rope_scaling": {"kind": "linear", "factor": 2}}, 81_920),
    ],
)
def test_a_described_model_has_its_own_longest_context(settings, longest):
    for context, is_accepted in ((longest, True), (longest + 1, False)):
        data = question("qwen3-30b", context=context, requests=1)
        data["model"] = {"base": "qwen3-30b", "settings": settings}
        assert (shortfall_of(server_of(pl.load(data).view)) is None) == is_accepted


@pytest.mark.parametrize(
    ("name", "is_accepted"), [("Kimi-K2-Instruct", False), ("Kimi-K2-Instruct-0905", True)]
)
def test_a_later_release_accepts_longer_requests(name, is_accepted):
    data = question("kimi-k2", 4, context=140_000, requests=1) | {"model": f"moonshotai/{name}"}
    assert (shortfall_of(server_of(pl.load(data).view)) is None) == is_accepted


@pytest.mark.parametrize(
    ("context", "is_extended"), [(40_960, False), (40_961, True), (131_073, False)]
)
def test_a_server_does_not_start_without_the_extended_context(context, is_extended, tmp_path):
    """SGLang 1.0.2 refuses a `--context-length` above that of the checkpoint."""
    data = question("qwen3-30b", context=context, requests=1)
    data["model"] = {"name": "qwen3-30b", "longest_context": 131_072}
    _, script = pl.export(pl.solve(data, "contiguous"), "sglang", tmp_path / "map.json")
    assert ("--context-length 131072" in script.read_text()) == is_extended


def test_mxfp4_does_not_start_on_an_mi250x():
    data = question("gpt-oss-120b", context=4096, requests=32) | {"model": "openai/gpt-oss-120b"}
    result = pl.solve(data | {"cluster": {"base": "lumi", "nodes": 1}}, "contiguous")
    assert result.headline.startswith("The server does not start")


def test_a_model_without_settings_has_the_longest_context_of_its_name():
    data = question("qwen3-30b", context=40_961, requests=1)
    data["model"] = {"base": "qwen3-30b", "settings": None}
    assert shortfall_of(server_of(pl.load(data).view)).warning.code == "context-exceeds-model"


def test_an_overloaded_server_halves_its_batches():
    assert server("qwen3-235b", context=4096, requests=66).capacity == 70
    overloaded = server("qwen3-235b", context=4096, requests=128)
    assert "it holds 71 requests" in shortfall_of(overloaded).reason


def test_the_margin_does_not_decide_which_server_holds_the_most():
    # Smaller batches run 4,096 requests, which is more than 95 % of these.
    assert server("deepseek-v3", 2, context=579, requests=100_000).capacity == 4288


@repeated("seed", range(200), quick=8, in_ci=40)
def test_a_missed_load_reports_at_least_the_capacity_of_any_smaller_one(seed):
    draw = random.Random(seed)
    model = draw.choice(["deepseek-v3", "qwen3-235b", "qwen3-30b", "glm-5", "gpt-oss-120b"])
    cluster = draw.choice(["dgx_h100", "aws_p5en", "dgx_b200"])
    nodes = draw.choice([1, 2, 4])
    load = {
        "phase": draw.choice(["both", "decode", "prefill"]),
        "context": draw.choice([256, 4096, 32768]),
    }

    most = 0
    for requests in sorted(round(2 ** draw.uniform(0, 18)) for _ in range(8)):
        found = server(model, nodes, cluster, requests=requests, **load)
        assert found.fits or found.capacity >= most
        assert found.fits == any(each.fits for each in candidates(found.view))
        most = max(most, found.capacity)


def test_a_context_implies_one_request_in_each_cache():
    found = server("deepseek-v3", 2, phase="prefill", context=131072, tokens_per_pass=16384)
    assert (found.fits, found.share) == (True, 0.8741)
    assert 0.95 * found.tokens_per_cache >= 131072


@pytest.mark.parametrize("load", [{}, {"requests": 4}, {"phase": "prefill"}])
def test_a_request_that_no_cache_holds_leads_the_answer(load):
    found = server("deepseek-v3", 2, context=200_000, **load)
    shortfall = shortfall_of(found)
    assert shortfall.warning.field == "workload.context"
    assert f"one holds {found.tokens_per_cache:,} tokens" in shortfall.reason
    assert found.tokens_per_cache == max(each.tokens_per_cache for each in candidates(found.view))
    assert memory_fix(found.view).startswith("To hold")


def test_decoding_sizes_the_pool_of_windows_by_requests():
    # A GPU has one head of 64 values in 18 layers of each kind. A window keeps 128 + 257 tokens.
    found = server("gpt-oss-120b", phase="decode", context=16384, requests=2000)
    request_bytes = 18 * 2 * 64 * 2 * (16384 + 512 + 385)
    assert found.cache_requests == found.cache_bytes // request_bytes > 800
    assert server("gpt-oss-120b", phase="decode", context=16384, requests=700).fits
    assert not server("gpt-oss-120b", context=16384, requests=700).fits


def test_decoded_requests_below_the_window_keep_the_default_ratio():
    # A GPU has one head of 128 values in 12 full layers, and in 36 with a window of 8,192 tokens.
    found = server("llama-4-scout", phase="decode", context=2048, requests=256)
    request_bytes = 2 * 128 * 2 * (36 + 12 / 0.8) * (2048 + 512)
    assert found.cache_requests == found.cache_bytes // request_bytes
    assert found.fits


def test_few_decoded_requests_get_two_further_windows():
    found = server("gpt-oss-120b", phase="decode", context=10**6, requests=64)
    request_tokens = 10**6 + 512
    share = request_tokens / (request_tokens + 3 * 385)
    assert found.tokens_per_cache == int(share * found.cache_bytes / found.token_bytes)


@pytest.mark.parametrize(
    ("model", "starts"),
    [
        ({"name": "deepseek-r1", "weight_format": "W4A8"}, False),
        ({"name": "qwen3-30b", "weight_format": "W8A8"}, False),
        ({"name": "deepseek-v3.2", "weight_format": "NVFP4"}, False),
        ({"name": "glm-5", "weight_format": "NVFP4"}, True),
        ({"name": "qwen3-30b", "weight_format": "INT4"}, True),
        ("deepseek-v4-flash", True),
        ("kimi-k3", False),
    ],
)
def test_rtx_blackwell_has_its_own_kernels(model, starts):
    pool = {"name": "a", "gpu": "RTX-PRO-6000", "nodes": 1, "gpus_per_node": 8}
    view = pl.load(question(model) | {"cluster": {"pools": [pool]}}).view
    assert view.fields.topology.gpu_generation == "rtx_blackwell"
    assert (start_obstacle(view) is None) == starts


def test_a_wide_group_fails_for_its_batches_and_not_its_weights():
    found = server("deepseek-v3", 80, context=4096, requests=4096)
    shortfall = shortfall_of(found)
    assert "smallest batches of 640 GPUs need a reserve of 56.8 GB" in shortfall.reason
    assert memory_fix(found.view).startswith("To start the server")


def test_a_few_long_requests_leave_sglang_a_batch_to_capture():
    """With attention over 8 GPUs, SGLang 1.0.1 captures only batches of 8, 16 and so on."""
    data = question("deepseek-v3", cluster="dgx_h200", phase="decode", requests=6, context=60000)
    flags = launch_of(pl.load(data).view, family_of("deepseek-v3"), uses_lp=False).flags
    assert {"--cuda-graph-max-bs-decode 8", "--max-running-requests 7"} <= set(flags)
