"""Solves with fitted generations: values, deadlines, older plans, and the causes of rejections."""

import itertools
import math
import re
from pathlib import Path

import pytest
from repeats import ALL, repeated

import planner as pl
from benchmarks.support.stock_sequence import campus, imported
from planner.api.answer import answer_of
from planner.solvers.entanglement_scheduling.common.answers import plan_of
from planner.solvers.entanglement_scheduling.search.timetable.insertion import warm_start

pytestmark = pytest.mark.usefixtures("in_process")
ROOT = Path(__file__).parents[5]
BACKBONE = ROOT / "instances/entanglement_scheduling/backbone.yaml"
TEMPLATE = pl.new("entanglement_scheduling")
WITH_SLACK = TEMPLATE.replace("12 km", "10 km")


def star(*demands, **topology):
    """Return links of 100 Hz to a hub, and demands given as (ends, rate, fidelity)."""
    listed = [
        {"from": a, "to": b, "rate": f"{rate} Hz", "min_fidelity": fidelity}
        for (a, b), rate, fidelity in demands
    ]
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "topology": {"links": [["hub", end] for end in "abcd"], **topology},
        "hardware": {"capabilities": [{"fidelity": 0.95, "rate": "100 Hz"}]},
        "workload": {"demands": listed},
    }


def row(result, label):
    return dict(answer_of(result).metrics)[label]


def first_timetable(instance):
    """Evaluate the timetable for which the periods were chosen."""
    view = instance.view
    return pl.evaluate(view.instance, plan_of(view, warm_start(view)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("override", "value"),
    [("topology.length=14 km", 30), ("topology.length=15 km", 27), ("hardware.slot=10 ms", 33)],
)
def test_a_plan_on_nearly_full_repeaters_reaches_the_reference_value(override, value, tmp_path):
    """An independent first fit over all sets of demands reaches the values of the longer links."""
    result = pl.solve(WITH_SLACK, overrides=[override])
    assert result.value >= value
    result.save(tmp_path / "result.json")
    assert pl.verify(tmp_path / "result.json")


@pytest.mark.exhaustive
@pytest.mark.parametrize("method", ["published", "operations", "strict", "lns"])
def test_named_methods_serve_a_network_with_slack_and_their_plans_evaluate(method):
    result = pl.solve(WITH_SLACK, method)
    again = pl.evaluate(WITH_SLACK, result.plan)
    assert (result.value, again.value, again.violations) == (33, 33, ())


@pytest.mark.exhaustive
def test_no_gain_is_claimed_from_periods_that_suit_only_our_timetable():
    result = pl.solve(WITH_SLACK)
    assert "a tie with tuned earliest deadline first" in result.headline
    (plain,) = result.performance.other_baselines
    assert (plain.name, plain.value) == ("plain reservations", 0)


@pytest.mark.exhaustive
def test_the_templates_plan_beats_earliest_deadline_first():
    result = pl.solve(TEMPLATE)
    assert (result.metrics["admitted"], result.value) == (7, 33)
    assert result.performance.baseline.value == 30


@pytest.mark.exhaustive
def test_a_baseline_that_misses_the_fidelities_is_not_quoted():
    """The published protocols would schedule 30 ebit/s, all below their minimum fidelity."""
    noisy = {"hardware.swap_error": 0.1, "protocols.distillation": []}
    found = pl.solve(WITH_SLACK, overrides=noisy).performance
    assert (found.figure.value, found.baseline.value) == (27, 24)


@pytest.mark.exhaustive
def test_a_plan_evaluates_without_its_result():
    # A bare plan lacks its periods, which are chosen again.
    path = ROOT / "tests/released/0.2.0/entanglement_scheduling/template.yaml"
    instance = pl.load(path, overrides={"hardware.link_success": "uniform", "mode": "timetable"})
    plan = pl.solve(instance).data()["plan"]
    result = pl.evaluate(instance, plan)
    assert (result.value, result.violations) == (33, ())
    table = pl.evaluate(instance, result.to_frame(), around=plan)
    assert (table.value, table.violations) == (33, ())
    plan["start"][0] += instance.view.demands[plan["demand"][0]].period
    assert "window-missed" in {each.code for each in pl.evaluate(instance, plan).violations}


@pytest.mark.exhaustive
def test_a_later_deadline_keeps_a_timetable_that_is_no_worse():
    values = []
    for polls in (0, 30, 100):
        clock = itertools.count()
        prepared = pl.load(BACKBONE)._prepared(
            lambda clock=clock, polls=polls: next(clock) >= polls
        )
        result = first_timetable(prepared)
        assert prepared._is_partly_prepared
        assert not result.violations
        values.append(result.value)
    assert 3 <= values[0] < values[1] < values[2]


@pytest.mark.exhaustive
def test_detours_serve_most_of_the_backbone():
    result = first_timetable(pl.load(BACKBONE))
    assert result.value >= 17
    assert not result.violations


@pytest.mark.exhaustive
@pytest.mark.parametrize("mode", ["auto", "timetable"])
def test_all_of_25_demands_are_admitted_over_a_detour_around_a_noisy_link(mode):
    noisy = {"a": "a", "b": "b", "length": "1 km", "fidelity": 0.5, "rate": "1 Hz"}
    data = star(*[("ab", 0.1, 0.7)] * 25, links=[["a", "hub"], ["b", "hub"], noisy])
    assert first_timetable(pl.load(data | {"mode": mode})).metrics["admitted"] == 25


@repeated(
    "overrides",
    [
        ["limits.jitter=zero"],
        ["limits.wrap=true"],
        ["limits.hyperperiod=50"],
        ["topology.qubit_budget=6", "topology.storage_qubits=0"],
        ["workload.demands[0].window=3 s", "workload.demands[0].confidence=0.9"],
    ],
    quick=0,
    in_ci=ALL,
)
def test_the_first_timetable_keeps_every_limit(overrides):
    data = star(("ab", 4, 0.8), ("cd", 9, 0.8), ("ac", 17, 0.8), ("bd", 18, 0.8))
    data["workload"]["demands"][0]["mandatory"] = True
    result = first_timetable(pl.load(data, overrides=overrides))
    assert result.value >= 13
    assert not result.violations


@pytest.mark.exhaustive
def test_the_first_timetable_of_a_crowded_hub_has_no_jitter():
    rates = {"ab": 4, "cd": 9, "ac": 17, "bd": 18, "ad": 2, "bc": 6}
    data = star(*((ends, rate, 0.8) for ends, rate in rates.items()))
    result = first_timetable(pl.load(data, overrides=["limits.jitter=zero"]))
    assert result.metrics["admitted"] > 1
    assert not result.violations


@pytest.mark.exhaustive
def test_a_finer_slot_fills_a_hub_to_the_last_per_cent():
    data = star(("ab", 17, 0.85), ("cd", 11, 0.85), ("ac", 7, 0.88), ("bd", 23, 0.8))
    link = {"fidelity": 0.96, "rate": "300 Hz"}
    data["hardware"] = {"capabilities": [link], "storage_time": "200 ms"}
    assert pl.solve(data).value == 58


@pytest.mark.exhaustive
def test_a_search_that_ended_early_is_not_blamed_on_the_hardware():
    """Only distillation reaches this fidelity."""
    prepared = pl.load(star((("a", "hub"), 1, 0.955)), overrides=["hardware.storage_time=100 s"])
    result = first_timetable(prepared._prepared(lambda: True))
    assert "can be served alone" in row(result, "rejected")
    assert "the search found no period" in pl.explain(result).reasons[0].message


@pytest.mark.exhaustive
def test_explain_gives_one_cause_for_each_rejection_on_a_backbone():
    result = first_timetable(pl.load(BACKBONE)._prepared(lambda: True))
    assert len(pl.explain(result).reasons) == 20 - result.value


def test_fitting_is_refused_where_rates_count_attempts():
    with pytest.raises(pl.InputError, match="fitting-unsupported"):
        pl.load(TEMPLATE, overrides=["hardware.link_success=fitted", "protocols.fidelity=ideal"])


def test_the_answer_names_the_demands_with_the_least_surplus_in_rate_and_fidelity():
    """A generation of 3 ms in every 20 ms delivers 50 (1 - exp(-0.3)) = 12.959 pairs per second."""
    data = star((("a", "hub"), 10, 0.94), (("b", "hub"), 12.5, 0.9)) | {
        "limits": {"periods": [20, 20]}
    }
    result = pl.solve(
        data,
        overrides=[
            "hardware.slot=1 ms",
            "hardware.communication_time=1e6 s",
            "hardware.storage_time=1e6 s",
        ],
    )
    assert row(result, "margin") == (
        "The smallest surplus in rate is 3.67 %, for b-hub (12.5 Hz). "
        "The smallest in fidelity is 0.0100, for a-hub (10 Hz)."
    )


@pytest.mark.exhaustive
def test_the_rate_suggested_for_a_rejected_demand_is_just_below_the_physical_limit():
    limit = max(
        math.expm1(-100 * t) ** 2 / (2 * t + 1e-3) for t in (k / 1e4 for k in range(1, 500))
    )
    rate = re.search(r"can get (\S+) Hz", row(pl.solve(star(("ab", 20, 0.85))), "rejected"))[1]
    assert 0.98 * limit < float(rate) < limit / 1.01


@pytest.mark.exhaustive
@pytest.mark.parametrize("qubits", [1, 4])
@pytest.mark.parametrize(("rate", "fidelity"), [(200, 0.85), (10, 0.91), (200, 0.999)])
def test_a_rejected_demand_is_admitted_at_the_suggested_rate_and_fidelity(rate, fidelity, qubits):
    def solve(rate, fidelity, overrides=("mode=timetable",)):
        return pl.solve(
            star(("ab", rate, fidelity), communication_qubits=qubits), overrides=overrides
        )

    for offer in row(solve(rate * qubits, fidelity), "rejected").split("; ")[1:]:
        targets = re.findall(r"(\S+) Hz at fidelity ([\d.]+)", offer)
        assert targets
        for hertz, lower in targets:
            overrides = re.findall("--set '(.*?)'", offer) or ["mode=timetable"]
            assert solve(hertz, float(lower), overrides).metrics["admitted"] == 1


@repeated(("mode", "qubits"), [("reservations", 2), ("timetable", 1)], quick=1, in_ci=ALL)
def test_a_rejection_suggests_a_fix_and_explain_names_the_competing_demand(mode, qubits):
    data = star(("ab", 15, 0.8), ("cd", 14, 0.8), communication_qubits=qubits) | {"mode": mode}
    result = pl.solve(data)
    assert pl.explain(result).reasons[-1].message == "In use by a-b (15 Hz)."
    expected = (
        "fits with more communication qubits: 2 more at hub" if qubits == 2 else "served alone"
    )
    assert expected in row(result, "rejected")


@repeated(
    ("topology", "cause"),
    [
        ({"links": [["a", "c"], ["b", "d"]]}, "no links join"),
        ({"storage_qubits": 0}, "topology.nodes[hub].communication_qubits=2"),
        ({"storage_qubits": 0, "links": [["a", "hub"], ["hub", "c"], ["c", "b"]]}, "hub has one"),
    ],
    quick=0,
    in_ci=ALL,
)
def test_a_demand_without_any_protocol_is_rejected_with_the_cause(topology, cause):
    assert cause in row(pl.solve(star(("ab", 1, 0.8), **topology)), "rejected")


@repeated("method", ["windows", "operations", "published"], quick=1, in_ci=ALL)
def test_a_swap_waits_for_the_messages_of_its_own_route(method):
    links = [["a", "hub", {"delay": "2 ms"}], ["b", "hub"], ["c", "hub", {"delay": "1 s"}]]
    data = pl.load(star(("ab", 5, 0.8), links=links), overrides=["hardware.slot=1 ms"])
    result = pl.solve(data, method)
    assert result.plan.protocols[0].operations[-1].duration == 6
    slower = pl.evaluate(data, result, overrides=["topology.links[0].delay=3 ms"])
    assert ["operations[2]" in each.where for each in slower.violations] == [True]


def test_reservations_wait_for_a_stated_delay():
    """The later of two links takes 15 ms on average, and three messages take 30 ms."""
    links = [["a", "hub", {"delay": "10 ms"}], ["b", "hub"]]
    result = pl.solve(star(("ab", 5, 0.7), links=links, communication_qubits=2), "reservations")
    assert result.metrics["delivered_rate"] == pytest.approx([1 / 0.045])


@pytest.mark.exhaustive
def test_an_imported_campus_is_not_slowed_by_its_far_site():
    """Unchanged SeQUeNCe serves all three demands, with one memory each."""
    data = imported(*campus())
    overrides = re.findall(r"`--set (\S+)` does better", pl.solve(data).headline)
    assert pl.solve(data, overrides=overrides).value == 3


@pytest.mark.exhaustive
def test_a_second_distillation_scheme_does_not_displace_the_one_that_serves():
    data = star((("hub", "a"), 25, 0.95), storage_qubits=4)
    link = {"fidelity": 0.88, "rate": "1000 Hz"}
    data["hardware"] = {"capabilities": [link], "storage_time": "3 s"}
    assert "dejmps]'`, it can get 25 Hz at fidelity 0.95" in row(pl.solve(data), "rejected")
    for schemes in (["dejmps"], ["bbpssw", "dejmps"]):
        assert pl.solve(data | {"protocols": {"distillation": schemes}}).value == 25
