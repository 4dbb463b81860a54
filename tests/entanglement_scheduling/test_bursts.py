"""Links with `burst` and `attempt`: memories that blind each other, and complete attempts."""

import re
from ast import literal_eval
from itertools import product

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.entanglement_scheduling.costs.bursts import promised
from planner.models.entanglement_scheduling.input.dead_time import kept_share
from planner.models.entanglement_scheduling.input.topology import Burst
from planner.models.entanglement_scheduling.plan import (
    Link,
    Protocol,
    Reservation,
    ReservationPlan,
    SchedulePlan,
)
from planner.models.entanglement_scheduling.protocols.chain import chain_of, network_of
from planner.models.entanglement_scheduling.protocols.fitted.layouts import Target
from planner.models.entanglement_scheduling.protocols.fitted.swap_selection import (
    Generation,
    swap_protocol,
)
from planner.models.entanglement_scheduling.protocols.fitted.swaps import fit
from planner.models.entanglement_scheduling.protocols.quality import assess
from planner.models.entanglement_scheduling.reporting.causes import CUT_SHORT
from planner.solvers.entanglement_scheduling.search.reservations.greedy import plain_plan

pytestmark = pytest.mark.usefixtures("in_process")

BURST = {"blinded": 3, "direct": [0.5, 0.5], "swapped": 0.25, "timetable": 0.5}
"""Memories on one link keep 1, 1/2, 1/4, 1/8 and 9/16 of their rate; with swaps, 1, 3/4, ..."""
ATTEMPT = {"mean": "1 ms", "successful": "1 ms", "recovery": "1 ms"}


def network(links, demands, qubits=4, mode="reservations", budget=None, **link):
    """Return links of 400 Hz per memory; links and the ends of demands are pairs of letters."""
    fields = {"fidelity": 0.99, "rate": "400 Hz", "delay": "1 us", "burst": BURST} | link
    topology = {
        "links": [{"a": a, "b": b, **fields} for a, b in links],
        "communication_qubits": qubits,
        "storage_qubits": 0,
    }
    if budget:
        topology["qubit_budget"] = budget
    listed = [
        {"from": a, "to": b, "min_fidelity": 0.7, "rate": f"{rate} Hz"} for (a, b), rate in demands
    ]
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "mode": mode,
        "topology": topology,
        "hardware": {"swap": "1 us", "slot": "1 ms", "communication_time": "1000 s"},
        "workload": {"demands": listed},
    }


def reserved(*rows):
    """Return a plan of one (links, memories, reverse) per demand."""
    reservations = tuple(
        Reservation(demand=j, links=links, settings=(0,) * len(links), memories=m, reverse=reverse)
        for j, (links, m, reverse) in enumerate(rows)
    )
    return ReservationPlan(reservations=reservations)


def rates_of(data, plan):
    return list(pl.evaluate(data, plan).metrics["delivered_rate"])


def script_plan(result, folder):
    (path,) = pl.export(result, "sequence", folder / "run.py")
    return literal_eval(path.read_text().split("\nPLAN = ")[1].split("\nif __name__")[0])


def test_the_recurrence_matches_a_simulated_detector():
    rng = np.random.default_rng(0)
    blind_until = np.zeros(100_000)
    burst = Burst(**BURST)
    for place in range(9):
        is_ready = blind_until <= place
        assert kept_share(burst, 0.4, 1, place) == pytest.approx(is_ready.mean(), abs=0.007)
        blind_until[is_ready & (rng.random(len(is_ready)) < 0.4)] = place + 4


def test_barrett_kok_needs_two_ready_detectors_but_saves_second_rounds():
    burst = Burst(**BURST, second_rounds=0.4)
    assert kept_share(burst, 0.5, 1, ahead=1) == pytest.approx(0.25 / 0.8)


def test_reservations_of_one_link_share_a_burst_only_in_the_same_direction():
    data = network(["ab"], [("ab", 1)] * 3, qubits=5)
    plan = reserved(((0,), 2, False), ((0,), 1, True), ((0,), 2, False))
    assert rates_of(data, plan) == pytest.approx([600, 400, 150])


@pytest.mark.parametrize(("reverse", "rate"), [(False, 600), (True, 760)])
def test_each_direction_has_its_own_click_chance(reverse, rate):
    data = network(["ab"], [("ab", 1)], burst=BURST | {"direct": [0.5, 0.1]})
    assert rates_of(data, reserved(((0,), 2, reverse))) == pytest.approx([rate])


def test_a_route_with_swaps_has_its_own_burst_unless_its_delays_differ():
    demands, plan = [("ab", 1), ("ac", 1)], reserved(((0,), 2, False), ((0, 1), 2, False))
    data = network(["ab", "bc"], demands, qubits=8)
    slower = network(["ab", "bc"], demands, qubits=8, burst=None, rate="350 Hz")
    assert rates_of(data, plan) == pytest.approx([600, rates_of(slower, plan)[1]])

    unblinded = network(["ab", "bc"], demands, qubits=8, burst=None)
    for each in (data, unblinded):
        each["topology"]["links"][1]["delay"] = "2 us"
    assert rates_of(data, plan)[1] == pytest.approx(rates_of(unblinded, plan)[1])


def test_a_speedup_below_one_slows_only_reservations_of_one_link():
    demands, plan = [("ab", 1), ("ac", 1)], reserved(((0,), 1, False), ((0, 1), 1, False))
    plain = network(["ab", "bc"], demands, burst=None)
    slowed = network(["ab", "bc"], demands, burst=None, speedup=[0.8, 1])
    assert rates_of(slowed, plan) == pytest.approx([320, rates_of(plain, plan)[1]])


@pytest.mark.parametrize(("others", "promise"), [(1, 190), (2, 95), (3, 47.5), (4, 47.5)])
def test_a_reservation_is_promised_the_worst_place_in_its_burst(others, promise):
    data = network(["ab"], [("ab", 200), ("ab", 1)], qubits=8)
    result = pl.evaluate(data, reserved(((0,), 1, False), ((0,), others, False)))
    (violation,) = result.violations
    assert (violation.code, violation.amount) == ("rate-missed", pytest.approx(200 - promise))


def test_other_memories_do_not_lower_the_promise_of_a_route_with_swaps():
    view = pl.load(network(["ab", "bc"], [("ac", 1)])).view
    (swapped,) = reserved(((0, 1), 1, False)).reservations
    assert promised(view, swapped, others=2) == promised(view, swapped)


def test_the_array_form_counts_the_other_memories_of_a_burst():
    data = network(["ab"], [("ab", 180), ("ab", 1)])
    first = (0,), 1, False
    seconds = first, ((0,), 2, False), ((0,), 2, True)
    plans = [reserved(first), *(reserved(first, second) for second in seconds)]
    form = pl.evaluator(data, around=plans[1])
    scores = form(np.array([form.array(plan) for plan in plans]))
    assert scores.feasible.tolist() == [True, True, False, True]


def test_demands_on_other_links_do_not_enlarge_a_reservation():
    """Each demand needs one memory, although the detours of the others cross its link."""
    ends = ["ha", "hb", "hc"]
    result = pl.solve(network([*ends, "ab", "bc"], [(pair, 370) for pair in ends], qubits=3))
    assert list(result.metrics["delivered_rate"]) == pytest.approx([400] * 3)


def test_two_of_three_demands_on_one_link_get_a_direction_each():
    result = pl.solve(network(["ab"], [("ab", 370)] * 3))
    assert sorted(each.reverse for each in result.plan.reservations) == [False, True]
    assert result.status == "optimal"


def test_a_rejection_names_the_shared_detectors():
    """A third demand has qubits left, but would halve the rate of an admitted one."""
    result = pl.solve(network(["ab"], [("ab", 370)] * 2 + [("ab", 1)], qubits=3))
    assert result.value == 740
    assert (
        "Standing reservations on 1 candidate route fit, but would share detectors with admitted "
        "demands, and slow them."
    ) in [reason.message for reason in pl.explain(result).reasons]


def test_unused_memories_blind_no_reservation():
    """Two memories in a burst are promised 190 Hz each; the last of four would get 47.5 Hz."""
    result = pl.solve(network(["ab"], [("ab", 180)] * 4))
    assert (result.status, result.metrics["admitted"]) == ("optimal", 4)


@pytest.mark.parametrize(("rate", "admitted"), [(370, 2), (180, 4)])
def test_plain_reservations_use_both_directions_of_a_link(rate, admitted):
    instance = pl.load(network(["ab"], [("ab", rate), ("ba", rate)] * 2))
    result = pl.evaluate(instance, plain_plan(instance.view, range(4)))
    assert (result.metrics["admitted"], result.violations) == (admitted, ())


def test_a_plain_reservation_does_not_slow_the_earlier_ones():
    view = pl.load(network(["ab"], [("ab", 370), ("ba", 370), ("ab", 1)])).view
    assert plain_plan(view, range(3)).demand.tolist() == [0, 1]


def most_twins(rates, qubits):
    """Return how many demands one link serves, by trying all sizes and directions."""
    shares = [1, 1 / 2, 1 / 4, 1 / 8, 9 / 16, 17 / 32]

    def is_served(rate, size, load):
        worst = min(sum(shares[place : place + size]) for place in range(load - size + 1))
        return 0.95 * 400 * worst >= rate

    most = 0
    choices = list(product(range(qubits + 1), (0, 1)))
    for plan in product(choices, repeat=len(rates)):
        loads = [sum(size for size, own_end in plan if own_end == end) for end in (0, 1)]
        if sum(loads) <= qubits:
            admitted = [(r, m, loads[end]) for r, (m, end) in zip(rates, plan, strict=True) if m]
            if all(is_served(*each) for each in admitted):
                most = max(most, len(admitted))
    return most


@repeated("seed", range(40), quick=2, in_ci=15)
def test_demands_on_one_link_match_brute_force(seed):
    rng = np.random.default_rng(seed)
    rates, qubits = rng.choice([40, 90, 130, 180, 250, 370, 500], 4).tolist(), 4 + seed % 3
    data = network(["ab"], [("ab", rate) for rate in rates], qubits) | {"objective": "demands"}
    result = pl.solve(data)
    assert (result.status, result.value) == ("optimal", most_twins(rates, qubits))


def test_small_demands_share_a_burst():
    result = pl.solve(network(["ab"], [("ab", 45)] * 4))
    assert (result.status, result.metrics["admitted"]) == ("optimal", 4)


def test_a_script_reserves_links_at_their_blinded_rates(tmp_path):
    result = pl.solve(network(["ab"], [("ab", 500)]))
    (reservation,) = script_plan(result, tmp_path)["reservations"]
    assert (reservation["memories"], reservation["hops"][0]["rate"]) == (2, pytest.approx(300))


@pytest.mark.parametrize(
    ("qubits", "budget", "share"), [(1, None, 1), (2, None, 3 / 4), (1, 6, 7 / 12), (1, 5, 3 / 4)]
)
def test_a_timetable_is_sized_for_the_largest_burst(qubits, budget, share):
    data = network(["ab"], [("ab", 1)], qubits, budget=budget)
    ((setting,),) = pl.load(data).view.network.settings
    assert (setting.rate, setting.stated_rate) == pytest.approx((400 * share, 400))


@pytest.mark.parametrize(
    ("lanes", "shares"), [(1, [3 / 4, 1, 7 / 12]), (2, [15 / 32, 3 / 4, 15 / 32])]
)
def test_few_lanes_limit_a_burst_to_the_demands_that_may_cross_its_link(lanes, shares):
    data = network(["ab", "bc", "cd", "de", "ec"], [("ab", 1), ("ac", 1), ("de", 1)])
    settings = pl.load(data | {"limits": {"lanes": lanes}}).view.network.settings
    assert [setting.share for (setting,) in settings[:3]] == pytest.approx(shares)


def test_a_timetable_with_few_of_many_memories_gets_their_full_rate(tmp_path):
    """A burst of all four memories would leave 188 Hz each, so that two demands fit."""
    ends = ["ha", "hb", "hc", "hd"]
    data = network(ends, [(pair, 350) for pair in ends], mode="timetable", attempt=ATTEMPT)
    result = pl.solve(data)
    assert list(result.metrics["lanes"]) == [1] * 4
    again = pl.evaluate(data, result)
    assert (again.value, again.violations) == (1400, ())


@pytest.mark.parametrize("link_success", ["fitted", 0.35])
def test_a_rejected_demand_does_not_cost_the_others_their_few_lanes(link_success):
    """One memory gives 400 Hz, so the hub serves four demands, or the fifth with all its qubits."""
    ends = ["ha", "hb", "hc", "hd"]
    demands = [*((pair, 350) for pair in ends), ("he", 600)]
    data = network([*ends, "he"], demands, mode="timetable", attempt=ATTEMPT)
    data["hardware"]["link_success"] = link_success
    result = pl.solve(data)
    assert (result.value, list(result.metrics["lanes"])) == (1400, [1] * 4)
    assert pl.verify(result).ok

    answer = " ".join(str(result).split())
    assert "at most 1 parallel attempt per demand" in answer
    assert "h-e (600 Hz): it can be served alone" in answer
    assert CUT_SHORT not in answer


@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_a_rejected_demand_does_not_enlarge_the_bursts_on_its_route():
    """Beside the first demand, a memory of h-a or h-b would keep 300 of its 400 Hz."""
    ends = ["ha", "hb", "hc", "hd"]
    demands = [("ab", 150), *((pair, 350) for pair in ends)]
    data = network(ends, demands, mode="timetable", attempt=ATTEMPT)
    result = pl.solve(data)
    assert (result.value, list(result.metrics["lanes"])) == (1400, [1] * 4)
    assert pl.verify(result).ok
    assert pl.evaluate(data, result).value == 1400
    forbidden = pl.evaluate(data | {"limits": {"without_lanes": [0, 1]}}, result)
    assert [each.code for each in forbidden.violations] == ["rate-missed"]

    answer = " ".join(str(result).split())
    assert "1 demand rejected outright" in answer
    assert result.bound_scope == "offered protocols, periods and lanes"
    assert "a-b (150 Hz): it can be served alone" in answer
    assert CUT_SHORT not in answer


def test_a_mandatory_demand_keeps_its_lanes():
    ends = ["ha", "hb", "hc", "hd"]
    demands = [("ab", 150), *((pair, 350) for pair in ends)]
    data = network(ends, demands, mode="timetable", attempt=ATTEMPT)
    data["workload"]["demands"][0]["mandatory"] = True
    assert 0 in pl.solve(data).plan.demand


@pytest.mark.exhaustive
def test_mandatory_demands_that_do_not_fit_together_keep_their_lanes():
    ends = ["ha", "hb", "hc", "hd"]
    demands = [("ab", 150), *((pair, 350) for pair in ends)]
    data = network(ends, demands, mode="timetable", attempt=ATTEMPT)
    for demand in data["workload"]["demands"]:
        demand["mandatory"] = True
    result = pl.solve(data)
    assert result.status == "infeasible"
    assert "without_lanes" not in result.instance.data["limits"]


def test_a_demand_without_lanes_cannot_be_admitted():
    (violation,) = timetable([10], [0], 1, lanes=1, without_lanes=[0]).violations
    assert violation.code == "rate-missed"
    assert "`limits.without_lanes`" in violation.where


@pytest.mark.exhaustive
def test_the_planner_adds_no_demand_to_those_that_the_user_rejects():
    ends = ["ha", "hb", "hc", "hd"]
    demands = [("ab", 150), *((pair, 350) for pair in ends), ("cd", 150)]
    data = network(ends, demands, mode="timetable", attempt=ATTEMPT)
    data["limits"] = {"without_lanes": [5]}
    result = pl.solve(data)
    assert result.instance.data["limits"]["without_lanes"] == [5]
    assert pl.evaluate(data, result).violations == ()


def test_a_demand_that_the_user_rejects_is_not_blamed_on_others():
    data = network(["ab"], [("ab", 100)], mode="timetable", attempt=ATTEMPT)
    result = pl.solve(data | {"limits": {"without_lanes": [0]}})
    for text in (result, pl.explain(result)):
        assert "`limits.without_lanes` rejects it" in " ".join(str(text).split())


@pytest.mark.parametrize(
    "limits", [{"without_lanes": [1]}, {"without_lanes": [0], "rates": "scheduled"}]
)
def test_without_lanes_must_name_demands_that_have_lanes(limits):
    data = network(["ab"], [("ab", 100)], mode="timetable")
    with pytest.raises(pl.InputError, match=r"periods-mismatch.*limits\.without_lanes"):
        pl.load(data | {"limits": limits})


def test_a_plan_with_more_lanes_than_the_limit_misses_its_rate():
    (violation,) = timetable([50], [0], 1, lanes=1).violations
    assert violation.code == "rate-missed"
    assert "`limits.lanes`" in violation.where


def timetable(rates, starts, duration, attempt=ATTEMPT, **limits):
    """Evaluate one generation per demand in a period of 10 ms."""
    data = network(["ab"], [("ab", rate) for rate in rates], mode="timetable", attempt=attempt)
    data["hardware"]["link_success"] = "fitted"
    data["limits"] = {"periods": [10] * len(rates), **limits}
    generation = Link(start=0, duration=duration, link=0, setting=0, stored=(False, False))
    plan = SchedulePlan(
        demand=np.arange(len(rates)),
        protocol=np.zeros(len(rates), int),
        start=np.array(starts),
        protocols=(Protocol(operations=(generation,)),),
    )
    return pl.evaluate(data, plan)


@pytest.mark.parametrize(
    ("rates", "starts", "success"),
    [
        ([10], [0], [0.4]),
        ([30], [0], [0.3]),
        ([10, 10], [0, 0], [0.3] * 2),
        ([10, 10], [0, 5], [0.4] * 2),
    ],
)
def test_only_generations_that_start_together_blind_each_other(rates, starts, success):
    """Lanes are sized for four memories, whose attempts succeed with 0.1875 instead of 0.4."""
    result = timetable(rates, starts, 1, ATTEMPT | {"recovery": "0 s"})
    assert list(result.metrics["success"]) == pytest.approx(success)


def test_a_burst_shrinks_as_its_memories_succeed():
    """After the first attempt, the other memory still waits with 0.7, and then both keep 3/4."""
    result = timetable([40], [0], 2, ATTEMPT | {"recovery": "0 s"})
    assert result.metrics["success"][0] == pytest.approx(1 - 0.7 * (1 - 0.4 * (0.3 + 0.7 * 0.75)))


def test_lanes_are_sized_for_the_shrinking_burst():
    """Two attempts of two lanes give 106.2 Hz, and 102 Hz if both were like the first."""
    attempt = ATTEMPT | {"recovery": "0 s"}
    data = network(["ab"], [("ab", 106)], 2, "timetable", attempt=attempt)
    data["hardware"] |= {"link_success": "fitted", "cutoff": "2 ms"}
    result = pl.solve(data | {"limits": {"periods": [10]}})
    assert result.value == 106
    assert result.metrics["delivered_rate"] == pytest.approx([2 * 0.531 / 0.01])


@pytest.mark.parametrize(("rejected", "success"), [([], [0.51, 0.531]), ([0], [0.531, 0.531])])
def test_a_link_of_several_demands_is_sized_as_if_its_burst_did_not_shrink(rejected, success):
    """Both demands cross the first link, where two attempts then give 1 - 0.7 x 0.7."""
    attempt = ATTEMPT | {"recovery": "0 s"}
    data = network(["ab", "bc"], [("ab", 10), ("ac", 10)], 2, "timetable", attempt=attempt)
    view = pl.load(data | {"limits": {"lanes": 2, "without_lanes": rejected}}).view
    found = [settings[0].success_in(2, view.slot) for settings in view.network.settings]
    assert found == pytest.approx(success)


@pytest.mark.parametrize("seed", range(4))
def test_fitted_generations_are_the_shortest_that_reach_their_success(seed):
    rng = np.random.default_rng(seed)
    link = {"attempt": SHORT_FAILURES, "rate": f"{rng.integers(20, 400)} Hz"}
    data = network(["ab"], [("ab", 1)], int(rng.integers(2, 12)), **link)
    data["hardware"]["link_success"] = "fitted"
    chain = chain_of(pl.load(data).view.network, [0], 0)
    ((setting,),) = chain.settings
    chances = [setting.success_in(slots, 1e-3) for slots in range(2000)]

    targets = rng.uniform(0.05, 0.99, 20)
    shortest = np.searchsorted(chances, targets).tolist()
    fitted = fit(chain, Target(0.7, decoheres=True), targets[:, None])
    assert fitted.duration[:, 0, 0].tolist() == shortest
    needed_slots = -np.log1p(-targets) / (setting.hazard * 1e-3)
    assert [setting.slots_for(needed, 1e-3) for needed in needed_slots] == shortest

    # Bounds rely on no generation being faster than `peak_hazard`.
    assert (chances <= -np.expm1(-setting.peak_hazard * 1e-3 * np.arange(2000)) + 1e-12).all()


def test_a_burst_does_not_make_pairs_younger():
    """A memory that is not blinded has its pair sooner, so the pair waits longer."""
    fidelities = []
    for burst in (BURST, None):
        data = network(["ab"], [("ab", 1)], mode="timetable", attempt=ATTEMPT, burst=burst)
        data["hardware"] |= {"communication_time": "50 ms", "link_success": "fitted"}
        generation = Link(start=0, duration=9, link=0, setting=0, stored=(False, False))
        view = pl.load(data | {"limits": {"periods": [10]}}).view
        fidelities.append(assess(view.network, Protocol(operations=(generation,)), 0, 1).decohered)
    assert fidelities[0] == pytest.approx(fidelities[1])
    assert fidelities[0] < 0.85


def test_fitted_protocols_reach_their_fidelity_without_a_burst_too():
    data = network(["ab"], [("ab", 100)], mode="timetable", attempt=ATTEMPT)
    data["hardware"]["communication_time"] = "50 ms"
    chain = chain_of(pl.load(data | {"mode": "reservations"}).view.network, [0], 0)
    fitted = fit(chain, Target(0.7, decoheres=True), np.array([[0.8]]))
    generation = Generation(0, int(fitted.duration[0, 0, 0]), 0, [False, False])
    quality = assess(network_of(chain), swap_protocol(chain, [generation]), 0, 1)
    assert 0.25 + 0.75 * fitted.werner[0, 0] == pytest.approx(quality.decohered)


def test_rested_memories_make_one_more_attempt():
    assert list(timetable([10, 10], [0, 1], 1).metrics["success"]) == pytest.approx([0.64, 0.4])


def test_failed_attempts_can_be_shorter_than_successful_ones():
    """Half succeed and a failure takes 1 ms, so 0.5 + 3.5 attempts begin in time."""
    result = timetable([10], [0], 5, {"mean": "1.25 ms", "successful": "1.5 ms"})
    assert result.metrics["success"][0] == pytest.approx(1 - 0.5**4)


SHORT_FAILURES = {"mean": "1.25 ms", "successful": "1.5 ms"}


def test_lanes_are_sized_for_short_failures_too(tmp_path):
    """Four attempts give 93.75 Hz per lane, and three of 1.5 ms would give 87.5 Hz."""
    data = network(["ab"], [("ab", 93)], 1, "timetable", attempt=SHORT_FAILURES, burst=None)
    data["hardware"]["link_success"] = "fitted"
    result = pl.solve(data | {"limits": {"periods": [10]}})
    (generation,) = result.plan.protocols[0].operations
    assert (result.value, generation.duration) == (93, 5)

    (step,) = (step for step in script_plan(result, tmp_path)["steps"] if step["kind"] == "link")
    assert (1 - step["rate"] * step["attempt"]) ** 3 == pytest.approx(0.5**4)


@pytest.mark.exhaustive
def test_the_stated_limit_is_what_a_timetable_delivers():
    def solve(rate):
        attempt = {"mean": "1.1 ms", "successful": "2 ms"}
        burst = BURST | {"direct": [0.1, 0.1], "timetable": 0.1}
        data = network(
            ["ab", "bc"], [("ac", rate)], 4, "timetable", attempt=attempt, burst=burst, rate="20 Hz"
        )
        data["hardware"]["communication_time"] = "60 ms"
        return pl.solve(data)

    (reason,) = pl.explain(solve(30)).reasons
    limit = float(re.search(r"it can get (\S+) Hz at fidelity 0.7\b", reason.message)[1])
    served = solve(limit)
    assert served.value == limit
    assert limit <= served.metrics["delivered_rate"][0] <= 1.1 * limit
    assert solve(1.1 * limit).value == 0


def test_a_generation_lasts_at_least_a_successful_attempt():
    attempt = {"mean": "2 ms", "successful": "3 ms"}
    result = pl.solve(network(["ab"], [("ab", 20)], 1, "timetable", attempt=attempt))
    (generation,) = result.plan.protocols[0].operations
    assert generation.duration >= 3


def test_a_script_generates_with_the_predicted_success(tmp_path):
    plan = script_plan(timetable([10], [0], 1), tmp_path)
    (step,) = (step for step in plan["steps"] if step["kind"] == "link")
    assert (step["attempt"], step["rate"]) == pytest.approx((1e-3, 640))


def test_a_script_generates_with_the_success_of_a_shrinking_burst(tmp_path):
    plan = script_plan(timetable([40], [0], 2, ATTEMPT | {"recovery": "0 s"}), tmp_path)
    step = next(step for step in plan["steps"] if step["kind"] == "link")
    assert 1 - (1 - step["rate"] * step["attempt"]) ** 2 == pytest.approx(0.531)
