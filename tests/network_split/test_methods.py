"""Splits and proofs against all subsets of layers."""

import itertools
import json
from pathlib import Path

import numpy as np
import pytest
from random_instances.network_split import draw

import planner as pl
from planner.models.network_split import check_certificate, evaluate
from planner.models.network_split.certificate import EnumerationCertificate, FlowCertificate
from planner.models.network_split.enumeration import optimum
from planner.models.network_split.evaluate import SplitPlan
from planner.solvers.contract import Run
from planner.solvers.network_split import ilp
from planner.solvers.network_split.baselines import answer
from planner.solvers.network_split.min_cut import by_bandwidth

FOLDER = Path(__file__).parents[2] / "instances" / "network_split"
CHAIN = FOLDER / "chain.yaml"
counts = pytest.mark.parametrize("count", [25, pytest.param(250, marks=pytest.mark.slow)])


def drawn(seed, objective):
    return draw(np.random.default_rng(seed)) | {"objective": objective}


def brute_force(instance):
    names = instance.view.names[1:]
    sets = (s for size in range(len(names) + 1) for s in itertools.combinations(names, size))
    found = (evaluate(instance, SplitPlan(device=each)) for each in sets)
    return min(each.objective.value for each in found if not each.violations)


@counts
def test_flows_prove_the_least_latency(count):
    for seed in range(count):
        instance = pl.load(drawn(seed, "latency"))
        result, best = pl.solve(instance), brute_force(instance)
        assert result.bound <= best
        assert [result.value, result.bound, optimum(instance)] == pytest.approx([best] * 3, 1e-9)


@pytest.mark.exhaustive
@counts
def test_least_period_and_the_flow_below_it(count, monkeypatch):
    monkeypatch.setattr(ilp, "optimum", lambda instance: None)
    for seed in range(count):
        instance = pl.load(drawn(seed, "throughput"))
        found, best = ilp.solve(instance, Run()), brute_force(instance)
        assert [found.objective, optimum(instance)] == pytest.approx([best] * 2)
        assert check_certificate(instance, found.certificate).bounds["period"] <= best


@pytest.mark.exhaustive
@counts
def test_each_cut_is_best_at_both_ends_of_its_range(count):
    for seed in range(count):
        data = drawn(seed, "latency")
        cuts = [*by_bandwidth(pl.load(data)), (1e15, None)]
        for (low, local), (high, _) in itertools.pairwise(cuts):
            for rate in (low or min(high, 1e-3), high):
                there = pl.load(data | {"uplink": data["uplink"] | {"bandwidth": f"{rate} B/s"}})
                assert answer(there, local).objective == pytest.approx(optimum(there))


@pytest.mark.exhaustive
def test_a_wide_graph_is_bounded_by_a_flow():
    layer = {"after": [], "device": "2 s", "cloud": "1 s", "output": 0}
    layers = [layer | {"layer": at} for at in range(60)]
    result = pl.solve(pl.load(CHAIN).data() | {"layers": layers, "objective": "throughput"})
    assert (result.value, result.status, result.bound_source) == (40, "optimal", "certificate")


@pytest.mark.parametrize(
    ("name", "times"),
    [
        ("chain", [49.8, 60, 486.8]),
        ("fan_out", [47.8, 56, 486.8]),
        ("two_towers", [124, 180, 500.8]),
    ],
)
def test_baselines(name, times):
    found = [pl.solve(FOLDER / f"{name}.yaml", m) for m in ("single_cut", "device", "cloud")]
    assert [1e3 * each.value for each in found] == pytest.approx(times)


def test_offline_device_and_its_table_of_bandwidths(tmp_path):
    result = pl.solve(pl.load(CHAIN).data() | {"uplink": {"bandwidth": 0}})
    assert (result.status, result.metrics["cut"]) == ("optimal", "all on the device")
    pl.export(result, "split-points", tmp_path / "s.json")
    cuts = json.loads((tmp_path / "s.json").read_text())["by_bandwidth"]
    assert [each["send"] for each in cuts] == [[], ["second"], ["first"], ["input"]]
    rates = [0, (160e3 + 8e3) / 0.027, 640e3 / 0.018, 4e6 / 0.009]
    assert [each["from_bit_per_s"] for each in cuts] == pytest.approx(rates)


def test_a_large_graph_lists_its_bandwidths_on_request(tmp_path, monkeypatch):
    monkeypatch.setattr("planner.solvers.network_split.min_cut.MOST_EDGES", 2)
    for asked in (False, True):
        path = tmp_path / f"{asked}.json"
        pl.export(pl.solve(CHAIN), "split-points", path, options={"by_bandwidth": asked})
        assert (json.loads(path.read_text())["by_bandwidth"] is not None) == asked


@pytest.mark.parametrize(
    ("device", "code"),
    [("first x", "split-names"), ("first third", "split-returns"), ("", "split-leaves")],
)
def test_broken_plans_are_named(device, code):
    instance = pl.load(pl.load(CHAIN).data() | {"on_device": ["first"]})
    found = evaluate(instance, SplitPlan(device=device.split()))
    assert [each.code for each in found.violations] == [code]


def test_a_split_against_on_device_is_not_exported(tmp_path):
    result = pl.solve(pl.load(CHAIN).data() | {"on_device": ["first"]}, "cloud")
    with pytest.raises(pl.CapabilityError, match="no feasible split"):
        pl.export(result, "split-points", tmp_path / "s.json")


def test_broken_proofs_are_named():
    flow = pl.solve(CHAIN).certificate.flow
    for proof, said in [
        (FlowCertificate(flow=flow * 1.01, weights=(1, 1, 1, 1)), "capacity"),
        (FlowCertificate(flow=flow), "capacity"),
        (FlowCertificate(flow=np.r_[flow[:-1], 1], weights=(1, 1, 1, 1)), "conservation"),
        (FlowCertificate(flow=flow[1:]), "arcs"),
        (FlowCertificate(flow=flow, weights=(1, -1, 1)), "weights"),
        (EnumerationCertificate(value=0.05), "claimed"),
    ]:
        assert said in check_certificate(pl.load(CHAIN), proof).violations[0].where


def test_an_earlier_result_without_its_download_is_outdated_and_keeps_its_seal():
    path = Path(__file__).parents[1] / "released/0.11.0/network_split/template.json"
    verification = pl.verify(pl.Result.load(path))
    assert verification.outdated
    assert verification.bound_holds
