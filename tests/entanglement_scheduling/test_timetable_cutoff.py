"""No protocol of a timetable outlasts the age at which the hardware discards pairs."""

import math
import re

import pytest
from repeats import repeated
from tight_demands import chain

import planner as pl
from planner.models.entanglement_scheduling.protocols.chain_candidates import candidates_on_chain

pytestmark = pytest.mark.usefixtures("in_process")

CUTOFF = 0.02
LIMITS = {
    "cutoff": {"cutoff": "20 ms"},
    "expiry": {"expiry": True, "communication_time": "20 ms"},
}


def repeater(rate, **hardware):
    """Return two links of 20 Hz, which take turns on the repeater's communication qubit."""
    return chain(2, (0.95, 20), (0.5, rate), **hardware) | {"mode": "timetable"}


def longest_protocol(result):
    """Return its seconds."""
    operations = [each for protocol in result.plan.protocols for each in protocol.operations]
    slots = max(each.start + each.duration for each in operations)
    return slots * pl.load(result.instance).hardware.slot


def stated_rate(result):
    (reason,) = pl.explain(result).reasons
    return float(re.search(r"it can get (\S+) Hz", reason.message)[1])


@pytest.mark.parametrize("limit", LIMITS)
def test_generations_are_shortened_to_fit(limit):
    result = pl.solve(repeater(1, **LIMITS[limit]))
    assert result.value == 1
    assert longest_protocol(result) <= CUTOFF
    assert pl.verify(result).ok


@repeated(("links", "link_rate"), [(2, 20), (4, 10)], quick=1, in_ci=2)
def test_the_stated_limit_is_that_of_generations_which_fill_the_cutoff(links, link_rate):
    """A swap takes 1 ms, and odd and even links share the other 19 ms."""
    highest = (1 - math.exp(-link_rate * 0.0095)) ** links / CUTOFF
    hardware = {"cutoff": "20 ms", "slot": "0.5 ms"}
    data = chain(links, (0.97, link_rate), (0.5, 3 * highest), **hardware) | {"mode": "timetable"}
    data["topology"]["length"] = "1 km"

    result = pl.solve(data)
    assert result.value == 0
    assert 0.95 * highest <= stated_rate(result) <= highest


@pytest.mark.exhaustive
@pytest.mark.parametrize(("cutoff", "rate"), [(0.012, 12), (0.003, 1)])
def test_distilling_protocols_are_shortened_to_fit(cutoff, rate):
    """Two generations take turns, for 1.1 or 0.2 mean waits each; no fresh pair is good enough."""
    result = pl.solve(chain(1, (0.9, 200), (0.915, rate), cutoff=f"{cutoff} s"))
    assert result.value == rate
    assert longest_protocol(result) <= cutoff * (1 + 1e-9)


@pytest.mark.exhaustive
def test_a_timetable_is_suggested_if_it_keeps_the_cutoff():
    result = pl.solve(repeater(1, cutoff="20 ms") | {"mode": "reservations"})
    assert "`--set 'mode=timetable'`, it can get 1 Hz" in str(result)


def test_a_rate_of_attempts_is_rejected_with_the_cutoff_as_its_cause():
    """Each generation is given its mean wait of 50 ms."""
    data = repeater(1, cutoff="20 ms", link_success=0.63)
    result = pl.solve(data, overrides=["protocols.fidelity=ideal"])
    (reason,) = pl.explain(result).reasons
    assert "but `hardware.cutoff` discards pairs after 20 ms" in reason.message
    assert "but `hardware.cutoff` discards pairs after 20 ms" in " ".join(str(result).split())


def slow_line(workload, version=2, **hardware):
    """Return three links whose mean wait is 8 slots; a swap takes one."""
    return {
        "problem": "entanglement_scheduling",
        "schema_version": version,
        "mode": "timetable",
        "topology": {"kind": "line", "size": 4, "length": "2 km", "communication_qubits": 2},
        "hardware": {
            "slot": "5 ms",
            "swap": "5 ms",
            "capabilities": [{"fidelity": 0.98, "rate": "25 Hz"}],
            **hardware,
        },
        "workload": workload,
    }


def listed(*rows):
    demands = [
        {"from": source, "to": target, "min_fidelity": 0.8, "rate": f"{rate} Hz"}
        for source, target, rate in rows
    ]
    return {"demands": demands}


def generation_slots(data):
    return [setting.slots for (setting,) in pl.load(data).view.network.settings]


@pytest.mark.parametrize("limit", LIMITS)
def test_version_1_shortens_only_the_generations_that_do_not_fit(limit):
    data = slow_line(listed(("0", "2", 2)), version=1, **LIMITS[limit])
    assert generation_slots(data) == [3, 3, 8]

    result = pl.solve(data)
    assert result.value == 2
    assert result.metrics["success"][0] == pytest.approx((1 - math.exp(-25 * 0.015)) ** 2)
    assert pl.verify(result).ok


@pytest.mark.exhaustive
def test_random_demands_are_served_within_the_cutoff():
    workload = {"kind": "random", "load": "1 Hz", "min_fidelity": 0.8}
    result = pl.solve(slow_line(workload, cutoff="25 ms"))
    drawn = pl.load(slow_line(workload) | {"mode": "reservations"}).view.demands
    assert result.value == pytest.approx(sum(each.requested_rate for each in drawn))
    assert longest_protocol(result) <= 0.025
    assert pl.verify(result).ok


def test_no_generation_is_shortened_for_a_rate_that_is_out_of_reach():
    """Two lanes of 4 slots deliver 39.3 Hz, but one of 3 slots over two links only 4.9 Hz."""
    data = slow_line(listed(("0", "1", 30), ("1", "3", 12)), version=1, cutoff="20 ms")
    assert generation_slots(data | {"protocols": {"fidelity": "decohered"}}) == [4, 8, 8]


def test_shortening_runs_no_protocol_search():
    """Loading has no deadline, and a search can take seconds for each demand."""
    searches = candidates_on_chain.cache_info()
    data = slow_line(listed(("0", "3", 2), ("1", "2", 2)), version=1, cutoff="30 ms")
    assert generation_slots(data) == [5, 5, 5]
    assert candidates_on_chain.cache_info() == searches


def test_links_that_take_turns_on_one_qubit_share_the_cutoff():
    data = slow_line(listed(("0", "2", 2)), version=1, cutoff="35 ms")
    data["topology"]["communication_qubits"] = 1
    assert generation_slots(data) == [3, 3, 8]


@pytest.mark.parametrize(("rate", "slots"), [(5, [4, 4, 4]), (8, [8, 8, 8])])
def test_shortening_for_one_demand_does_not_cost_another_its_rate(rate, slots):
    """Two links deliver 8.9 Hz in 9 slots, or 6.2 Hz in 5; the last repeater has one qubit."""
    data = slow_line(listed(("0", "2", rate), ("0", "3", 0.5)), version=1, cutoff="45 ms")
    nodes = [{"name": str(node), "communication_qubits": 1 + (node == 1)} for node in range(4)]
    links = [{"a": str(node), "b": str(node + 1)} for node in range(3)]
    data["topology"] = {"kind": "graph", "length": "2 km", "nodes": nodes, "links": links}
    assert generation_slots(data | {"protocols": {"fidelity": "decohered"}}) == slots


def test_a_slower_setting_is_shortened_if_the_fast_one_misses_the_fidelity_after_noise():
    """Two fast pairs swap to 0.813, and to 0.785 with the error."""
    settings = [{"fidelity": 0.9, "rate": "200 Hz"}, {"fidelity": 0.98, "rate": "25 Hz"}]
    hardware = {"cutoff": "20 ms", "capabilities": settings, "swap_error": 0.05}
    data = slow_line(listed(("0", "2", 1)), version=1, **hardware)
    network = pl.load(data | {"protocols": {"fidelity": "decohered"}}).view.network
    assert [slow.slots for _, slow in network.settings] == [3, 3, 8]


def test_a_cutoff_does_not_change_random_demands():
    workload = {"kind": "random", "load": "5 Hz", "min_fidelity": 0.6, "served_by": "swaps"}
    drawn = [
        pl.load(
            repeater(1, **hardware) | {"workload": workload, "mode": "reservations"}
        ).view.demands
        for hardware in ({}, {"cutoff": "20 ms"})
    ]
    assert drawn[0] == drawn[1]


def attempts(*rows):
    """Return demands for attempts on a line; over two links, a protocol just fits the cutoff."""
    data = chain(4, (0.99, 100), (0.6, 1), slot="10 ms", swap="10 ms", cutoff="30 ms")
    demands = [
        {"from": source, "to": target, "min_fidelity": 0.6, "rate": f"{rate} Hz"}
        for source, target, rate in rows
    ]
    return data | {"workload": {"demands": demands}, "protocols": {"fidelity": "ideal"}}


@pytest.mark.parametrize("method", ["pts_pb", "rcpsp_pb"])
def test_pauses_count_towards_the_cutoff(method):
    data = attempts(("b", "c", 50), ("c", "e", 12.5), ("c", "e", 6.25))
    paused = pl.solve(data, method=method, overrides=["hardware.cutoff=1 s"])
    assert {each.code for each in pl.evaluate(data, paused.plan).violations} == {"cutoff-exceeded"}

    result = pl.solve(data, method=method)
    assert result.value >= 50
    assert not result.violations


@pytest.mark.exhaustive
@pytest.mark.parametrize(("cutoff", "admitted"), [("30 ms", 1), ("29 ms", 0)])
def test_free_operation_times_keep_the_cutoff(cutoff, admitted):
    overrides = [f"hardware.cutoff={cutoff}"]
    result = pl.solve(attempts(("a", "c", 12.5)), method="operations", overrides=overrides)
    assert result.metrics["admitted"] == admitted
