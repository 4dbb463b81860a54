"""Headroom, avoidance and caps on a fabric, against all choices of spines."""

import itertools
from collections import Counter
from typing import NamedTuple

import numpy as np
import pytest
from repeats import repeated
from ruled_instances import broken, rule

import planner as pl
from planner.models.constraints.compilation import rules_of
from planner.models.flow_splitting import MODEL
from planner.models.flow_splitting.network.routes import Routes
from planner.solvers.flow_splitting.common.heuristics.construction import colour_routes
from planner.studies.running.deployed import evaluate_failover, failover_of

LEAVES, SPINES = 3, 3
GB = 1e9
"""Each link carries this many bytes in one second."""
RING = {"operation": "all_reduce", "size": "6 GB", "placement": "striped"}
DEMANDS = [[0, "7 GB", "1 GB"], ["2 GB", 0, 0], [0, "5 GB", 0]]
THREE_TIERS = {"kind": "fat_tree", "leaves": 4, "pods": 2, "cores_per_spine": 2, "core_rate": "8G"}


@pytest.fixture(autouse=True)
def _in_process(monkeypatch):
    monkeypatch.setenv("PLANNER_IN_PROCESS", "1")


def fabric(workload, *constraints, **topology):
    """Leaves with two hosts each, whose NICs have no limit."""
    sizes = {"leaves": LEAVES, "spines": SPINES, "hosts_per_leaf": 2, "link_rate": "8G"}
    return {
        "problem": "flow_splitting",
        "name": "small",
        "topology": {"kind": "leaf_spine", **sizes, **topology},
        "workload": workload,
        "constraints": list(constraints),
    }


def avoid(name="avoid", **where):
    return rule("traffic", name, where=where, at_most=0)


def cap(tail, head, limit):
    return rule("traffic", "cap", where={"from": tail, "to": head}, for_each="link", at_most=limit)


def headroom(tail, head, limit):
    where = {"from": tail, "to": head}
    return rule("utilisation", "headroom", where=where, for_each="link", at_most=limit)


def leaf(host):
    return f"leaf{int(host.removeprefix('host')) // 2}"


def links(source, target, spine):
    return [(leaf(source), spine), (spine, leaf(target))]


class Case(NamedTuple):
    """Random flows with one rule of each kind. Sizes are in GB."""

    flows: list[tuple[str, str, int]]
    avoiding: str
    avoided: str
    capped: tuple[str, str]
    limit: int
    paced: tuple[str, str]

    @staticmethod
    def random(seed):
        rng = np.random.default_rng(seed)
        pairs = [(a, b) for a in range(6) for b in range(6) if a // 2 != b // 2]
        flows = [(f"host{a}", f"host{b}", int(rng.integers(1, 9))) for a, b in rng.choice(pairs, 6)]
        avoided, capped, paced = (f"spine{at}" for at in rng.integers(SPINES, size=3))
        return Case(
            flows=flows,
            avoiding=flows[0][0],
            avoided=avoided,
            capped=links(*flows[1][:2], capped)[rng.integers(2)],
            limit=int(rng.integers(1, 7)),
            paced=links(*flows[2][:2], paced)[rng.integers(2)],
        )

    def data(self, **workload):
        flows = [{"from": a, "to": b, "size": f"{size} GB"} for a, b, size in self.flows]
        return fabric(
            {"flows": flows, **workload},
            avoid(source=self.avoiding, spine=self.avoided),
            cap(*self.capped, f"{self.limit} GB"),
            headroom(*self.paced, "50 %"),
        )

    def rate(self, link):
        return 0.5 if link == self.paced else 1.0

    def judge(self, subflows):
        """Return the time of (source, target, spine, size) rows, and the rules that they break."""
        load, violated = Counter(), set()
        for source, target, spine, size in subflows:
            load.update(dict.fromkeys(links(source, target, spine), size))
            if (source, spine) == (self.avoiding, self.avoided):
                violated.add("constraints[avoid]")
        if load[self.capped] > self.limit * (1 + 1e-6):
            violated.add("constraints[cap]")
        return max(size / self.rate(link) for link, size in load.items()), violated

    def unsplit(self, spines):
        rows = zip(self.flows, spines, strict=True)
        return [(a, b, f"spine{spine}", size) for (a, b, size), spine in rows]

    def brute_force(self, *, per_target):
        times = []
        for spines in itertools.product(range(SPINES), repeat=len(self.flows)):
            rows = self.unsplit(spines)
            hops = {(leaf(source), target, spine) for source, target, spine, _ in rows}
            has_conflict = len(hops) > len({hop[:2] for hop in hops})
            time, violated = self.judge(rows)
            if not violated and not (per_target and has_conflict):
                times.append(time)
        return min(times, default=None)

    def linear_program(self):
        from scipy.optimize import linprog

        # The variables are the GB of each flow on each allowed spine, and then the time.
        columns = [
            (flow, links(source, target, f"spine{spine}"))
            for flow, (source, target, _) in enumerate(self.flows)
            for spine in range(SPINES)
            if (source, f"spine{spine}") != (self.avoiding, self.avoided)
        ]
        used = sorted({link for _, path in columns for link in path})
        load = {link: [link in path for _, path in columns] for link in [*used, self.capped]}
        return linprog(
            c=[0] * len(columns) + [1],
            A_ub=[*([*load[link], -self.rate(link)] for link in used), [*load[self.capped], 0]],
            b_ub=[0] * len(used) + [self.limit],
            A_eq=[[*(flow == at for flow, _ in columns), 0] for at in range(len(self.flows))],
            b_eq=[size for *_, size in self.flows],
        ).fun


def subflows(result):
    """Return a plan's (source, target, spine, GB) rows, with the means of hashed flows."""
    frame = result.to_frame().rename(columns={"from leaf": "from", "to leaf": "to"})
    rows = []
    for *ends, spine, size in frame[["from", "to", "spine", "size [B]"]].to_numpy():
        hosts = [f"host{2 * int(end[4:])}" if end.startswith("leaf") else end for end in ends]
        spines = [f"spine{at}" for at in range(SPINES)] if spine == "ECMP" else [spine]
        rows += [(*hosts, each, size / GB / len(spines)) for each in spines]
    return rows


def check(result, case, best, *, within):
    assert pl.verify(result)
    time, violated = case.judge(subflows(result))
    assert not violated
    assert result.value == pytest.approx(time)
    assert result.bound <= best * (1 + 1e-6)
    assert best * (1 - 1e-6) <= result.value <= best * (1 + within)
    assert not result.is_optimal or result.value == pytest.approx(best)


@pytest.mark.parametrize("routes", ["per_flow", "per_target"])
@repeated("seed", range(60), quick=2, in_ci=15)
def test_single_paths_agree_with_brute_force(seed, routes):
    case = Case.random(seed)
    best = case.brute_force(per_target=routes == "per_target")
    check(pl.solve(case.data(splitting="whole", routes=routes)), case, best, within=0.01)


@repeated("seed", range(60), quick=2, in_ci=15)
def test_split_flows_agree_with_the_lp(seed):
    case = Case.random(seed)
    check(pl.solve(case.data()), case, case.linear_program(), within=0.01)


@pytest.mark.parametrize("splitting", ["free", "whole"])
@repeated("seed", range(30), quick=1, in_ci=6)
def test_the_formulation_has_the_rules(seed, splitting):
    case = Case.random(seed)
    best = case.linear_program() if splitting == "free" else case.brute_force(per_target=False)
    check(pl.solve(case.data(splitting=splitting), "formulation"), case, best, within=1e-6)


@pytest.mark.parametrize("fields", [{"routes": "per_target_or_ecmp"}, {"splitting": "equal"}])
@repeated("seed", range(30), quick=1, in_ci=6)
def test_hashed_and_equal_subflows_meet_the_rules(seed, fields):
    case = Case.random(seed)
    result = pl.solve(case.data(**fields))
    assert pl.verify(result)
    assert not case.judge(subflows(result))[1]
    assert result.bound <= case.brute_force(per_target=True) * (1 + 1e-6)
    assert result.value >= case.linear_program() * (1 - 1e-6)


@repeated("seed", range(20), quick=1, in_ci=5)
def test_every_check_judges_a_plan_as_the_oracle_does(seed):
    case = Case.random(seed)
    instance = pl.load(case.data(splitting="whole"))
    result = pl.solve(instance)
    spines = np.random.default_rng(seed).integers(SPINES, size=(12, len(case.flows)))
    times, feasible = pl.evaluator(instance)(np.eye(SPINES)[spines])

    for chosen, time, is_feasible in zip(spines, times, feasible, strict=True):
        expected, violated = case.judge(case.unsplit(chosen))
        plan = result.plan.model_copy(update={"spine": chosen[result.plan.flow]})
        evaluated = pl.evaluate(instance, plan)
        assert set(broken(evaluated)) == violated
        assert is_feasible == (not violated)
        assert evaluated.value == pytest.approx(expected) == time
        if violated:
            report = pl.verify(result.model_copy(update={"plan": plan}).sealed())
            assert not report
            assert "constraint-violated" in str(report)


@pytest.mark.parametrize(
    ("workload", "kind"),
    [
        ({"collective": RING, "routes": "per_target_or_ecmp"}, "hashed"),
        ({"demands": {"matrix": DEMANDS}}, "aggregated"),
        ({"collective": RING | {"operation": "all_to_all"}}, "rule"),
    ],
)
def test_the_traffic_of_compact_plans_is_that_of_their_rows(workload, kind):
    result = pl.solve(fabric(workload, spines=2 if kind == "rule" else SPINES))
    plan = result.plan
    if kind == "aggregated":
        columns = {"source": [0, 0, 0, 1, 2], "target": [1, 1, 2, 0, 1], "spine": [0, 1, 1, 2, 1]}
        sizes = [3 * GB, 4 * GB, GB, 2 * GB, 5 * GB]
        plan = {"kind": kind, "step": [0] * 5, "size": sizes, **columns}
        result = pl.evaluate(fabric(workload), plan)
    assert ("hashed" if getattr(result.plan, "queue_pairs", 0) else result.plan.kind) == kind

    repeats = 10 if kind == "hashed" else 1  # The steps of a ring of six.
    load = Counter()
    for source, target, spine, size in subflows(result):
        load.update(dict.fromkeys(links(source, target, spine), repeats * size * GB))

    def violated(constraint):
        data = fabric(workload, constraint, spines=2 if kind == "rule" else SPINES)
        return broken(pl.evaluate(data, plan))

    for link in ("leaf0", "spine1"), ("spine1", "leaf1"):
        assert not violated(cap(*link, f"{load[link]} B"))
        assert violated(cap(*link, f"{0.999 * load[link]} B"))
    assert violated(avoid(spine="spine1"))


@pytest.mark.parametrize("routes", ["per_flow", "per_target", "per_target_or_ecmp"])
def test_a_met_rule_changes_nothing(routes):
    workload = {"collective": RING, "routes": routes}
    free = pl.solve(fabric(workload))
    result = pl.solve(fabric(workload, cap("*", "*", "1 TB"), headroom("*", "*", "100 %")))
    assert result.to_frame().equals(free.to_frame())
    assert (result.bound, result.headline) == (free.bound, free.headline)


@pytest.mark.exhaustive
@repeated("seed", range(10), quick=1, in_ci=3)
def test_the_expressions_of_traffic_have_its_values(seed):
    import pulp

    case = Case.random(seed)
    instance = pl.load(fabric({"collective": RING}, cap(*case.capped, f"{case.limit} GB")))
    formulation = pl.formulate(instance)
    formulation.model.solve(pulp.HiGHS(msg=False))
    plan = formulation.plan()
    (capped,) = rules_of(instance, MODEL.quantities)
    values = capped.quantity.values(instance, plan, MODEL.evaluate(instance, plan))
    entries = [pulp.value(entry) for entry in formulation.quantities["traffic"]]
    assert entries == pytest.approx(values.tolist(), abs=1e3)
    assert capped.sums(values) <= case.limit * GB * (1 + 1e-6)


@pytest.mark.parametrize("routes", ["per_flow", "per_target", "per_target_or_ecmp"])
def test_three_tiers_avoid_a_place_in_every_pod(routes):
    rules = [avoid("a", source="host[0-3]", spine="spine1"), avoid("b", core="core0")]
    result = pl.solve(fabric({"collective": RING, "routes": routes}, *rules, **THREE_TIERS))
    assert pl.verify(result)
    for source, path in result.to_frame()[["from", "path"]].to_numpy():
        assert "core0" not in path
        assert int(source[4:]) > 3 or ("spine1" not in path and "ECMP" not in path)


def test_headroom_on_core_links_has_a_direction():
    flows = [{"from": "host0", "to": "host7", "size": "6 GB"}]
    data = fabric({"flows": flows}, headroom("core*", "pod1/*", "25 %"), **THREE_TIERS)
    assert pl.solve(data).value == pytest.approx(6 / (6 * 0.25))

    data["constraints"] = [headroom("pod1/*", "core*", "25 %")]
    assert pl.solve(data).value == pytest.approx(6 / SPINES)


def test_a_job_that_avoids_spines_has_the_bound_of_its_phases():
    jobs = [{"name": name, "collective": RING} for name in "AB"]
    jobs[0]["collective"] = RING | {"size": "60 MB"}
    result = pl.solve(fabric({"jobs": jobs}, avoid(job="B", spine="spine[0-1]")))
    assert pl.verify(result)
    # Each leaf sends two flows of 10 GB over the last spine.
    assert result.value == pytest.approx(20)
    assert result.is_optimal


@pytest.mark.parametrize(
    ("rules", "fields", "code"),
    [
        ([avoid(source="host0", spine="*")], {}, "flow-barred"),
        ([avoid(spine="spine0")], {"pin": {"flow0": "spine0"}}, "flow-barred"),
        ([cap("leaf0", "*", "0.9 GB")], {}, "flow-over-caps"),
        ([cap("leaf0", "*", "1.4 GB"), avoid(spine="spine0")], {}, "flow-over-caps"),
        ([cap("leaf0", "*", "2 GB")], {"splitting": "whole"}, "flow-over-caps"),
    ],
)
def test_rules_that_leave_no_route_are_named(rules, fields, code):
    workload = {"flows": [{"from": "host0", "to": "host2", "size": "3 GB"}]}
    data = fabric(workload | {"splitting": fields.get("splitting", "free")}, *rules)
    result = pl.solve(data | {"pin": fields.get("pin", {})})
    assert result.status == "infeasible"
    assert pl.verify(result)
    assert [reason.code for reason in result.why] == [code]
    assert all(each["name"] in result.headline for each in rules)


@pytest.mark.parametrize(
    ("constraint", "words"),
    [
        (rule("traffic", where={"from": "leaf0"}, at_most="1 GB"), "for_each: link"),
        (rule("utilisation", where={"from": "leaf0"}, at_most="50 %"), "for_each: link"),
        (rule("utilisation", for_each="link", at_most=0), "sum: traffic"),
        (rule("traffic", for_each="link", at_least="1 GB"), "at_most"),
        (rule("traffic", where={"spine": "spine0"}, at_most="1 GB"), "at_most: 0"),
        (rule("traffic", terms=[{"where": {"to": "spine0"}}], at_most=0), "each term"),
        (avoid(source="host0", to="spine0"), "`spine` or `core`"),
        (avoid(spine="spin1"), "spine1"),
        (avoid(job="A", spine="spine0"), "job"),
        (avoid(core="core0"), "core"),
        (rule("share", at_most=0), "sum: traffic"),
        (avoid(spine="spine[1-9]"), "there is no spine `spine"),
        (avoid(spines="spine0"), "Did you mean `spine`"),
    ],
)
def test_other_rules_are_refused_with_the_nearest_that_works(constraint, words):
    with pytest.raises(pl.InputError, match=words):
        pl.load(fabric({"collective": RING}, constraint))


def test_a_rule_on_a_failed_link_stays_valid():
    rules = [cap("leaf0", "spine0", "1 GB"), headroom("leaf0", "spine0", "50 %")]
    result = pl.solve(fabric({"collective": RING}, *rules, failed_links=[["leaf0", "spine0"]]))
    assert result.value == pytest.approx(10)


@pytest.mark.parametrize("routes", ["per_flow", "per_target", "per_target_or_ecmp"])
@pytest.mark.parametrize("constraint", [avoid(spine="spine0"), cap("*", "spine0", "1 GB")])
def test_a_previous_plan_that_breaks_a_rule_is_replaced(routes, constraint):
    workload = {"collective": RING, "routes": routes}
    result = pl.solve(fabric(workload, constraint), previous=pl.solve(fabric(workload)))
    assert pl.verify(result)
    assert result.value <= 10 * (1 + 1e-6)
    assert not broken(result)


def test_no_gain_is_claimed_over_ecmp_that_breaks_a_rule(tmp_path, caplog):
    workload = {"collective": RING, "routes": "per_target_or_ecmp"}
    data = fabric(workload, avoid(spine="spine0"), headroom("leaf0", "spine1", "80 %"))
    result = pl.solve(data)
    assert "ECMP" not in result.headline
    assert broken(pl.solve(data, "ecmp")) == ["constraints[avoid]"]
    for name in "nccl-env", "wcmp-weights":
        with pytest.raises(pl.CapabilityError, match="export"):
            pl.export(result, name, tmp_path / name)

    pl.export(result, "plan-csv", tmp_path / "paths.csv")
    assert "spine0" not in (tmp_path / "paths.csv").read_text()
    pl.export(result, "frr-policy", tmp_path / "routes.txt", options={"example": True})
    assert "ECMP, " not in caplog.text
    for text in caplog.text, str(result):
        assert "to 80 %" in " ".join(text.split())
        assert "If a link fails" in text


@pytest.mark.parametrize("constraint", [avoid(spine="spine0"), cap("*", "spine0", "0.9 GB")])
def test_a_lucky_sample_of_ecmp_still_violates_a_rule(constraint):
    data = fabric({"flows": [{"from": "host0", "to": "host2", "size": "3 GB"}]}, constraint)
    results = [pl.solve(data, "ecmp", seed=seed) for seed in range(3)]
    assert any(result.plan.spine[0] != 0 for result in results)
    assert all(broken(result) for result in results)


@pytest.mark.parametrize("scheme", ["spraying", "wcmp"])
def test_a_scheme_that_treats_all_flows_alike_refuses_avoidance(scheme):
    with pytest.raises(pl.CapabilityError, match="constraints"):
        pl.solve(fabric({"collective": RING}, avoid(source="host0", spine="spine0")), scheme)


def test_headroom_does_not_change_the_description_of_the_network():
    data = fabric({"collective": RING}, headroom("*", "*", "50 %"), nic_rate="24G")
    assert "oversubscribed 2:1" in " ".join(str(pl.solve(data)).split())


def test_weights_do_not_merge_parallel_links_with_caps(tmp_path):
    limit = rule("traffic", where={"link": "leaf0 -> spine0 (2)"}, at_most="1 GB")
    result = pl.solve(fabric({"collective": RING}, limit, parallel_links=2))
    assert pl.verify(result)
    with pytest.raises(pl.CapabilityError, match="parallel links"):
        pl.export(result, "wcmp-weights", tmp_path / "weights.csv")


def test_the_first_colouring_balances_core_links_across_parallel_uplinks():
    sizes = {"spines": 2, "parallel_links": 8, "hosts_per_leaf": 8, "core_parallel_links": 8}
    flows = [{"from": f"host{at}", "to": f"host{at + 16}", "size": "1 GB"} for at in range(16)]
    data = fabric({"flows": flows}, avoid(spine="spine0"), **THREE_TIERS, **sizes)
    view = pl.load(data).view
    routes = Routes(view.fabric, view.steps[0].flows, keeps_pins=True)
    assert routes.time(colour_routes(routes, np.ones(16, dtype=int))) == pytest.approx(1)


def test_a_study_times_a_failover_that_leaves_the_rules_and_says_so():
    workload = {"collective": RING, "routes": "per_target"}
    intact = pl.solve(fabric(workload, avoid(spine="spine0")))
    failed = pl.load(fabric(workload, avoid(spine="spine0"), failed_links=[["leaf0", "spine1"]]))
    running = evaluate_failover(failover_of(intact), failed)
    assert running.missed_requirement == "violates `constraints[avoid]`"
    assert running.values["completion_time"] > intact.value


def test_flows_that_share_a_next_hop_share_their_avoided_spines():
    flows = [{"from": source, "to": "host2", "size": "1 GB"} for source in ("host0", "host1")]
    rules = [avoid("a", source="host0", spine="spine0"), avoid("b", source="host1", spine="spine1")]
    assert pl.solve(fabric({"flows": flows}, *rules, spines=2)).is_optimal

    result = pl.solve(fabric({"flows": flows, "routes": "per_target"}, *rules, spines=2))
    assert [reason.code for reason in result.why] == ["flow-barred"]


@pytest.mark.parametrize("routes", ["per_target_or_ecmp", "per_target"])
def test_a_quota_on_hashed_flows_is_said_to_hold_in_the_mean(routes):
    result = pl.solve(fabric({"collective": RING, "routes": routes}, cap("*", "spine0", "9 GB")))
    assert ("only in the mean" in " ".join(str(result).split())) == (routes != "per_target")
