"""Rates that count delivered pairs: lanes, confidence, periods, and the advice on rejections."""

import math
import random

import pytest
from repeats import ALL, all_but, repeated
from scipy.stats import binom

import planner as pl
from planner.api.answer import answer_of
from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.costs.lane_periods import (
    ReferenceProtocol,
    choose_periods,
)
from planner.models.entanglement_scheduling.protocols.chain_candidates import candidates_on_chain
from planner.results.run_warnings import input_warnings
from planner.solvers.contract import Budget, Run
from planner.solvers.entanglement_scheduling.search.timetable.initial_solution import (
    initial_solution,
)

pytestmark = pytest.mark.usefixtures("in_process")

HEAD = {"problem": "entanglement_scheduling", "schema_version": 1, "name": "delivered"}


def routers(memories=1, storage=0, hardware=None, others=(), **demand):
    """Return three routers in a row with that many qubits per link end."""
    nodes = zip("abc", (memories, 2 * memories, memories), strict=True)
    far = {"from": "a", "to": "c", "min_fidelity": 0.8, "rate": "40 Hz"} | demand
    return HEAD | {
        "topology": {"kind": "graph", "storage_qubits": storage, "links": [["a", "b"], ["b", "c"]],
                     "nodes": [{"name": name, "communication_qubits": n} for name, n in nodes]},
        "hardware": {"communication_time": "1 s", "link_success": 0.99, "slot": "10 ms",
                     "capabilities": [{"fidelity": 0.95, "rate": "99.2542 Hz"}]} | (hardware or {}),
        "protocols": {"fidelity": "decohered"},
        "workload": {"kind": "demands", "demands": [far, *others]},
    }  # fmt: skip


def repeater(link_success):
    return HEAD | {
        "topology": {"kind": "star", "size": 3},
        "hardware": {"communication_time": "1 s", "link_success": link_success,
                     "capabilities": [{"fidelity": 0.95, "rate": "400 Hz"}]},
        "protocols": {"fidelity": "decohered"},
        "workload": {"kind": "demands", "demands": [
            {"from": "0", "to": "1", "min_fidelity": 0.85, "rate": "5 Hz"},
            {"from": "0", "to": "2", "min_fidelity": 0.7, "rate": "10 Hz"}]},
    }  # fmt: skip


def reasons(result):
    return " ".join(each.message for each in pl.explain(result).reasons)


@pytest.mark.exhaustive
def test_long_generations_cost_fidelity_and_explain_names_shorter_ones():
    """A Monte Carlo with sampled Pauli errors gives 0.824 and 0.859."""
    result = pl.solve(repeater(0.999))
    assert result.metrics["demands"] == ["demand1"]
    assert result.metrics["fidelity_decohered"] == pytest.approx([0.824], abs=5e-4)
    assert "`--set 'hardware.link_success=fitted'`" in reasons(result)
    assert pl.solve(repeater("fitted")).value == 15
    shorter = pl.solve(repeater(0.98))
    assert shorter.metrics["fidelity_decohered"] == pytest.approx([0.859] * 2, abs=5e-4)
    assert shorter.value == shorter.metrics["throughput"] == 15


@pytest.mark.exhaustive
def test_failing_swaps_make_a_mandatory_rate_infeasible():
    demand = {"min_fidelity": 0.75, "rate": "10 Hz", "mandatory": True}
    result = pl.solve(routers(hardware={"swap_success": 0.5}, **demand))
    assert (result.status, bool(pl.verify(result))) == ("infeasible", True)
    # Five slots of generation and one of swapping.
    assert math.floor(100 * 0.5 * (1 - math.exp(-99.2542 * 0.05)) ** 2 / 0.06) == 821
    assert "can get 8.13 Hz" in result.why[0].message  # With a margin of 1 %.
    assert "hardware.link_success=fitted" in result.why[0].message
    shorter = pl.solve(routers(hardware={"swap_success": 0.5, "link_success": 0.85}, **demand))
    expected = 0.5 * (1 - math.exp(-99.2542 * 0.02)) ** 2 / 0.03
    assert shorter.metrics["delivered_rate"] == pytest.approx([expected])


@repeated(
    ("hardware", "demand", "lanes"),
    [
        ({}, {}, [4]),
        ({}, {"rate": "121 Hz"}, [10]),
        ({}, {"rate": "123 Hz"}, []),
        ({"swap_success": 0.5}, {}, [7]),
        ({"swap_success": 0.5}, {"window": "10 s", "confidence": 0.99}, [8]),
    ],
    quick=all_but(0, 3),
    in_ci=ALL,
)
def test_one_demand_uses_many_memories(hardware, demand, lanes):
    result = pl.solve(routers(20, hardware=hardware, **demand))
    assert result.metrics["lanes"] == lanes
    assert (result.status, result.warnings) == ("optimal", ())
    assert result.metrics["goodput"] >= result.value


def test_few_storage_qubits_do_not_limit_the_lanes():
    data = routers(20, storage=2, min_fidelity=0.7, rate="300 Hz")
    assert pl.solve(data).metrics["admitted"] == 1


@pytest.mark.exhaustive
def test_only_a_demand_with_a_window_reports_its_delivery_probability():
    other = {"from": "a", "to": "b", "min_fidelity": 0.7, "rate": "1 Hz"}
    result = pl.solve(routers(20, window="10 s", others=[other]))
    metrics, period = result.metrics, result.instance.data["limits"]["periods"][0]
    attempts = metrics["lanes"][0] * (1000 // period - 1)
    assert metrics["confidence"] == [
        pytest.approx(binom.sf(399, attempts, metrics["success"][0])),
        None,
    ]


@repeated("seed", range(20), quick=8)
def test_lanes_are_the_fewest_that_meet_the_request(seed):
    rng = random.Random(seed)
    rate, success, period = rng.randint(1, 300), rng.uniform(0.05, 1), rng.randint(1, 30)
    confidence = rng.choice([None, 0.3, 0.9, 0.999])
    request = RateRequest(rate, 0.01, 2.0, confidence)

    def suffice(lanes, chance):
        in_window = binom.sf(2 * rate - 1, lanes * (200 // period - 1), chance)
        return lanes * chance / (period * 0.01) >= rate and in_window >= (confidence or 0)

    lanes = request.lanes(success, period, 10**6)
    assert suffice(lanes, success)
    assert not suffice(lanes - 1, success)
    assert request.lanes(success, period, lanes - 1) is None
    if (least := request.least_success(period)) < 1:
        assert suffice(1, least + 1e-6)
        assert not suffice(1, least - 1e-6)


@pytest.mark.parametrize("seed", range(10))
def test_periods_follow_the_rule_of_the_manual(seed):
    rng, limit = random.Random(seed), 60
    references = [
        ReferenceProtocol(RateRequest(rng.uniform(1, 25), 0.01), rng.randint(2, 9),
                          rng.uniform(0.5, 1), rng.randint(1, 4), mandatory=False)
        for _ in range(4)
    ]  # fmt: skip

    def cost(reference, period):
        per_slot = reference.request.rate * 0.01 / reference.success
        lanes = math.ceil(per_slot * period)
        if period < reference.length or lanes > reference.max_lanes:
            return math.inf
        return max(lanes / (per_slot * period), lanes / math.ceil(per_slot * reference.length))

    options = []
    for slots in range(1, limit + 1):
        divisors = [each for each in range(1, slots + 1) if slots % each == 0]
        best = [min((cost(each, period), period) for period in divisors) for each in references]
        costs = [each for each, _ in best if each < math.inf]
        periods = [period if each < math.inf else slots for each, period in best]
        options.append((len(costs), sum(costs) / max(1, len(costs)), periods))
    most = [each for each in options if each[0] == max(options)[0]]
    least = min(mean for _, mean, _ in most)
    expected = next(periods for _, mean, periods in most if mean <= least + 0.05)
    assert choose_periods(references, limit) == expected


@pytest.mark.exhaustive
def test_a_result_keeps_its_periods_and_an_override_chooses_new_ones():
    result = pl.solve(repeater(0.98))
    assert result.instance.data["limits"] == {"rates": "delivered", "periods": [18, 9]}
    assert "limits" not in result.instance.written
    assert pl.recertify(repeater(0.98), result).is_same_instance
    slower = pl.solve(result.instance.written, overrides={"workload.demands[1].rate": "5 Hz"})
    assert slower.instance.data["limits"]["periods"] == [19, 19]


def test_a_result_is_evaluated_with_its_own_periods():
    result, slower = pl.solve(repeater(0.98)), {"workload.demands[1].rate": "7 Hz"}
    assert pl.evaluate(repeater(0.98), result, overrides=slower).value == 12
    assert pl.recertify(repeater(0.98), result, overrides=slower).violations == ()


@repeated("rate", ["48 Hz", "43.2 Hz", "37 Hz"], quick=["48 Hz"], in_ci=ALL)
def test_strictly_periodic_demands_get_periods_that_can_share_a_qubit(rate):
    """Periods of 52 and 20 slots waste least at 43.2 Hz, but meet every 4 slots."""
    demands = [{"from": "2", "to": "0", "min_fidelity": 0.8, "rate": r} for r in ("17 Hz", rate)]
    data = HEAD | {
        "topology": {"kind": "star", "size": 4, "communication_qubits": 2, "storage_qubits": 0},
        "hardware": {"slot": "1 ms", "swap": "1 ms", "communication_time": "1 s",
                     "link_success": 0.95, "capabilities": [{"fidelity": 0.97, "rate": "400 Hz"}]},
        "protocols": {"fidelity": "decohered"},
        "workload": {"kind": "demands", "demands": demands},
        "limits": {"jitter": "zero"},
    }  # fmt: skip
    assert pl.solve(data).metrics["admitted"] == 2


def test_a_default_swap_of_many_slots_is_a_warning():
    [warning] = input_warnings(pl.load(routers(hardware={"slot": "20 us"})))
    assert warning.field == "hardware.swap"
    assert not input_warnings(pl.load(routers(hardware={"slot": "20 us", "swap": "10 ms"})))


@pytest.mark.exhaustive
def test_explain_names_a_budget_that_admits_the_demand():
    near = {"from": "a", "to": "b", "min_fidelity": 0.8, "rate": "60 Hz", "mandatory": True}
    data = routers(others=[near], min_fidelity=0.7, rate="40 Hz")
    data["protocols"]["distillation"] = []
    result = pl.solve(data, overrides={"topology.qubit_budget": 14})
    assert result.metrics["admitted"] == 1
    budget = int(reasons(result).partition("`topology.qubit_budget` ")[2].split()[0].rstrip("."))
    assert pl.solve(data, overrides={"topology.qubit_budget": budget}).metrics["admitted"] == 2


@pytest.mark.exhaustive
def test_the_rate_suggested_under_a_budget_is_the_highest_admitted():
    """Twelve qubits hold three lanes, although each node alone could hold at least five."""
    budget = {"topology.qubit_budget": 12}
    message = reasons(pl.solve(routers(rate="500 Hz"), overrides=budget))
    rate = float(message.partition("it can get ")[2].split()[0])
    for factor, admitted in ((1.0, 1), (1.05, 0)):
        result = pl.solve(routers(rate=f"{factor * rate} Hz"), overrides=budget)
        assert result.metrics["admitted"] == admitted


@pytest.mark.exhaustive
def test_a_budget_that_limits_the_lanes_gets_an_attainable_rate():
    result = pl.solve(routers(rate="60 Hz"), overrides={"topology.qubit_budget": 12})
    assert result.metrics["admitted"] == 0
    assert "it can get 24.1 Hz" in reasons(result)


@pytest.mark.exhaustive
def test_given_periods_are_used():
    result = pl.solve(routers(20) | {"limits": {"periods": [16]}})
    assert result.metrics["lanes"] == [8]
    short = pl.solve(routers(20) | {"limits": {"periods": [5]}})
    assert "`--set 'limits.periods=null'`" in reasons(short)
    assert pl.solve(short, overrides=["limits.periods=null"]).metrics["admitted"] == 1


def test_periods_that_a_time_limit_cut_short_never_give_an_optimum():
    candidates_on_chain.cache_clear()
    instance = pl.load(repeater(0.98))._prepared(lambda: True)
    answer = initial_solution(instance, Run(Budget(time_limit=60)))
    assert (answer.stopped_by, answer.certificate) == ("time", None)


def test_a_plan_with_too_many_lanes_is_refused():
    plan = pl.solve(routers(20)).plan
    for rate, code in (("200 Hz", "pool-exceeded"), ("1e9 Hz", "rate-missed")):
        evaluated = pl.evaluate(routers(20, rate=rate) | {"limits": {"periods": [8]}}, plan)
        assert {each.code for each in evaluated.violations} == {code}


@pytest.mark.parametrize(("swap_success", "admitted"), [(1.0, 1), (0.5, 0)])
def test_operations_admits_a_demand_only_if_a_single_lane_meets_its_rate(swap_success, admitted):
    data = routers(hardware={"swap_success": swap_success}, min_fidelity=0.75, rate="10 Hz")
    result = pl.solve(data | {"limits": {"periods": [9]}}, "operations")
    assert result.metrics["admitted"] == admitted


@pytest.mark.exhaustive
def test_the_suggested_rate_is_admitted():
    near = {"from": "a", "to": "b", "min_fidelity": 0.8, "rate": "40 Hz", "mandatory": True}
    data = routers(4, others=[near], min_fidelity=0.7, rate="60 Hz")
    message = reasons(pl.solve(data))
    rate = message.partition("it fits at ")[2].split()[0]
    slower = pl.solve(data, overrides={"workload.demands[0].rate": f"{rate} Hz"})
    assert slower.metrics["admitted"] == 2


def test_goodput_is_an_alias_of_throughput_and_rates_can_still_count_attempts():
    instance = pl.load(routers() | {"objective": "goodput"})
    assert instance.objective == "throughput"
    assert "`objective: goodput` is `throughput`" in instance.origin.notes[0]
    result = pl.solve(repeater(0.999), overrides={"limits.rates": "scheduled"})
    assert (
        "Rates count attempts: 10 per second deliver 9.99 pairs."
        in answer_of(result).comparison.note
    )


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"workload.demands[0].confidence": 0.9}, "confidence-undefined"),
        ({"workload.demands[0].confidence": 0.9, "workload.demands[0].window": "1 s",
          "protocols.fidelity": "ideal"}, "confidence-undefined"),
        ({"limits.periods": [4, 4]}, "periods-mismatch"),
        ({"limits.periods": [4], "limits.rates": "scheduled"}, "periods-mismatch"),
        ({"limits.periods": [40], "limits.hyperperiod": 30}, "hyperperiod-too-long"),
        ({"hardware.swap_error": 1}, "out-of-range"),
    ],
)  # fmt: skip
def test_invalid_settings_are_refused(changes, code):
    with pytest.raises(pl.InputError) as caught:
        pl.load(routers(), overrides=changes)
    assert [each.code for each in caught.value.findings] == [code]
