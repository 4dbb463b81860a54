"""Orders, proofs and methods against enumeration, and against rules checked on the clock."""

import random
from itertools import combinations, permutations
from pathlib import Path

import numpy as np
import pytest
from random_instances.passing_order import draw
from reference_optima.passing_order import optimum
from repeats import ALL, repeated

import planner as pl
from planner.models.passing_order import check_certificate, evaluate
from planner.models.passing_order.certificate import CasesCertificate, bottleneck_bound, event_heads
from planner.models.passing_order.plan import OrdersPlan
from planner.models.passing_order.table import table, timeline, waited_for
from planner.solvers.contract import Budget, Run
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.passing_order import by_cpsat
from planner.solvers.passing_order.booking import Bookings, conflicts_in
from planner.solvers.passing_order.by_cpsat import build
from planner.solvers.passing_order.search import Search

SHIPPED = Path(__file__).parents[2] / "instances" / "passing_order"
TEXT = "Agent 0: (1,0)->(1,1)->(1,2)->(1,3)->\r\nAgent 1: (0, 2)->(0,2)->(0,2)->(1,2)->(2,2)\n"
YAML = """statistics: {cost: 7}
schedule:
  agent0: [{x: 0, y: 1, t: 0}, {x: 1, y: 1, t: 1}, {x: 2, y: 1, t: 2}, {x: 3, y: 1, t: 3}]
  agent1: [{x: 2, y: 0, t: 0}, {x: 2, y: 1, t: 3}, {x: 2, y: 2, t: 4}]
"""


def fleet(*paths, each=(), **more):
    """A path is like `a2 bc1`: 2 s in a, then 1 s in b and c."""
    legs = [[{"places": list(w[:-1]), "time": f"{w[-1]} s"} for w in p.split()] for p in paths]
    robots = [{"name": f"r{at}", "path": path, **dict(each)} for at, path in enumerate(legs)]
    head = {"problem": "passing_order", "schema_version": 1, "name": "fleet"}
    return pl.load({**head, "robots": robots, **more})


def by_cpsat_alone(instance):
    run = Run(Budget(workers=1))
    search = Search(instance.view, run)
    cost = None if search.is_closed else solve_cpsat(build(search), run=run).objective
    return cost and instance.view.objective(cost)


def assert_keeps_the_rules(instance, plan):
    columns = [column.values.tolist() for column in table(instance, plan).columns]
    rows = [(*row[:3], np.nan_to_num(row[3], nan=1e9)) for row in zip(*columns, strict=True)]
    for place in set(columns[0]):
        stays, rule = [row[1:] for row in rows if row[0] == place], instance.places.get(place)
        if rule and rule.following:
            for a, b in combinations(stays, 2):
                assert a[0] == b[0] or min(b[1] - a[1], b[2] - a[2]) >= instance.headway
            continue
        for _, now, _ in stays:
            inside = {robot for robot, a, b in stays if a <= now < b + instance.clearance}
            assert len(inside) <= (rule.robots if rule else 1)


@pytest.mark.parametrize("seed", [0, *(pytest.param(s, marks=pytest.mark.slow) for s in (1, 2, 3))])
def test_cases_and_cpsat_agree_with_all_orders(seed):
    rng = np.random.default_rng(seed)
    for _ in range(200 if seed else 40):
        instance = pl.load(draw(rng))
        best, result = optimum(instance), pl.solve(instance, "rebook")
        assert (result.value, by_cpsat_alone(instance)) == (best, best)
        assert result.status == ("infeasible" if best is None else "optimal")
        if best is not None:
            assert_keeps_the_rules(instance, result.plan)
            bars, lost = timeline(instance, result.plan), 3 * result.metrics["mean_wait"]
            assert (bars.end - bars.start) @ bars.group == pytest.approx(lost)
            assert sum(dict(waited_for(instance, result.plan)).values()) == pytest.approx(lost)


@repeated("seed", range(8), quick=2, in_ci=ALL)
def test_booking_never_locks_robots_that_come_and_go(seed):
    rng = np.random.default_rng(seed)
    legs = ["".join(rng.choice(list("abcdef"), 1 + at % 2)) + str(1 + at % 7) for at in range(40)]
    instance = fleet(
        *(" ".join(legs[at : at + 5]) for at in range(0, 40, 5)),
        places={"a": {"following": True}, "b": {"robots": 2}},
        clearance=f"{seed % 2} s",
        headway=f"{seed % 3} s",
        swaps=False,
        waiting="inside" if seed < 6 else "between",
    )
    search = Search(instance.view, Run())
    search.book_all(1)
    assert_keeps_the_rules(instance, search.plan)
    view, bookings = instance.view, Bookings(instance.view, search.heads, search.times)
    bookings.sweep(random.Random(seed), lambda: False)
    assert view.cost(bookings.times) <= search.cost
    assert not any(
        list(conflicts_in(view, bookings.times, *each)) for each in view.stays_in.items()
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "value"),
    [
        (["waiting=between"], 55),
        (["waiting=inside", "swaps=true"], 63),
        (["objective=mean_arrival"], 265 / 6),
    ],
)
def test_cpsat_alone_solves_the_job_shop_of_fisher_and_thompson(changes, value):
    assert by_cpsat_alone(pl.load(SHIPPED / "ft06.yaml", overrides=changes)) == value


def test_rebooking_lets_the_quick_robots_go_first():
    search = Search(fleet("a9", "1 a1", "2 a1").view, Run())
    search.book_all(1)
    first = search.cost
    search.improve(1.0)
    assert (first, search.cost) == (9 + 10 + 11, 2 + 3 + 12)


def test_cpsat_finds_a_first_plan_for_a_large_fleet(monkeypatch):
    monkeypatch.setattr(by_cpsat, "FEW_PAIRS", 0)
    for step in ("begin", "prove"):
        monkeypatch.setattr(Search, step, lambda *_: None)
    assert by_cpsat.solve(pl.load(SHIPPED / "aisle.yaml"), Run(Budget(workers=1))).objective == 11


def test_both_orders_of_the_crossing_and_one_that_lacks_a_robot():
    instance = pl.load(SHIPPED / "crossing.yaml")
    orders = ["r1", "r2"], ["r2", "r1"], ["r1", "r3"]
    one, other, broken = (evaluate(instance, OrdersPlan(orders={"crossing": o})) for o in orders)
    assert (one.metrics["arrivals"], other.metrics["arrivals"]) == ([5, 7], [9, 6])
    assert [(v.code, v.where) for v in broken.violations] == [
        ("order-incomplete", "crossing lacks r2")
    ]


def test_a_deadlock_is_named_by_robots_and_places():
    result = pl.solve(SHIPPED / "aisle.yaml", "planned")
    where = "tug waits for picker at middle; picker waits for tug at east"
    assert [(v.code, v.where) for v in result.violations] == [("deadlock", where)]
    assert where in pl.report(result)


def test_swaps_and_rotations():
    inside = {"starts_inside": True}
    swap, rotation = ("a1 b1", "b1 a1"), ("a1 b1", "b1 c1", "c1 a1")
    result = pl.solve(fleet(*swap, each=inside, swaps=True), "rebook")
    assert (result.value, result.metrics["swaps"]) == (2, 1)
    assert "pass through each other" in result.warnings[0].message
    assert pl.solve(fleet(*swap, each=inside, swaps=False), "rebook").status == "infeasible"
    assert pl.solve(fleet(*rotation, each=inside, swaps=False), "rebook").value == 2
    (why,) = pl.solve(fleet(*rotation, each=inside, clearance="1 ms"), "rebook").why
    assert why.where.count("waits for") == 3


@pytest.mark.parametrize(
    ("rule", "value"), [({}, 15), ({"robots": 2}, 9), ({"following": True}, 12)]
)
def test_robots_overtake_in_halls_but_not_in_lanes(rule, value):
    more = {"places": {"a": rule}, "headway": "1 s", "objective": "makespan"}
    assert pl.solve(fleet("a9", "1 a2", "1 a2", "1 a2", **more), "rebook").value == value


def test_one_door_for_many_is_bounded_by_the_place():
    assert pl.solve(fleet(*["a2"] * 99, clearance="1 s"), "first_come").status == "optimal"


@pytest.mark.parametrize(
    ("paths", "objective", "value"),
    [
        (["1 a9"] * 16, "mean_arrival", 10 + 2 * 7.5),
        (["1 a9"] * 30, "mean_arrival", 10 + 2 * 14.5),
        (["1 a9"] * 30, "makespan", 10 + 2 * 29),
        (["1 a9", "1 b9"] * 16, "mean_arrival", 10 + 2 * 7.5),
        ([f"{9 - at} a{at + 1}" for at in range(9)], "makespan", 10 + 2 * 8),
    ],
)
def test_lanes_are_bounded_by_their_headway(paths, objective, value):
    lanes = {path[2]: {"following": True} for path in paths}
    result = pl.solve(fleet(*paths, places=lanes, headway="2 s", objective=objective))
    assert (result.status, result.value, result.bound_verified) == ("optimal", value, True)


@pytest.mark.parametrize("seeds", [range(20), pytest.param(range(20, 600), marks=pytest.mark.slow)])
def test_no_order_beats_the_queues_at_lanes(seeds):
    for seed in seeds:
        rng = np.random.default_rng(seed)
        lanes = {name: {"following": True} for name in "ab"}
        instance = pl.load(draw(rng) | {"places": lanes, "headway": f"{seed % 6} s"})
        if (best := optimum(instance)) is not None:
            view = instance.view
            for places in permutations(view.stays_in, 2):
                assert view.objective(bottleneck_bound(view, event_heads(view), places)) <= best


@pytest.mark.parametrize("place", ["b", "unknown"])
def test_a_hall_is_no_bottleneck(place):
    instance = fleet("a1 b1", "a1 b1", places={"b": {"robots": 2}})
    checked = check_certificate(instance, CasesCertificate(value=2.5, bottlenecks=[place]))
    assert [each.code for each in checked.violations] == ["certificate-shape"]


@pytest.mark.exhaustive
def test_cpsat_ends_at_its_default_effort(monkeypatch):
    monkeypatch.setattr(by_cpsat, "EFFORT", 0.01)
    monkeypatch.setattr(Search, "prove", lambda *_: None)
    rng = np.random.default_rng(0)
    paths = [
        " ".join(f"{p}{rng.integers(1, 10)}" for p in rng.permutation([*"abcd"])) for _ in range(12)
    ]
    answer = by_cpsat.solve(fleet(*paths, waiting="between"), Run(Budget(cutoff=600, workers=1)))
    assert answer.stopped_by == "time"
    assert answer.certificate.value < answer.objective


def test_old_orders_hold_for_what_is_left_of_the_paths():
    old = OrdersPlan(orders={"a": ["r0", "r2", "r1", "r0"], "b": ["r2", "r0"]})
    late = fleet("a1", "9 a1")
    assert evaluate(late, old).metrics["arrivals"] == [11, 10]
    assert pl.solve(late, "rebook", previous=old).metrics["arrivals"] == [1, 10]


@pytest.mark.parametrize(
    "groups",
    [
        [{"robots": [0, 1]}, {"robots": [1]}],
        [{"robots": [7]}],
        *(
            [{"robots": [0, 1], "splits": [split]}]
            for split in ([], [0, 0], [0, 0, 0], [0, 0, 3], [0, 1, 3], [1, 0, 2], [0, 0, 4])
        ),
    ],
)
def test_cases_that_leave_out_plans_are_refused(groups):
    instance = fleet("a1 b1", "a1 b1", "a1", places={"b": {"robots": 2}})
    checked = check_certificate(instance, CasesCertificate(value=None, groups=groups))
    assert [each.code for each in checked.violations] == ["certificate-shape"]


@pytest.mark.parametrize(
    ("code", "path", "more"),
    [
        ("visit-instant", "a0", {}),
        ("name-repeated", "a1", {"each": {"name": "x"}}),
        ("place-crowded", "a1", {"each": {"ends_inside": True}}),
        ("place-unvisited", "a1", {"places": {"b": {}}}),
        ("place-rules", "a1", {"places": {"a": {"following": True, "robots": 2}}}),
    ],
)
def test_faults_are_named(code, path, more):
    with pytest.raises(pl.InputError, match=code):
        fleet("a1", path, **more)


def test_paths_as_text_and_yaml_are_one_fleet(tmp_path):
    (tmp_path / "a.txt").write_text(TEXT)
    (tmp_path / "a.yaml").write_text(YAML)
    one, other = (
        pl.load(pl.convert("mapf-paths", tmp_path / name, tmp_path / "out.yaml"))
        for name in ("a.txt", "a.yaml")
    )
    assert one.robots == other.robots
    assert pl.solve(one, "planned").metrics["arrivals"] == [3, 4]
    assert pl.solve(one, "rebook").plan.orders == {"1_2": ("agent1", "agent0")}


@pytest.mark.parametrize(
    ("text", "line"),
    [("", None), ("type octile\n", 1), (TEXT[:-3], 2), (YAML.replace("t: 4", "t: 3"), 4)],
)
def test_faults_of_paths_have_their_line(tmp_path, text, line):
    (tmp_path / "a.yaml").write_text(text)
    with pytest.raises(pl.InputError) as error:
        pl.import_("mapf-paths", tmp_path / "a.yaml")
    assert [(each.code, each.line) for each in error.value.findings] == [("import-syntax", line)]


def test_a_place_may_be_called_like_a_reference_to_an_array(tmp_path):
    instance = fleet("a1", "a1", each={"path": [{"places": ["npz"], "time": "1 s"}]})
    assert pl.verify(pl.solve(instance, "rebook").save(tmp_path / "a.json")[0]).ok
