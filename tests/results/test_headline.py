"""Headlines: each stated gain is that over the baseline method, and nothing is glossed over."""

import re
import subprocess
import sys
from html import escape
from pathlib import Path

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.results import gain, shown
from planner.results.instance import instance_of
from planner.results.performance import headline_parts
from planner.solvers.headline import FASTER, HIGHER, LESS, Baseline, Figures, Headline

ROOT = Path(__file__).parents[2]
RELEASED = ROOT / "tests" / "released"


def shipped(name):
    problem, _, stem = name.partition("/")
    if stem == "template":
        return ROOT / "models" / problem / "template.yaml"
    return ROOT / "instances" / f"{name}.yaml"


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@repeated(
    ("name", "method"),
    [
        ("batch_overlap/template", "whole"),
        ("checkpoint_resharding/two_to_four", "in_place"),
        slow("entanglement_scheduling/edf_fails", "rcpsp_np_edf"),
        ("expert_placement/loads_6_slots", "eplb"),
        ("expert_placement/tiny_chain", "contiguous"),
        slow("flow_splitting/sndlib_abilene", "ecmp"),
        ("gossip_rates/four_sites", "uniform"),
        ("gradient_compression/three_layers", "uniform"),
        ("heterogeneous_training/holmes_30_layers", "uniform"),
        slow("heterogeneous_training/template", "single_cluster"),
        ("hierarchical_sharding/w5_mixed", "zero2"),
        ("job_scheduling/template", "fifo"),
        slow("model_placement/template", "lru"),
        ("network_split/template", "device"),
        ("operator_sharding/partial_sums", "data_parallel"),
        ("passing_order/four_agents", "first_come"),
        slow("rcpsp/forty", "sgs"),
        ("wan_training/template", "diloco"),
        slow("wan_training/four_sites", "diloco"),
    ],
    quick=2,
    in_ci=ALL,
)
def test_gain_is_that_over_the_baseline_method(name, method):
    result = pl.solve(shipped(name))
    instance = instance_of(result)
    parts = headline_parts(result)
    (baseline,) = (each for each in parts.baselines if each.method == method)
    other = pl.solve(instance, method=method, options=dict(baseline.options))
    headline = result.headline
    if other.violations:
        assert result.performance.infeasible_baseline.startswith(f"{baseline.name} ")
        assert baseline.name.lower() in " ".join(str(result).lower().split())
        return
    theirs = other.baselines[method].objective.value if other.baselines else other.value
    found = result.performance
    assert found.baseline.objective == pytest.approx(theirs)
    own = result.value if parts.compared is None else parts.compared
    if theirs == pytest.approx(own, rel=1e-6):
        assert re.search(f"(the same as|a tie with) {re.escape(baseline.name)}", headline)
        return
    pattern = rf" ([\d.,]+)(x| %) (\w+)[\w ]* than (?:with )?{re.escape(baseline.name)}"
    number, kind, word = re.search(pattern, headline).groups()
    ratio = max(own, theirs) / min(own, theirs)
    percent = 100 * (ratio - 1 if word in FASTER else abs(own / theirs - 1))
    half_digit = 0.5 * 10 ** -len(number.partition(".")[2])
    expected = ratio if kind == "x" else percent
    assert float(number.replace(",", "")) == pytest.approx(expected, abs=half_digit)
    is_better = (own < theirs) == (result.objective.sense == "min")
    assert parts.comparative[0].startswith(word) == is_better
    assert found.gain == pytest.approx(ratio if is_better else 1 / ratio)
    assert shown.figure_text(result.problem, found.figure, found.baseline.value).split()[0] in str(
        result
    )


def gain_words(parts, own, sense):
    figure = pl.Figure(name="cost", label="cost", value=own, unit="1", sense=sense)
    performance = pl.Performance(figure=figure, plan="")
    compared = gain.compare(performance, None, parts, "own", Figures(plan=""), "cost")
    return gain.gain_words(compared.baseline, parts, sense)


@pytest.mark.parametrize(
    ("own", "sense", "words", "expected"),
    [
        (5.0, "min", FASTER, "2.0x faster than X"),
        (9.5, "min", FASTER, "5.3 % faster than X"),
        (13.0, "min", FASTER, "23 % slower than X"),
        (7.0, "min", LESS, "30 % less than X"),
        (0.0, "min", LESS, "less than X"),
        (8.0, "max", HIGHER, "20 % lower than X"),
        (10.001, "max", HIGHER, "under 0.1 % higher than X"),
        (10.0, "max", HIGHER, "a tie with X"),
    ],
)
def test_gains_ties_and_losses_get_their_own_wording(monkeypatch, own, sense, words, expected):
    monkeypatch.setattr(gain, "run_baseline", lambda *_: gain.BaselineOutcome(10.0, None))
    parts = Headline(decision="", baselines=[Baseline(name="X")], comparative=words)
    assert gain_words(parts, own, sense) == expected


def test_baseline_is_not_compared_with_itself():
    headline = pl.solve(shipped("job_scheduling/template"), method="fifo").headline
    assert headline.endswith("in FIFO order: mean job completion time 30.9 s.")


def test_baseline_that_does_not_fit_says_so():
    stored = pl.Result.load(RELEASED / "0b6399a/hierarchical_sharding/template.json")
    assert stored.headline == "Use ZeRO-3 (FSDP) on 128 GPUs: 5 % faster than ZeRO-2."
    assert "DDP does not fit in memory." in str(stored)
    ddp = pl.solve(instance_of(stored), method="ddp")
    assert ddp.headline.startswith("The plan is not feasible: it violates `limits.memory` by ")


@pytest.mark.parametrize(("sense", "best"), [("min", "B"), ("max", "C")])
def test_gain_is_over_the_best_feasible_baseline(monkeypatch, sense, best):
    found = {"A": 10.0, "B": 8.0, "C": 12.0}
    monkeypatch.setattr(
        gain, "run_baseline", lambda _, each: gain.BaselineOutcome(found[each.name], None)
    )
    parts = Headline(decision="", baselines=[Baseline(name=name) for name in found])
    assert gain_words(parts, 9.0, sense).endswith(f" slower than {best}")


@pytest.mark.slow
def test_mixed_gpus_are_compared_with_the_faster_pool_alone():
    job = {"batch": 1024, "sequence": 8192}
    summary = pl.train("llama-3-70b", gpus="H100:64,A100-80G:32", **job)
    assert "mixing" not in str(summary)
    mixed = summary.result
    alone = pl.train("llama-3-70b", gpus="H100:64", **job).result
    percent = 100 * (alone.value / mixed.value - 1)
    assert f"{percent:.0f} % faster than the best pool alone." in mixed.headline
    assert mixed.performance.baseline.value == pytest.approx(alone.performance.figure.value)
    assert alone.headline.endswith("faster than the best even layer split.")


def test_project_is_compared_with_unlimited_resources():
    """Drain 2, racks 4, cables 3 and test 2 follow each other."""
    headline = pl.solve(shipped("rcpsp/template")).headline
    assert headline.endswith("12 periods. With unlimited resources it would take 11 periods.")


def test_eplb_is_the_baseline_even_with_two_replicas_on_one_gpu():
    file = shipped("expert_placement/duplicate_copy")
    eplb, result = pl.solve(file, "eplb"), pl.solve(file)
    assert [each.code for each in eplb.violations] == ["expert-repeated"]
    instance = instance_of(result)
    first = headline_parts(result).baselines[0]
    outcome = gain.run_baseline(instance, first)
    assert (outcome.value, outcome.violation) == (eplb.objective.value, None)


def test_objective_has_its_label():
    result = pl.solve(shipped("job_scheduling/template"), method="fifo")
    assert "mean job completion time 30.9" in result.summary


def test_fewest_executors_are_compared_with_fifo():
    changes = {"objective": "executors", "limits.mean_completion": "32 s"}
    own, fifo = (
        pl.solve(shipped("job_scheduling/template"), method, overrides=changes)
        for method in ("auto", "fifo")
    )
    assert f": {own.value:.0f} executors, " in own.headline
    assert own.headline.endswith(f"fewer than FIFO ({fifo.value:.0f}).")


def test_overloaded_network_says_so():
    data = {
        "problem": "flow_splitting",
        "topology": {"kind": "graph", "links": [{"a": "a", "b": "b", "rate": "100 Gbit/s"}]},
        "workload": {"demands": {"pairs": [{"from": "a", "to": "b", "rate": "180 Gbit/s"}]}},
    }
    result = pl.solve(data, method="ecmp")
    assert "needs more capacity on `a`-`b`." in result.headline
    assert "180 %" in str(result)


def test_the_headline_gives_the_cause_of_infeasibility_or_the_violation_of_an_outdated_plan():
    infeasible = pl.Result.load(RELEASED / "0b6399a/rcpsp/positive_cycle.json")
    assert "First cause (`time_lags[1].max`, cable to trench)" in infeasible.headline
    outdated = pl.Result.load(RELEASED / "0b6399a/entanglement_scheduling/template.json")
    assert outdated.headline.startswith("The plan is not feasible: it violates ")


def test_without_its_data_files_a_results_headline_still_states_the_objective(tmp_path):
    pl.solve(shipped("gradient_compression/three_layers")).save(tmp_path / "result.json")
    headline = pl.Result.load(tmp_path / "result.json").headline
    assert re.fullmatch(r"The plan of `pareto` has size [\d.]+ .?B\.", headline)


def test_names_stay_text_and_views_lead_with_the_headline(tmp_path):
    name = "<b>{0}{}"
    text = shipped("network_split/template").read_text(encoding="utf-8")
    (tmp_path / "split.yaml").write_text(re.sub(r"\bpool\b", f'"{name}"', text), encoding="utf-8")
    result = pl.solve(tmp_path / "split.yaml")
    headline = result.headline
    assert (
        headline
        == f"Split after `{name}`: latency 44.8 ms, 87 % faster than all on the device (84 ms)."
    )
    told = pl.explain(result)
    assert " ".join(str(told).split()).startswith(headline)
    assert str(told).endswith(told.proof)
    for html in (result._repr_html_(), told._repr_html_()):
        assert html.startswith(f"<p><b>Split after <code>{escape(name)}</code>: latency 44.8 ms")


def test_operator_table_names_the_strategy():
    stored = pl.Result.load(RELEASED / "4103c48/operator_sharding/two_matrices_sharded.json")
    assert stored.headline.startswith("Use FSDP on 4 devices: predicted ")
    strategies = stored.to_frame()["strategy"].tolist()
    assert strategies == ["FSDP", "data parallel", "FSDP", "data parallel", "data parallel"]


@pytest.mark.exhaustive
def test_study_states_its_first_and_last_case():
    rates = ["1 Mbit/s", "10 Mbit/s", "1 Gbit/s"]
    file = shipped("network_split/template")
    study = pl.study(
        {
            "study": 1,
            "instance": str(file),
            "axes": {"uplink.bandwidth": rates},
            "methods": ["cloud"],
        }
    )
    assert study.headline == "The study has not been run."
    run = study.run(1)
    slowest, _, fastest = (f"{float(f'{1000 * each.row.objective:.3g}'):,g} ms" for each in run)
    assert study.headline.startswith(f"Latency falls from {slowest} (uplink.bandwidth = 1 Mbit/s)")
    assert f"to {fastest} (1 Gbit/s)" in study.headline
    assert escape(run.headline) in run._repr_html_()
    assert " ".join(str(run).split()).startswith(run.headline)
    assert all(rate in str(run) for rate in rates)


@pytest.mark.slow
def test_headlines_import_no_solver(tmp_path):
    code = (
        "import sys, planner\n"
        "for file in sys.argv[1:]: planner.Result.load(file).headline\n"
        "print(*{'scipy.optimize', 'ortools', 'highspy', 'pulp', 'cvxpy'} & set(sys.modules))"
    )
    files = [each for each in RELEASED.glob("[047]*/*/*.json") if each.parts[-3] != "01090e9"]
    files.append(tmp_path / "ring.json")
    pl.solve(shipped("wan_training/four_sites")).save(files[-1])
    done = subprocess.run(
        [sys.executable, "-c", code, *map(str, files)], capture_output=True, text=True, check=True
    )
    assert not done.stdout.strip()
