"""The answer names what is slow, advises the fastest row, and describes what an engine runs."""

import pytest

import planner as pl
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.expert_placement.costs.memory import other_weights
from planner.models.expert_placement.reporting.engine_advice import sglang_refusal
from planner.models.expert_placement.reporting.question import question
from planner.results.comparison import comparison_table
from planner.results.performance import headline_parts

RATES = {
    "gpu_compute": "600 TFLOP/s",
    "gpu_memory_bandwidth": "3 TB/s",
    "gpu_bandwidth": "400 GB/s",
    "node_bandwidth": "10 GB/s",
}
MODEL = {"hidden": 4096, "intermediate": 2048, "experts_per_token": 1, "dense_layers": []}
SKEWED = [4000, 3000, 2000, 1000]


@pytest.fixture
def timed(make):
    """Return a function that evaluates a placement of one layer on two GPUs."""

    def evaluate(row, loads=SKEWED, tokens=10000, topology=None, **fields):
        topology = {"gpus": 2, "nodes": 2} | RATES | (topology or {})
        workload = {"loads": [loads], "tokens_per_pass": tokens}
        instance = make(topology, workload, model=MODEL, **fields)
        return pl.evaluate(instance, {"kind": "placement", "experts": [row]})

    return evaluate


def test_a_slow_network_is_the_first_bottleneck(timed):
    result = timed([0, 3, 1, 2])
    doubled = timed([0, 3, 1, 2], topology={"node_bandwidth": "20 GB/s"})
    reason = pl.explain(result).reasons[0]
    assert (reason.code, reason.constraint) == ("slow-dispatch", "topology.node_bandwidth")
    assert f"{readable(doubled.metrics['layer_time'], DURATION)} in all" in reason.message

    # Half of a GPU's 5,000 tokens of 8,192 bytes cross the network twice, after 49 us.
    split = dict(headline_parts(result).details)["per layer"]
    assert split.endswith("4.14 ms for dispatch and combine")


def test_a_fast_network_is_no_bottleneck(timed):
    result = timed([0, 3, 1, 2], topology={"node_bandwidth": "1 TB/s"})
    assert [reason.code for reason in pl.explain(result).reasons] == ["least-balanced-layer"]


def test_decoding_is_limited_by_weight_reads_and_not_by_balance(timed):
    fast = {"node_bandwidth": "1 TB/s", "gpu_memory_bandwidth": "1 TB/s"}
    result = timed([0, 3, 1, 2], tokens=64, topology=fast)
    doubled = timed([0, 3, 1, 2], tokens=64, topology=fast | {"gpu_memory_bandwidth": "2 TB/s"})
    [reason] = pl.explain(result).reasons
    assert reason.constraint == "topology.gpu_memory_bandwidth"
    assert f"{readable(doubled.metrics['layer_time'], DURATION)} in all" in reason.message


@pytest.mark.parametrize(
    ("runtime", "runs_deepep", "named"),
    [
        ("hierarchical", False, "workload"),
        ("dispatch_combine", True, "workload"),
        ("dispatch_combine", False, "limits.groups_on_nodes"),
    ],
)
def test_groups_that_save_network_time_are_no_bottleneck(make, runtime, runs_deepep, named):
    workload = {"loads": [SKEWED], "tokens_per_pass": 10000}
    fields = {"model": MODEL | {"groups": 2}, "limits": {"groups_on_nodes": True}}
    topology = {"gpus": 2, "nodes": 2, "runs_deepep": runs_deepep} | RATES
    instance = make(topology, workload, runtime_model=runtime, **fields)
    result = pl.evaluate(instance, {"kind": "placement", "experts": [[0, 1, 2, 3]]})
    assert pl.explain(result).reasons[-1].constraint == named
    assert "tokens travel in 16 bits" in dict(question(instance))["assumed"]


@pytest.mark.parametrize("moves", [1, 2])
def test_advice_to_add_slots_names_a_limit_on_moves_that_it_would_violate(make, moves):
    fields = {"migration": {"placement": [[0, 1, 2, 3]]}, "limits": {"moves": moves}}
    fields["limits"]["slots_per_gpu"] = 2
    instance = make({"gpus": 2, "failed_gpus": [1]}, {"loads": [SKEWED]}, **fields)
    headline = pl.solve(instance, "quick").headline
    assert ("`limits.moves`, as it takes at least 2 moves" in headline) == (moves == 1)


def test_fewer_slots_are_advised_for_a_small_saving_in_time(timed):
    limits = {"extra_slots": 1}
    result = timed([0, 1, 2, 3, 0, 1], [2500] * 4, tokens=256, limits=limits)
    assert headline_parts(result).alternative.figure > result.metrics["layer_time"] / 1.1
    assert result.headline.startswith("Use fewer slots")
    assert not headline_parts(result).can_run


@pytest.mark.parametrize(
    ("migration", "start"),
    [
        ({"placement": [[0, 1, 2, 3]]}, "Use EPLB instead"),
        ({"placement": [[0, 1, 2, 3]], "price": 900}, "Place 4 experts"),
        ({"placement": [[0, 3, 1, 2]], "price": 900}, "Use the current placement instead"),
    ],
)
def test_a_faster_row_leads_the_answer(timed, migration, start):
    """The plan's peak is 6,000 tokens, and EPLB's 5,000."""
    result = timed([0, 2, 1, 3], migration=migration, schema_version=2)
    assert result.headline.startswith(start)
    assert result.headline.endswith((" faster.", "slower than EPLB."))


def test_the_time_with_the_exported_flags_is_stated(timed, tmp_path, caplog):
    """The nearest replicas give GPU 0 half of expert 0, and not two thirds."""
    row, loads = [0, 0, 1, 0, 2, 3], [6000, 1000, 1500, 1500]
    limits = {"extra_slots": 1, "distinct_gpus": False}
    even = timed(row, loads, limits=limits)
    nearest = timed(row, loads, limits=limits, split="nearest")
    time = readable(nearest.metrics["layer_time"], DURATION)
    assert f"nearest replica, and takes {time};" in comparison_table(even).note

    pl.export(even, "sglang", tmp_path / "map.json")
    assert "--moe-a2a-backend deepep" in caplog.text
    assert "backend none" not in caplog.text


@pytest.mark.parametrize(("tokens", "is_raised"), [(256, False), (258, True), (10000, False)])
def test_the_decoding_buffer_holds_the_pass(timed, tmp_path, caplog, tokens, is_raised):
    pl.export(timed([0, 3, 1, 2], tokens=tokens), "sglang", tmp_path / "map.json")
    assert ("TOKENS_PER_RANK=256" in caplog.text) == is_raised


def test_a_timed_plan_has_a_whole_shared_expert_on_each_gpu(make):
    def weights(tokens):
        workload = {"loads": [[1] * 256] * 58, "tokens_per_pass": tokens}
        instance = make({"gpus": 8} | RATES, workload, model="deepseek-v3")
        return other_weights(instance.view, 8)

    assert weights(256) - weights(None) == pytest.approx(7 / 8 * 58 * 3 * 7168 * 2048 * 2)


def test_replicas_are_counted_on_the_working_gpus(make):
    loads = {"loads": [[80, 10, 10, 10, 10, 0]]}
    instance = make({"gpus": 4, "failed_gpus": [1]}, loads, limits={"redundant_experts": 2})
    result = pl.solve(instance, "quick")
    assert dict(question(instance))["failed"].endswith("leaves 0 replicas per layer")
    assert "experts: 6` (3 replicas on the working GPUs)" in headline_parts(result).alternative.note


@pytest.mark.parametrize(
    ("speeds", "fields", "ignored"),
    [([1, 0.7], {}, "topology.speeds"), ([1, 1], {"pin": {"expert_0": "gpu_0"}}, "pin")],
)
def test_the_plug_in_is_not_advised_for_what_it_ignores(make, speeds, fields, ignored):
    topology = {"gpus": 2, "speeds": speeds}
    instance = make(topology, {"loads": [[1] * 8] * 32}, model="mixtral-8x7b", **fields)
    assert sglang_refusal(instance.view).endswith(f"which ignore `{ignored}`")
    result = pl.evaluate(instance, {"kind": "placement", "experts": [list(range(8))] * 32})
    assert "Neither SGLang nor vLLM" in comparison_table(result).note


@pytest.mark.parametrize(
    ("gpu", "runs_deepep"),
    [("H100", True), ("A100-80G", False), ("RTX-4090", False), ("RTX-5090", False)],
)
def test_deepep_is_selected_only_on_gpus_that_run_it(tmp_path, caplog, gpu, runs_deepep):
    data = {
        "problem": "expert_placement",
        "model": MODEL,
        "cluster": {"pools": [{"name": "p", "nodes": 1, "gpus_per_node": 2, "gpu": gpu}]},
        "workload": {"loads": [SKEWED], "tokens_per_pass": 10000},
    }
    result = pl.solve(data, "contiguous")
    assert ("cannot run DeepEP" in comparison_table(result).note) != runs_deepep

    pl.export(result, "sglang", tmp_path / "map.json")
    assert ("--moe-a2a-backend deepep" in caplog.text) == runs_deepep
    assert ("assumes an all-to-all, but DeepEP needs Hopper" in caplog.text) != runs_deepep


def test_the_nearest_replica_is_not_used_without_deepep(timed, tmp_path, caplog):
    row, loads = [0, 0, 1, 0, 2, 3], [6000, 1000, 1500, 1500]
    fields = {"limits": {"extra_slots": 1, "distinct_gpus": False}}
    fields |= {"topology": {"runs_deepep": False}}
    assert "nearest" not in comparison_table(timed(row, loads, **fields)).note

    nearest = timed(row, [6000, 2000, 1000, 1000], split="nearest", **fields)
    pl.export(nearest, "sglang", tmp_path / "map.json")
    assert "backend deepep" not in caplog.text
    # GPU 0 gets 4,000 + 2,000 tokens instead of 3,000 + 2,000.
    assert "by 20.0 %. To plan for that, solve with `--set split=even`" in caplog.text


def test_a_bottleneck_of_a_cluster_names_a_field_of_the_cluster():
    data = {"problem": "expert_placement", "model": MODEL, "cluster": "dgx_h100:1"}
    data["workload"] = {"loads": [[1] * 64], "tokens_per_pass": 64}
    explanation = pl.explain(pl.solve(data, "contiguous"))
    assert "topology." not in str(explanation)

    [reason] = explanation.reasons
    doubled = pl.solve(data, "contiguous", overrides={reason.constraint: "6.7 TB/s"})
    assert f"{readable(doubled.metrics['layer_time'], DURATION)} in all" in reason.message


@pytest.mark.parametrize("one_domain", [False, True])
def test_spread_groups_get_no_warning_within_an_nvlink_domain(make, one_domain):
    topology = {"gpus": 2, "nodes": 2, "one_domain": one_domain}
    instance = make(topology, {"loads": [SKEWED]}, model={"groups": 2, "experts_per_token": 2})
    result = pl.evaluate(instance, {"kind": "placement", "experts": [[0, 3, 1, 2]]})
    assert ("expert-groups-ignored" in [each.code for each in result.warnings]) != one_domain


@pytest.mark.parametrize(
    ("tokens", "runtime", "is_warned"),
    [
        (512, "dispatch_combine", False),
        (513, "dispatch_combine", True),
        (512, "hierarchical", True),
    ],
)
def test_spread_groups_get_no_warning_in_decoding(make, tokens, runtime, is_warned):
    workload = {"loads": [SKEWED], "tokens_per_pass": tokens}
    model = {"groups": 2, "experts_per_token": 2}
    instance = make({"gpus": 2, "nodes": 2}, workload, model=model, runtime_model=runtime)
    result = pl.evaluate(instance, {"kind": "placement", "experts": [[0, 3, 1, 2]]})
    assert ("expert-groups-ignored" in [each.code for each in result.warnings]) == is_warned


def test_the_answer_names_the_mode_in_which_an_odd_group_decodes():
    pool = {"name": "p", "nodes": 1, "gpus_per_node": 3, "gpu": "H100"}
    workload = {"loads": [SKEWED], "tokens_per_pass": 64}
    data = {"model": MODEL, "cluster": {"pools": [pool]}, "workload": workload}
    result = pl.solve({"problem": "expert_placement", **data}, "quick")
    assert "(`workload.phase: decode`)" in comparison_table(result).note
