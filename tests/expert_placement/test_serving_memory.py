"""A server starts and holds its requests: the verdict, the metrics and the flags agree."""

import itertools
import math
import random
import re
import statistics
from collections import Counter
from dataclasses import replace

import pytest

import planner as pl
from benchmarks.subjects.inference import serving_memory
from planner.formats.expert_placement.sglang_launch import launch_of
from planner.models.descriptions.transformer import Transformer
from planner.models.expert_placement.costs import kv_cache
from planner.models.expert_placement.costs.layer_time import exchange_time
from planner.models.expert_placement.costs.memory_fix import memory_fix
from planner.models.expert_placement.costs.sglang_settings import has_headroom, server_of
from planner.models.expert_placement.evaluation.memory_verdict import shortfall_of
from planner.models.expert_placement.input.engine_support import FAMILIES, family_of
from planner.models.expert_placement.input.model_sizes import named_sizes
from planner.models.expert_placement.reporting.engine_advice import sglang_refusal
from planner.results.comparison import comparison_table
from planner.solvers.expert_placement.reporting.slots import _can_be_deployed

GB = 1e9
FOLLOWED = [name for family in FAMILIES.values() if family.sglang for name in family.models]
CLUSTERS = ("dgx_h100", "aws_p5en", "dgx_b200")


def question(nodes, cluster="dgx_h100", name="deepseek-v3", *, model=None, slots=0, **workload):
    """Return the data of a model in its published format, with requests of 4,096 tokens."""
    sizes = named_sizes(name)
    loads = [[1] * sizes["experts"]] * sizes["layers"]
    return {
        "problem": "expert_placement",
        "schema_version": 2,
        "cluster": {"base": cluster, "nodes": nodes},
        "model": {"name": name, "weight_format": family_of(name).precision} | (model or {}),
        "workload": {"loads": loads, "context": 4096} | workload,
        "limits": {"extra_slots": slots},
    }


def view_of(*arguments, **fields):
    return pl.load(question(*arguments, **fields)).view


def solved(*arguments, **fields):
    return pl.solve(question(*arguments, **fields), "contiguous")


def launched(view):
    """Return the value of each flag, and the notes."""
    launch = launch_of(view, family_of(view.model.name), uses_lp=False)
    return dict(re.findall(r"--(\S+) (\w\S*)", " ".join(launch.flags))), " ".join(launch.notes)


def codes(result):
    return [warning.code for warning in result.warnings]


@pytest.mark.parametrize(
    ("name", "value_bytes", "tensor_parallel", "expected"),
    [
        ("deepseek-v3", 2, 1, 61 * (512 + 64) * 2),
        ("deepseek-v3", 1, 8, 61 * (512 + 64)),  # Each rank has the whole latent.
        ("qwen3-235b", 2, 2, 94 * 2 * 2 * 128 * 2),
        ("qwen3-235b", 2, 8, 94 * 2 * 1 * 128 * 2),  # Two GPUs hold each of the four heads.
        ("deepseek-v3.2", 2, 8, 61 * (1024 + 128 + 132)),
        ("glm-5", 1, 8, 78 * (528 + 128 + 132)),
        ("gpt-oss-20b", 2, 1, (12 + 0.8 * 12) * 2 * 8 * 64 * 2),
        ("qwen3-next-80b", 2, 1, None),
    ],
)
def test_bytes_of_a_cached_token(name, value_bytes, tensor_parallel, expected):
    found = kv_cache.token_bytes(Transformer.named(name), value_bytes, tensor_parallel)
    assert found == pytest.approx(expected)


def test_a_short_request_fills_the_smaller_pool_of_the_windows():
    model = Transformer.named("llama-4-scout")
    assert kv_cache.request_tokens(model, 4096) == 5120
    assert kv_cache.request_tokens(model, 32768) == 32768


def test_the_account_matches_the_start_up_logs():
    found = serving_memory.errors()
    weights = [abs(each.weights) for each in found if each.weights is not None]
    tokens = [each.tokens for each in found if each.tokens is not None]
    assert statistics.median(weights) <= 0.02
    assert len(tokens) == 6
    assert all(-0.12 <= error <= 0.05 for error in tokens)


@pytest.mark.parametrize(
    ("nodes", "value_bytes", "held", "share", "fits"),
    [
        (2, 2, 560, 0.88, False),
        (5, 2, 4240, 0.85, False),  # More than the 4,096, but without the margin.
        (6, 2, 4848, 0.8, True),
        (3, 1, 3408, 0.85, False),
        (4, 1, 5344, 0.8, True),
    ],
)
def test_deepseek_needs_six_nodes_or_four_with_an_fp8_cache(nodes, value_bytes, held, share, fits):
    model = {"bytes_per_cached_value": value_bytes}
    view = view_of(nodes, model=model, requests=4096, tokens_per_pass=4096)
    server = server_of(view)
    assert (server.cache_requests, server.share, server.fits) == (held, share, fits)
    assert launched(view)[0].get("kv-cache-dtype") == {1: "fp8_e4m3", 2: None}[value_bytes]


def test_too_few_requests_lead_the_answer_and_keep_the_status(tmp_path, caplog):
    result = solved(2, requests=4096, tokens_per_pass=4096)
    assert result.headline == (
        "The KV cache is too small: it holds 512 requests of 4,096 tokens, but needs room for "
        "4,312 to run 4,096 with a margin of 5 %."
    )
    assert "Its batches run at most 512 requests." in " ".join(str(result).split())
    assert (result.status, codes(result)) == ("feasible", ["load-exceeds-memory"])
    table = comparison_table(result)
    assert table.rows[0][-1].startswith("lacks memory")
    assert "To hold the requests, use 48 GPUs in 6 nodes" in table.note

    assert result.metrics["weights_per_gpu"] == pytest.approx(62.0 * GB, rel=1e-3)
    assert int(result.metrics["cache_tokens_per_replica"]) == 36349
    pl.export(result, "sglang", tmp_path / "map.json")
    assert "The KV cache is too small" in caplog.text


def test_a_server_that_does_not_start_gets_no_advice_on_slots_and_no_flags(tmp_path, caplog):
    data = question(4, model={"weight_format": "BF16"}, slots=1, tokens_per_pass=1024)
    result = pl.solve(data, "contiguous")
    assert result.headline.startswith(
        "The server does not start: with data-parallel attention, the weights take 82.3 GB"
    )
    assert "fewer slots" not in str(result)
    assert "server-does-not-start" in codes(result)
    assert result.metrics["cache_requests"] == 0

    pl.export(result, "sglang", tmp_path / "map.json")
    assert "--tp-size" not in caplog.text


def test_the_verdict_does_not_rule_out_a_documented_deployment():
    # SGLang serves DeepSeek-V3 in BF16 on 32 A100 with `--tp 32`. A GPU then has 40.9 GB of routed
    # experts, 7.1 GB of shared experts, routers and latent projections, and a 32nd of 29 GB.
    result = solved(4, "dgx_a100", model={"weight_format": "BF16"})
    assert "does not start: with data-parallel attention," in result.headline
    assert (
        "With attention sharded over 32 GPUs, for which no flags are exported, the weights would "
        "take 48.9 GB."
    ) in " ".join(str(result).split())
    assert "sharded" not in str(solved(1))


@pytest.mark.parametrize(
    ("requests", "weights", "held", "share", "ranks"),
    [
        (None, 87.6, 104, "0.8", None),
        (98, 87.6, 104, "0.8", None),
        (120, 87.6, 127, "0.8447", None),
        (256, 102.9, 408, "0.8", "8"),
    ],
)
def test_the_share_and_then_the_layout_change_as_needed(requests, weights, held, share, ranks):
    view = view_of(1, "aws_p5en", requests=requests, tokens_per_pass=256)
    server, (flags, _) = server_of(view), launched(view)
    assert server.weights == pytest.approx(weights * GB, rel=1e-3)
    assert server.cache_requests == held
    assert (flags["mem-fraction-static"], flags.get("attn-dp-size")) == (share, ranks)


def on_one_node(gpu, gpus, weight_format, **workload):
    data = question(1, name="qwen3-30b", model={"weight_format": weight_format}, **workload)
    pool = {"name": "node", "gpu": gpu, "nodes": 1, "gpus_per_node": gpus}
    return pl.load(data | {"cluster": {"pools": [pool]}}).view


@pytest.mark.parametrize("hardware", [("H100", 1, "BF16"), ("RTX-4090", 2, "FP8")])
def test_the_cache_gets_memory_that_smaller_batches_free(hardware):
    view = on_one_node(*hardware)
    assert int(launched(view)[0]["chunked-prefill-size"]) < 8192
    assert server_of(view).cache_tokens > 32768  # One request of the model's native length.


def test_batches_shrink_before_a_load_is_said_not_to_fit():
    # vLLM logs a cache of 168,288 tokens for this model on one H100; the load takes 65,536.
    view = on_one_node("H100", 1, "BF16", requests=16)
    assert shortfall_of(server_of(view)) is None
    assert_flags_hold_the_requests(view, launched(view)[0])


def test_the_layout_changes_before_the_batches_shrink():
    # Tensor-parallel attention would hold these requests with a smaller prefill chunk.
    server = server_of(view_of(1, "aws_p5en", requests=146, tokens_per_pass=256))
    assert (server.tensor_parallel, server.batches.prefill_tokens, server.fits) == (1, 8192, True)


def test_a_load_that_is_too_large_does_not_starve_the_cache():
    server = server_of(on_one_node("H100", 1, "BF16", requests=64))
    assert (server.fits, server.cache_requests) == (False, 29)


def test_a_tight_server_raises_its_share_before_it_halves_its_batches():
    server = server_of(view_of(2, name="glm-5", model={"weight_format": "FP8"}))
    assert server.batches.prefill_tokens == 8192
    assert server.tokens_per_cache == pytest.approx(40960, rel=0.005)


def test_a_replica_costs_one_cache_under_tensor_parallelism():
    few, many = (solved(1, "aws_p5en", slots=slots).metrics for slots in (0, 1))
    lost = few["cache_tokens"] - many["cache_tokens"]
    assert lost == pytest.approx(8 * few["cache_tokens_per_replica"], abs=1)


def test_a_server_that_only_decodes():
    view = view_of(5, phase="decode", tokens_per_pass=5120, context=2048)
    assert server_of(view).tokens_per_cache // 2048 * 40 == 7360
    flags, notes = launched(view)
    expected = {
        "disaggregation-mode": "decode",
        "moe-a2a-backend": "deepep",
        "deepep-mode": "low_latency",
        "max-running-requests": "5120",
        "cuda-graph-max-bs-decode": "128",
        "mem-fraction-static": "0.8",
    }
    assert expected.items() <= flags.items()
    assert "chunked-prefill-size" not in flags
    assert "yours to set up" in notes


def test_decoding_admits_what_the_cache_holds_with_its_reserved_tokens():
    view = view_of(5, phase="decode", requests=1000)
    assert view.fields.workload.tokens_per_pass == 1000
    assert view.fields.topology.gpu_memory_bandwidth  # So the pass is timed.
    per_gpu = server_of(view).tokens_per_cache // (4096 + 512)
    assert launched(view)[0]["max-running-requests"] == str(40 * per_gpu)


def test_the_verdict_the_metric_and_the_flags_of_decoding_state_one_capacity():
    result = solved(2, phase="decode", requests=4096)
    admitted = 16 * (result.metrics["cache_tokens"] // 16 // (4096 + 512))
    assert result.metrics["cache_requests"] == admitted

    held = f"{admitted} requests of 4,096 tokens with 512 reserved for each"
    assert held in result.headline
    assert " ".join(str(result).split()).count(held) == 2  # Also in the row of the KV cache.
    flags, _ = launched(view_of(2, phase="decode", requests=4096))
    assert flags["max-running-requests"] == str(admitted)


@pytest.mark.parametrize(("requests", "buffer"), [(2048, None), (2049, 256), (5000, 384)])
def test_deepeps_buffers_grow_with_the_requests(requests, buffer):
    view = view_of(2, name="qwen3-30b", phase="decode", requests=requests, context=128)
    assert int(launched(view)[0]["max-running-requests"]) == 16 * (buffer or 128)

    variables = launch_of(view, family_of("qwen3-30b"), uses_lp=False).variables
    assert variables.get("SGLANG_DEEPEP_NUM_MAX_DISPATCH_TOKENS_PER_RANK") == (
        buffer and str(buffer)
    )


def test_deepep_decodes_at_most_1024_requests_per_gpu():
    result = solved(2, "dgx_b200", "qwen3-30b", phase="decode", requests=20000, context=64)
    assert "has room for 16,384 of its 20,000 requests" in result.headline


def test_the_verdict_states_no_more_requests_than_the_flags_run():
    view = view_of(2, requests=3000, tokens_per_pass=1024)
    server = server_of(view)
    assert (server.cache_requests, launched(view)[0]["max-running-requests"]) == (560, "512")
    assert "it holds 512 requests" in shortfall_of(server).reason


@pytest.mark.parametrize(("phase", "held"), [("both", 3264), ("decode", 2904)])
def test_deepep_refuses_twelve_gpus(phase, held):
    result = solved(3, "gb200_nvl72", phase=phase, requests=1536, tokens_per_pass=1536)
    assert "refuses 12 GPUs in every mode; it takes 8 or 16." in comparison_table(result).note
    assert result.metrics["cache_requests"] == held
    flags, _ = launched(view_of(3, "gb200_nvl72", phase=phase, requests=1536, tokens_per_pass=1536))
    assert not flags.keys() & {"moe-a2a-backend", "deepep-mode"}


def test_a_prefill_in_one_node_sends_one_copy_to_each_gpu():
    fields = {"name": "qwen3-235b", "model": {"weight_format": "FP8"}, "slots": 1}
    view = view_of(1, phase="prefill", tokens_per_pass=16384, **fields)
    copies = 16384 * (1 - (7 / 8) ** 8) * 7 / 8
    assert exchange_time(view, 16384) == pytest.approx(26e-6 + copies * 4 * 4096 / (0.485 * 450e9))

    server, (flags, _) = server_of(view), launched(view)
    assert server.weights == pytest.approx(31.5 * GB, rel=2e-3)
    assert server.cache_tokens == pytest.approx(709_818, rel=1e-4)
    assert (flags["disaggregation-mode"], flags["deepep-mode"]) == ("prefill", "normal")
    assert "cuda-graph-max-bs-decode" not in flags


def test_a_large_decoding_pass_is_not_timed_as_a_prefill():
    shares = {
        phase: view_of(2, phase=phase, tokens_per_pass=8192).fields.prefill_share
        for phase in ("decode", "both", "prefill")
    }
    assert shares == {"decode": 0, "both": 0.5, "prefill": 1}


def test_a_prefill_needs_room_for_its_pass():
    assert shortfall_of(server_of(view_of(2, phase="prefill", tokens_per_pass=65536))) is None
    result = solved(2, phase="prefill", tokens_per_pass=262144)
    assert result.headline.startswith("The pass is too large")


def test_the_cache_of_a_prefill_must_hold_its_pass():
    server = server_of(view_of(1, "dgx_b200", "glm-4.5", phase="prefill", tokens_per_pass=65536))
    starved = replace(server, token_bytes=server.cache_bytes / 65536)
    assert server.fits
    assert not starved.fits


@pytest.mark.parametrize("name", ["qwen3.5-35b", "deepseek-v4-flash"])
def test_an_unknown_capacity_is_null_and_requests_are_not_taken_to_fit(name):
    result = solved(1, "dgx_b200", name, requests=64)
    assert result.metrics["cache_tokens"] is result.metrics["cache_requests"] is None
    assert "requests-unchecked" in codes(result)
    assert "requests-unchecked" not in codes(solved(1, "dgx_b200", name))


def test_the_context_is_the_jobs_prompt_and_output_unless_it_is_given():
    data = question(1) | {"job": {"prompt": 3000, "output": 500}}
    assert pl.load(data).workload.context == 4096
    del data["workload"]["context"]
    assert pl.load(data).workload.context == 3500
    assert pl.load(data | {"schema_version": 1}).workload.context is None

    with pytest.raises(pl.InputError, match=r"workload\.context"):
        pl.load(question(1, requests=8, context=None))


def test_another_slot_is_advised_only_if_it_holds_the_requests():
    def has_memory(slots, requests):
        return _can_be_deployed(view_of(6, slots=slots, requests=requests, tokens_per_pass=4096))

    assert has_memory(0, 5200)
    assert has_memory(1, 4096)
    assert not has_memory(1, 5200)


@pytest.mark.parametrize("seed", range(8))
def test_the_advised_nodes_hold_the_requests(seed):
    draw = random.Random(seed)
    cluster, name = draw.choice(CLUSTERS), draw.choice(["deepseek-v3", "glm-5", "kimi-k2"])
    load = {"requests": draw.randint(4000, 9000), "tokens_per_pass": 4096}
    advice = memory_fix(view_of(2, cluster, name, slots=1, **load))
    nodes, slots = map(int, re.search(r"in (\d+) nodes .* (\d+)`", advice).groups())
    assert server_of(view_of(nodes, cluster, name, slots=slots, **load)).fits
    assert not has_headroom(view_of(nodes - 1, cluster, name, **load))


def assert_flags_hold_the_requests(view, flags):
    """Recompute the capacity from the flags, by SGLang's rule for its pool."""
    workload = view.fields.workload
    server = server_of(view)
    ranks = int(flags.get("attn-dp-size", 1))
    assert int(flags["max-running-requests"]) // ranks * ranks >= workload.requests
    assert ranks * server.tensor_parallel == view.gpus
    if server.token_bytes is None:
        return

    # The driver and the CUDA context take at least 3.4 GB of these GPUs.
    static = float(flags["mem-fraction-static"]) * (view.fields.topology.gpu_memory - 3.4 * GB)
    per_rank = (static - server.weights) / server.token_bytes // workload.context
    assert 0.95 * ranks * per_rank >= workload.requests


def sweep(name, cluster):
    """Check verdict against export on 1 to 9 nodes, and return the number of each outcome."""
    outcomes = Counter()
    for nodes, phase in itertools.product(range(1, 10), ("both", "decode", "prefill")):
        view = view_of(nodes, cluster, name, phase=phase, requests=1024, tokens_per_pass=1024)
        server = server_of(view)
        launch = launch_of(view, family_of(name), uses_lp=False)
        shortfall = shortfall_of(server)

        if shortfall and shortfall.warning.code != "load-exceeds-memory":
            assert not launch.flags
            outcomes["does not start"] += 1
            continue

        assert launch.flags
        assert not sglang_refusal(view)
        if shortfall:
            outcomes["holds too few"] += 1
        else:
            assert_flags_hold_the_requests(view, launched(view)[0])
            outcomes["fits" if server.token_bytes else "unchecked"] += 1
    return outcomes


def test_verdict_and_export_of_deepseek_agree():
    assert sweep("deepseek-v3", "dgx_h100") == {"does not start": 3, "holds too few": 3, "fits": 21}


def test_verdict_and_export_agree_where_sglang_refuses_the_size():
    # Its 128 experts need replicas except on 1, 2, 4 and 8 nodes.
    assert sweep("glm-4.5-air", "dgx_b200") == {"does not start": 15, "fits": 12}


@pytest.mark.parametrize(
    ("nodes", "cluster", "name", "cause"),
    [
        (5, "dgx_b200", "glm-4.5", "cannot divide the shared expert over 40 GPUs"),
        (3, "dgx_b200", "glm-4.5", "168 slots for 160 experts"),
        (2, "dgx_b200", "mixtral-8x7b", "on more GPUs than its 8 experts"),
        (4, "dgx_a100", "deepseek-v3", "need Ada or newer GPUs"),
    ],
)
def test_a_load_does_not_fit_a_server_that_sglang_cannot_run(nodes, cluster, name, cause):
    result = solved(nodes, cluster, name, requests=8)
    assert result.headline.startswith("The server does not start: no flags of SGLang")
    assert comparison_table(result).rows[0][-1].startswith("does not start")
    assert (result.status, codes(result)[0]) == ("feasible", "server-does-not-start")
    assert cause in result.warnings[0].message
    assert result.metrics["cache_requests"] is None


def test_without_a_load_the_map_may_be_for_another_engine():
    result = solved(4, "dgx_a100")
    assert "server-does-not-start" not in codes(result)
    assert result.metrics["cache_tokens"] is None
    assert "No flags are known to start SGLang" in str(result)

    assert shortfall_of(server_of(view_of(4, "dgx_a100", phase="decode")))
    for_ascend = pl.load(question(4, "dgx_a100", requests=8) | {"split": "by_rank"})
    assert shortfall_of(server_of(for_ascend.view)) is None


def test_a_load_does_not_fit_unequal_nodes():
    data = question(4, slots=1, requests=8) | {"topology": {"failed_gpus": [3]}}
    assert "needs equal nodes" in shortfall_of(server_of(pl.load(data).view)).warning.message


def test_the_advice_skips_sizes_that_sglang_refuses():
    assert server_of(view_of(3, "dgx_b200", "glm-4.5", requests=1200)).starts
    assert "use 32 GPUs in 4 nodes" in memory_fix(view_of(2, "dgx_b200", "glm-4.5", requests=1200))


@pytest.mark.slow
@pytest.mark.parametrize(("name", "cluster"), list(itertools.product(FOLLOWED, CLUSTERS)))
def test_verdict_and_export_agree(name, cluster):
    assert sweep(name, cluster).total() == 27


def with_changes(view, section, **changes):
    changed = getattr(view.fields, section).model_copy(update=changes)
    return replace(view, fields=view.fields.model_copy(update={section: changed}))


def assert_never_falls(views):
    """With the same attention and backend, the server never holds less."""
    best = {}
    for server in map(server_of, views):
        # For stated requests, the cache grows only until it holds them.
        held = server.cache_requests
        if server.view.fields.workload.requests:
            held = math.inf if server.fits else server.capacity
        layout = (server.tensor_parallel > 1, server.batches.uses_deepep)
        assert held >= best.get(layout, 0)
        best[layout] = held


@pytest.mark.parametrize("requests", [None, 16, 64])
def test_a_gpu_that_affords_larger_batches_never_holds_fewer(requests):
    view = on_one_node("H100", 1, "BF16", requests=requests)
    sizes = [quarters * GB / 4 for quarters in range(4 * 70, 4 * 100)]
    assert_never_falls(with_changes(view, "topology", gpu_memory=size) for size in sizes)


@pytest.mark.parametrize("seed", range(6))
def test_more_memory_more_nodes_and_shorter_contexts_never_hold_fewer(seed):
    draw = random.Random(seed)
    name = draw.choice(["deepseek-v3", "kimi-k2", "glm-5", "qwen3-coder-480b", "minimax-m2.5"])
    load = {"requests": draw.choice([None, 300, 3000]), "tokens_per_pass": draw.choice([512, 8192])}
    cluster = draw.choice(CLUSTERS)
    views = [view_of(nodes, cluster, name, **load) for nodes in range(1, 10)]
    assert_never_falls(views)

    view = draw.choice(views[:3])
    sizes = range(60, 300, 2)
    assert_never_falls(with_changes(view, "topology", gpu_memory=size * GB) for size in sizes)
    lengths = range(32768, 0, -512)
    assert_never_falls(with_changes(view, "workload", context=length) for length in lengths)
