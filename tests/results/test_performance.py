"""The field's figure and the comparison with current practice, as data."""

import copy
import json
import math
import pickle
import re
import signal

import numpy as np
import pytest
import yaml
from click.testing import CliRunner
from narrow_search import NARROW

import planner as pl
from planner.cli.main import main
from planner.results import gain, performance
from planner.results.performance import figures_of, performance_of, with_performance
from planner.results.verification import PERFORMANCE
from planner.solvers.gossip_rates.reporting import headline as gossip_headline

GB = 1e9


def fabric(servers=16, leaves=8, spines=8, operation="all_reduce", size="1 GB"):
    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
    eth = {"kind": "leaf_spine", "leaves": leaves, "spines": spines, "link_rate": "400 Gbit/s"}
    return {
        "problem": "flow_splitting",
        "schema_version": 2,
        "cluster": {
            "pools": [{"name": "gpus", "nodes": servers, "gpu": "H100", "nics": nics}],
            "fabrics": {"eth": eth},
        },
        "workload": {"routes": "per_target", "collective": {"operation": operation, "size": size}},
    }


def gossip(family, size, network=None, **fields):
    topology = {"kind": "family", "family": family, "size": size, **(network or {})}
    return {"problem": "gossip_rates", "topology": topology, **fields}


def experts(gpus, model=None, topology=None, **workload):
    return {
        "problem": "expert_placement",
        "objective": "load",
        "model": {"layers": 1, "experts": 4, **(model or {})},
        "topology": {"gpus": gpus, **(topology or {})},
        "workload": {"loads": [[6, 3, 2, 1]], **workload},
    }


def run(*words):
    return CliRunner().invoke(main, list(words), catch_exceptions=False)


def no_baseline(*arguments):
    raise AssertionError("a baseline was run")


@pytest.fixture
def path_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "path.yaml").write_text(json.dumps(gossip("path", 6, objective="fastest_mixing")))
    return "path.yaml"


@pytest.mark.parametrize(
    ("instance", "moved", "rate", "startup"),
    [
        # Each of a server's 8 NICs carries 90 % of 50 GB/s, and each ring step costs 3.4 us.
        (fabric(), 2 * 127 / 128 * GB, 8 * 45 * GB, 254 * 3.4e-6),
        # A rank sends 47/48 of its buffer, and 40/48 of it through its NIC.
        (fabric(6, 2, 24, "all_to_all"), 47 / 48 * GB, 47 / 40 * 45 * GB, (80 + 6 * 3.4) * 1e-6),
    ],
)
def test_bus_bandwidth_is_that_of_nccl_tests(instance, moved, rate, startup):
    result = pl.solve(instance)
    found = figures_of(result)
    assert (found.figure.name, found.figure.unit) == ("bus_bandwidth", "B/s")
    assert found.figure.value == pytest.approx(moved / (moved / rate + startup))
    assert [(each.name, each.value) for each in found.others] == [
        ("alpha_beta_time", pytest.approx(moved / rate + startup)),
        ("completion_time", result.value),
    ]
    assert f"{1e6 * startup:.0f} us of the total time" in f"{result} {pl.explain(result)}"


def test_bus_bandwidth_of_a_small_message_counts_the_start_up_on_any_fabric():
    """The start-up is over a quarter of the time on 8 spines, and under it on 2."""
    for spines in (8, 2):
        result = pl.solve(fabric(spines=spines, size="300 MB"))
        moved, found = 2 * 127 / 128 * 0.3 * GB, result.performance
        assert found.figure.value == pytest.approx(moved / result.metrics["alpha_beta_time"])
        startup = result.metrics["alpha_beta_time"] - result.value
        assert found.baseline.value == pytest.approx(moved / (found.baseline.objective + startup))


@pytest.mark.exhaustive
def test_a_program_gets_the_advice_that_a_person_gets(tmp_path):
    """Two of 8 pinned rings share one of 7 uplinks; a simulation of ECMP gives 8.61 ms."""
    (file := tmp_path / "seven.yaml").write_text(yaml.safe_dump(fabric(spines=7)))
    stored = json.loads(run("solve", str(file), "--json").stdout)
    found = stored["performance"]
    assert found["figure"]["value"] == pytest.approx(1.984375 * GB / (11.024e-3 + 864e-6), rel=1e-3)
    assert found["baseline"]["objective"] == pytest.approx(8.61e-3, rel=0.01)
    assert found["baseline"]["gain"] == pytest.approx((8.61 + 0.86) / (11.02 + 0.86), rel=0.01)
    assert (found["baseline"]["method"], found["baseline"]["is_advised"]) == ("ecmp_tuned", True)
    assert [each["code"] for each in stored["warnings"]].count("baseline-advised") == 1
    result = pl.solve(file)
    assert "advised (method ecmp_tuned)" in " ".join(str(result).split())
    assert "Prefer" not in str(result)
    assert "baseline-advised" in [each.code for each in pl.explain(result).warnings]
    twice = with_performance(with_performance(result))
    assert [each.code for each in twice.warnings].count("baseline-advised") == 1
    assert pl.verify(twice).ok
    assert not pl.verify(twice).warnings_differ
    assert not pl.solve(fabric()).performance.baseline.is_advised


def test_time_to_average_on_a_path():
    """The error decays at half of lambda_2, which is 2 - 2 cos(pi / n) at unit rates."""
    result = pl.solve(gossip("path", 6, objective="fastest_mixing"))
    found = result.performance
    assert found.figure.value == pytest.approx(2 * math.log(1e6) / result.value)
    uniform = (2 - 2 * math.cos(math.pi / 6)) / 5
    assert found.baseline.objective == pytest.approx(uniform)
    assert found.baseline.value == pytest.approx(2 * math.log(1e6) / uniform)
    assert found.gain == pytest.approx(result.value / uniform)
    assert (found.plan, found.skipped) == ("5 of 5 edges", None)


def test_weights_are_compared_in_rounds_or_in_time():
    """On a star of 9, Metropolis weights are 1/9, and seven eigenvalues are 8/9."""
    rounds = math.ceil(math.log(8 / 7 * 1e-6) / math.log((8 / 9) ** 2))
    found = pl.solve(gossip("star", 9, algorithm="dsgd")).performance
    assert (found.figure.name, found.baseline.value) == ("rounds_to_1e-6", rounds)
    assert not found.baseline.is_advised
    timed = gossip("star", 9, {"bandwidth": "1 GB/s"}, algorithm="dsgd", message_size="1 GB")
    in_time = pl.solve(timed).performance
    assert in_time.figure.value == pytest.approx(8 * found.figure.value)  # The hub's exchanges.
    assert in_time.baseline.value == pytest.approx(8 * rounds)
    tracking = pl.solve(gossip("star", 9, algorithm="gradient_tracking")).performance
    assert not tracking.baseline.is_advised


def test_expert_balance_is_comparable_only_between_equal_gpu_counts():
    two, four = (figures_of(pl.solve(experts(gpus))) for gpus in (2, 4))
    assert (two.figure.name, two.figure.value) == ("max_to_mean", pytest.approx(7 / 6))
    assert four.figure.value == pytest.approx(6 / 3)
    assert [[(x.name, x.value) for x in each.conditions] for each in (two, four)] == [
        [("gpus", 2)],
        [("gpus", 4)],
    ]
    assert "time of attention" in two.conditions[0].reason


def test_layer_time_of_experts_on_one_gpu():
    """It reads four experts of 3 x 1,000 x 1,000 weights, and computes 12 tokens."""
    model = {"hidden": 1000, "intermediate": 1000, "experts_per_token": 1}
    rates = {"gpu_compute": "1 TFLOP/s", "gpu_memory_bandwidth": "100 GB/s"}
    found = figures_of(pl.solve(experts(1, model, rates, tokens_per_pass=12)))
    seconds = 22e-6 + math.hypot(4 * 6e6 / 100e9, 2 * 12 * 3e6 / 1e12)
    assert (found.figure.name, found.figure.value) == ("layer_time", pytest.approx(seconds))
    assert [each.name for each in found.conditions] == ["gpus", "tokens_per_pass", "layers"]


def test_smaller_problems_use_their_objective():
    result = pl.solve(yaml.safe_load(pl.new("job_scheduling")), "fifo")
    found = result.performance
    assert (found.figure.name, found.figure.value) == (result.objective.name, result.value)
    assert (found.others, found.baseline, found.gain) == ((), None, None)


def test_only_the_comparison_runs_baselines_and_only_once(path_file, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(gain, "run_baseline", no_baseline)
        result = pl.solve(path_file)
        assert figures_of(result).skipped == "not_requested"
        assert "performance" not in result.data()
    found = result.performance
    monkeypatch.setattr(gain, "run_baseline", no_baseline)
    for other in (result.sealed(), pickle.loads(pickle.dumps(result)), copy.deepcopy(result)):
        assert (other.performance, other.headline) == (found, result.headline)
    assert with_performance(result) == result
    assert result.model_copy(update={"plan": None}).performance is None


def test_the_command_stores_the_comparison(path_file, monkeypatch):
    lead = run("solve", path_file).stdout.split("\n\n")[0]
    monkeypatch.setattr(gain, "run_baseline", no_baseline)
    stored = pl.Result.load("path.result.json")
    assert stored.headline.split() == lead.split()[: len(stored.headline.split())]
    assert stored.performance.gain > 1
    assert pl.verify(stored).taken_on_trust == (PERFORMANCE,)
    assert run("verify", "--strict", "path.result.json").exit_code == 0


def test_comparison_that_ran_out_of_time_is_named_and_made_later(path_file, monkeypatch):
    def expire(*arguments):
        raise TimeoutError

    with monkeypatch.context() as patch:
        patch.setattr(gain, "run_baseline", expire)
        shown = " ".join(run("solve", path_file).stdout.split())
    assert "The time limit left no time to compare" in shown
    stored = pl.Result.load("path.result.json")
    assert stored.stored_performance.skipped == "time_limit"
    assert (stored.performance.skipped, stored.performance.gain > 1) == (None, True)


@pytest.mark.parametrize("presses", [1, 2])
def test_ctrl_c_during_the_comparison_keeps_the_plan(path_file, monkeypatch, presses):
    def press(*arguments):
        for _ in range(presses):
            signal.raise_signal(signal.SIGINT)
        return gain.compare(*arguments)

    monkeypatch.setattr(performance, "compare", press)
    done = run("solve", path_file)
    assert done.exit_code == 130
    assert "saved path.result.json" in done.stderr
    assert "lost" not in done.stderr
    assert pl.verify("path.result.json").ok


@pytest.mark.exhaustive
def test_large_networks_are_compared_or_the_answer_says_why_not(monkeypatch):
    result = pl.solve(gossip("random_tree", 420, objective="fewest_messages"))
    assert performance_of(result.model_copy(update={"method": result.method})).gain > 1
    monkeypatch.setattr(gossip_headline, "MAX_NODES", 419)
    assert (result.performance.skipped, result.performance.baseline) == ("too_large", None)
    assert "The instance is too large to compare" in str(result)


@pytest.mark.exhaustive
def test_the_baseline_comparison_is_not_skipped_for_nine_quantum_demands():
    data = yaml.safe_load(pl.new("entanglement_scheduling"))
    demands = data["workload"]["demands"]
    demands += [{"from": a, "to": b, "rate": "3 Hz", "min_fidelity": 0.7} for a, b in ("ae", "bd")]
    found = pl.solve(data, "rcpsp_np_edf").model_copy(update={"method": "given"}).performance
    assert found.skipped is None
    assert found.baseline.value >= found.figure.value > 0


@pytest.mark.exhaustive
@pytest.mark.parametrize(("gpus", "batch"), [(8, 2080), (256, 2048)])
def test_large_training_jobs_are_compared_with_the_best_pool(gpus, batch):
    data = {
        "problem": "heterogeneous_training",
        "model": "llama-3-8b",
        "job": {"sequence": 4096, "global_batch": batch},
        "search": NARROW,
    }
    mixed = pl.solve(data | {"cluster": f"H100:{gpus},A100-80G:{gpus}"}).performance
    alone = pl.solve(data | {"cluster": f"H100:{gpus}"}).performance
    assert (mixed.skipped, mixed.baseline.method) == (None, "single_cluster")
    assert mixed.baseline.value == pytest.approx(alone.figure.value)


def test_print_gives_the_answer_and_repr_one_line(path_file):
    result = pl.solve(path_file)
    assert " ".join(str(result).split()).startswith(result.headline)
    assert max(map(len, str(result).splitlines())) <= 80
    assert re.search(r"\nthis plan .* optimal\nbest possible .* verified", str(result))
    assert "\n" not in repr(result) + result.summary


def test_gossip_accepts_ring_and_exponential_as_graph_families():
    ring, cycle = pl.load(gossip("ring", 16)), pl.load(gossip("cycle", [16]))
    assert ring.data() == cycle.data()
    ends = pl.load(gossip("exponential", 12)).view.ends
    expected = {frozenset((i, (i + hop) % 12)) for i in range(12) for hop in (1, 2, 4, 8)}
    assert set(map(frozenset, np.asarray(ends).tolist())) == expected
    assert len(ends) == len(expected)
    with pytest.raises(pl.InputError, match=r"`path`, `cycle`.*`random_regular`"):
        pl.load(gossip("zzz", 16))


@pytest.mark.exhaustive
def test_hsdp_is_a_method_of_sharding():
    data = yaml.safe_load(pl.new("hierarchical_sharding"))
    assert pl.solve(data, "hsdp").plan == pl.solve(data, "mics").plan


def test_a_plain_dump_of_an_uncompared_result_verifies(tmp_path):
    (file := tmp_path / "dumped.json").write_text(pl.solve(fabric()).model_dump_json(by_alias=True))
    assert pl.verify(file).ok
