"""Stages that are spread over the nodes of their pool: their GPUs, prices, bounds and search."""

import json
import math
import random
import re

import numpy as np
import pytest
from narrow_search import NARROW
from repeats import repeated

import planner as pl
from planner.formats.frameworks.megatron.exported_nodes import exported_nodes
from planner.models.heterogeneous_training import evaluate
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.spreading import spread_gpus
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.check import check_certificate, period_refusal
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.pipeline import Candidate
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts import (
    best_first,
    certificates,
    spreading,
)
from planner.solvers.heterogeneous_training.search.layouts.alternatives import (
    Alternatives,
    TimedPlan,
)
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch

ETHERNET, RDMA = 1.25e9, 4 * 25e9
"""Bytes per second of all NICs of a node, on each fabric."""
SENT = 2 * 4096 * 2048
"""Bytes of a micro-batch between two stages of Llama 3.2 1B."""


def rooms(*nodes, ethernet=ETHERNET, ports=1, search=None, links=(), **fields):
    """Return rooms `a`, `b` and so on, each with its own InfiniBand."""
    pools = []
    for name, count in zip("abcd", nodes, strict=False):
        own = {"fabric": name, "protocol": "ib", "count": 4, "bandwidth": "25 GB/s"}
        campus = {"fabric": "eth", "protocol": "tcp", "count": ports}
        campus["bandwidth"] = f"{ethernet} B/s"
        nics = [nic | {"efficiency": 1} for nic in (own, campus)]
        pools.append({"name": name, "gpu": "A100-80G", "nodes": count, "nics": nics})
    return {
        "problem": "heterogeneous_training",
        "cluster": {"pools": pools, "links": list(links)},
        "model": {"base": "llama-3.2-1b", "tied": False},
        "job": {"sequence": 4096, "global_batch": 384},
        "search": search or {},
    } | fields


def pipeline(pools, spread, data=8, tensor=1, **degrees):
    """Return a plan with a stage in each of `pools`, and nearly equal layers."""
    layers = np.diff(np.linspace(0, 16, len(pools) + 1).astype(int)).tolist()
    stages = [
        {"hosts": [{"cluster": name}], "layers": count, "tensor": tensor}
        for name, count in zip(pools, layers, strict=True)
    ]
    degrees = {"sharding": "optimizer", "sharded_optimizer": True} | degrees
    return PipelinePlan(data=data, stages=stages, spread=tuple(spread), **degrees)


def iteration(question, plan):
    return Iteration(pl.load(question).view, plan)


def test_spread_stages_take_their_nodes_round_robin():
    nodes = [(spread_gpus(first, 8, 1, 3, 8) // 8).tolist() for first in (0, 8, 16)]
    assert nodes == [
        [0, 1, 2, 0, 1, 2, 0, 1],
        [0, 1, 2, 0, 1, 2, 2, 0],
        [0, 1, 2, 0, 1, 2, 1, 2],
    ]
    assert sorted(np.concatenate([spread_gpus(x, 8, 1, 3, 8) for x in (0, 8, 16)])) == [*range(24)]


def test_a_tensor_group_stays_in_its_node():
    assert spread_gpus(4, 4, 2, 2, 4).tolist() == [2, 3, 6, 7]


@pytest.mark.parametrize(("spread", "senders"), [("", 8), ("a", 8), ("b", 8), ("ab", 3)])
def test_a_send_between_pools_takes_the_time_of_the_fullest_node(spread, senders):
    found = iteration(rooms(3, 4), pipeline("aaabbbb", spread))
    assert found.boundaries[2].link_time == pytest.approx(senders * SENT / ETHERNET)


def test_a_node_that_sends_to_two_pools_divides_its_nic():
    found = iteration(rooms(4, 4, 4), pipeline("abbc", "abc"))
    assert [x.link_time for x in found.boundaries[::2]] == pytest.approx([4 * SENT / ETHERNET] * 2)


def test_a_gpu_sends_through_one_nic_however_many_are_idle():
    found = iteration(rooms(4, 4, ports=4), pipeline("ab", "ab", data=4))
    assert found.boundaries[0].link_time == pytest.approx(SENT / ETHERNET)


def test_sends_within_a_pool_use_nvlink_where_the_nodes_divide_the_replicas():
    found = iteration(rooms(3, 4), pipeline("aabb", "ab"))
    assert [x.fabric for x in found.boundaries] == ["a", "eth", "(node)"]
    # Two of the eight replicas change their node, each through one of its four NICs.
    assert found.boundaries[0].link_time == pytest.approx(SENT / 25e9)


@pytest.mark.parametrize(("nodes", "tensor", "gpus"), [(4, 1, 2), (5, 1, 1), (3, 2, 2)])
def test_a_gradient_ring_has_the_nic_share_of_its_emptiest_node(nodes, tensor, gpus):
    ring = iteration(rooms(nodes, 2), pipeline("ab", "a", tensor=tensor)).stages[0].ring
    assert ring.fabric == "a"
    assert ring.per_byte == pytest.approx((7 / 8) / (RDMA * gpus / 8))


def test_spread_rings_load_the_uplinks():
    def seconds_per_byte(spread):
        question = rooms(4, 2)
        question["cluster"]["pools"][0]["nics"][0]["count"] = 1
        fabric = {"kind": "leaf_spine", "leaves": 2, "spines": 1, "link_rate": "1 GB/s"}
        question["cluster"]["fabrics"] = {"a": fabric}
        return iteration(question, pipeline("aaaab", spread)).stages[0].ring.per_byte

    # The rings of all four stages leave each leaf once.
    assert seconds_per_byte("a") == pytest.approx((7 / 8) * 4 / 1e9)
    assert seconds_per_byte("") < 1e-11


def test_all_nodes_of_a_spread_pool_are_paid_for():
    question = rooms(4, 4)
    question["job"]["tokens"] = 1e9
    packed, spread = (pl.evaluate(question, pipeline("ab", x)).metrics for x in ("", "ab"))
    assert packed["gpu_hours"] == pytest.approx(16 * packed["duration"] / 3600)
    assert spread["gpu_hours"] == pytest.approx(64 * spread["duration"] / 3600)


def with_first_stage(plan, **fields):
    data = plan.model_dump()
    data["stages"][0].update(fields)
    return PipelinePlan.model_validate(data)


HALVES = [{"cluster": name, "replicas": 4} for name in "ba"]


@pytest.mark.parametrize(
    ("plan", "cause"),
    [
        (pipeline("ab", "c"), "`spread` names c, which has no stage"),
        (pipeline("ab", "a", data=1, tensor=8, context=2), "groups of 16 GPUs do not fit evenly"),
        (with_first_stage(pipeline("aab", "a"), tensor=2), "they differ in their TP degree"),
        (with_first_stage(pipeline("ab", "a"), hosts=HALVES), "one of them has further `hosts`"),
    ],
)
def test_an_impossible_spreading_is_a_violation(plan, cause):
    (violation,) = evaluate(pl.load(rooms(4, 4)), plan).violations
    assert violation.code == "stages-malformed"
    assert cause in violation.where


@pytest.mark.parametrize(
    ("question", "may_spread"),
    [
        (rooms(2, 1), True),
        (rooms(1, 1), False),
        (rooms(2), False),
        (rooms(2, 2, ethernet=RDMA), False),
        (rooms(2, 2, links=[{"a": "a", "b": "b", "trunk": "1 GB/s"}]), False),
        (rooms(2, 2, links=[{"a": "a", "b": "b", "trunk": "2 GB/s"}]), True),
        (rooms(2, 2, search={"consecutive_ranks": True}), False),
        (rooms(2, 2, search={"spread_stages": False}), False),
        (rooms(2, 2, schema_version=1), False),
        (rooms(2, 2, schema_version=1, search={"spread_stages": True}), True),
    ],
)
def test_stages_may_be_spread_where_nics_limit_the_sends(question, may_spread):
    instance = pl.load(question)
    assert bool(instance.search.spread_stages) == may_spread
    assert pl.load(instance.data()) == instance


def test_pools_of_two_vendors_keep_the_placement_that_flagscale_can_start():
    question = rooms(2, 2)
    question["cluster"]["pools"][1]["gpu"] = "MI300X"
    assert not pl.load(question).search.spread_stages


def test_a_spread_plan_needs_the_permission_of_the_search():
    instance = pl.load(rooms(2, 2, search={"spread_stages": False}))
    (violation,) = evaluate(instance, pipeline("ab", "a")).violations
    assert (violation.code, violation.constraint) == ("outside-search", "search.spread_stages")
    assert "default" not in violation.where


def test_a_default_that_excludes_a_spread_plan_is_named_with_a_fix_that_works():
    question = rooms(2, 2, links=[{"a": "a", "b": "b", "trunk": "1 GB/s"}])
    (violation,) = evaluate(pl.load(question), pipeline("ab", "a")).violations
    assert "off by default here; set the field to `true`" in violation.where

    allowed = pl.load(question, overrides={violation.constraint: True})
    assert not evaluate(allowed, pipeline("ab", "a")).violations


def test_a_consecutive_plan_is_stored_as_before():
    assert "spread" not in pipeline("ab", "").model_dump()


@repeated("seed", range(40), quick=1, in_ci=4)
def test_the_period_bound_holds_for_spread_plans(seed):
    """With equal layers per stage and cheap sends, these plans come close to the bound."""
    rng = random.Random(seed)
    nodes = [rng.randint(2, 5) for _ in range(rng.randint(2, 3))]
    data, tensor = rng.choice([2, 4, 6, 8, 12]), rng.choice([1, 1, 2])
    chunks = rng.choice([1, 1, 2])
    search = NARROW | {"data": data, "tensor": tensor, "interleave": chunks}
    search["mixed_stages"] = rng.random() < 0.5
    ethernet = rng.choice([1e8, 1e9, 1e10])
    instance = pl.load(rooms(*nodes, ethernet=ethernet, ports=rng.choice([1, 2]), search=search))

    fastest = {}
    for _ in range(20):
        most = [min(8 * count // (data * tensor), 4) for count in nodes]
        pools = "".join(x * rng.randint(0, n) for x, n in zip("abc", most, strict=False))
        spread = [name for name in sorted(set(pools)) if rng.random() < 0.8]
        if not pools:
            continue
        plan = pipeline(pools, spread, data, tensor, interleave=chunks)
        evaluation = evaluate(instance, plan)
        if not evaluation.violations:
            degrees = Degrees.of(plan)
            fastest[degrees] = min(evaluation.objective.value, fastest.get(degrees, math.inf))

    assert fastest
    table = table_of(instance.view).for_all_placements
    for degrees, seconds in fastest.items():
        assert degrees in table.degrees(table.open_configurations(seconds * (1 + 1e-9)))


def test_the_period_bound_allows_for_spread_stages_that_all_send_over_nvlink():
    search = NARROW | {"data": 8, "tensor": 1, "pipeline": 4, "spread_stages": True}
    question = rooms(4, ethernet=1e8, search=search)
    question["cluster"]["pools"][0]["nics"][0]["bandwidth"] = "250 MB/s"
    question["job"]["global_batch"] = 4096
    instance = pl.load(question)
    seconds = evaluate(instance, pipeline("aaaa", "a")).objective.value * (1 + 1e-9)

    table = table_of(instance.view)
    assert not len(table.open_configurations(seconds).bound)
    assert len(table.for_all_placements.open_configurations(seconds).bound)


SLOW = rooms(3, 3, search=NARROW | {"tensor": 1, "data": 8, "mixed_stages": False})


@pytest.fixture(scope="module")
def solved():
    return pl.solve(SLOW)


@pytest.fixture(scope="module")
def consecutive():
    return pl.solve(SLOW, overrides={"search.spread_stages": False})


def test_the_search_spreads_stages_where_that_is_faster(solved, consecutive):
    assert (solved.plan.spread, consecutive.plan.spread) == (("a", "b"), ())
    assert solved.value < 0.9 * consecutive.value
    assert solved.value <= pl.evaluate(SLOW, pipeline("aaabbb", "ab")).value

    # The bound of consecutive stages would be wrong for this plan.
    assert solved.bound <= solved.value < consecutive.bound
    assert solved.bound > 0.7 * solved.value
    assert solved.bound_scope is None
    assert pl.verify(solved).ok


def test_a_bound_for_consecutive_stages_is_not_accepted_for_all(solved):
    consecutive = pl.load(SLOW, overrides={"search.spread_stages": False})
    assert not period_refusal(consecutive, 1.01 * solved.value)
    assert period_refusal(pl.load(SLOW), 1.01 * solved.value)


def test_the_period_bound_of_consecutive_stages_is_certified_with_its_scope(solved):
    search = LayoutSearch(pl.load(SLOW), Run())
    stages = (*best_first.INITIAL_STAGES, *best_first.RANKING_STAGES)
    search.run_stages((*stages, certificates.certify_period_bound))

    checked = check_certificate(search.instance, search.certificate)
    assert checked.bounds["iteration_time"] > solved.value
    assert checked.scope == "clusters filled in turn"


@pytest.mark.exhaustive
def test_the_runners_up_of_a_spread_plan_are_spread(solved):
    instance = pl.load(SLOW)
    given = TimedPlan(solved.value, solved.plan)
    others = Alternatives(instance, given, Run(), is_optimal=False).runners_up()
    assert {each.plan.spread for each in others if len(each.plan.clusters) == 2} == {("a", "b")}


def test_the_answer_names_the_nodes_of_spread_stages(solved):
    answer = " ".join(str(solved).split())
    assert "spread over 3 nodes of `a` and 3 nodes of `b`, so that the traffic between" in answer


def test_a_pool_with_fast_nics_returns_to_consecutive_stages():
    question = rooms(3, 3, search=SLOW["search"])
    question["cluster"]["pools"][1]["nics"][1]["bandwidth"] = "12.5 GB/s"
    search, plan = LayoutSearch(pl.load(question), Run()), pipeline("aaab", "ab")
    built = search.factory.build(Degrees.of(plan), search.view.places(plan))
    start = search.simulate(Candidate(0.0, built, np.array([4, 4, 4, 4])))

    found = spreading._spread_only_where_needed(search, start)
    assert found.plan().spread == ("a",)


@pytest.mark.exhaustive
def test_a_gain_within_the_margin_keeps_consecutive_stages(monkeypatch):
    monkeypatch.setattr(spreading.parameters, "SPREAD_MARGIN", 1.0)
    result = pl.solve(SLOW)
    assert result.plan.spread == ()
    assert result.bound_scope == "clusters filled in turn"


@pytest.mark.parametrize(("gain", "is_spread"), [(1.008, False), (1.012, True)])
@pytest.mark.parametrize("order", [list, reversed])
def test_a_spread_plan_must_gain_one_percent(gain, is_spread, order):
    search = LayoutSearch(pl.load(SLOW), Run())
    for spread, seconds in order([("", gain), ("ab", 1.0)]):
        search.submit(pipeline("aabb", spread), seconds, in_scope=not spread)
    assert bool(search.solution.spread) == is_spread


def test_a_consecutive_plan_keeps_its_proof_if_spreading_gains_nothing():
    result = pl.solve(rooms(2, 2, ethernet=50e9, search=SLOW["search"] | {"data": 16}))
    assert (result.status, result.plan.gpus) == ("optimal", 32)


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", ["flagscale", "galvatron"])
def test_an_export_that_cannot_spread_names_a_fix_that_works(solved, name, tmp_path):
    with pytest.raises(pl.CapabilityError, match="stages spread over nodes") as refusal:
        pl.export(solved, name, tmp_path / name)
    changes = re.findall(r"--set ([^ `]+)", str(refusal.value))
    assert "search.spread_stages=false" in changes
    assert pl.export(pl.solve(SLOW, overrides=changes), name, tmp_path / name)


@pytest.mark.exhaustive
def test_other_entry_points_keep_the_spreading(solved, tmp_path):
    layers = [stage.layers for stage in solved.plan.stages]
    seconds, _ = pl.evaluator(SLOW, around=solved)([layers])
    assert seconds == pytest.approx([solved.value])
    assert pl.formulate(SLOW, around=solved).solve().plan.spread == ("a", "b")

    for script, trial in pl.trials(solved, tmp_path).items():
        assert ("RANKS_BY_NODE" in script.read_text()) == (len(trial.plan.clusters) == 2)


@pytest.mark.exhaustive
def test_spreading_is_tried_if_every_node_sends_but_waits_for_it():
    """A longer pipeline gives its border stages fewer layers, which hides their sends."""
    question = rooms(3, 3, search=SLOW["search"] | {"data": [8, 24]})
    consecutive = pl.solve(question, overrides={"search.spread_stages": False})
    assert consecutive.plan.data == 24

    result = pl.solve(question)
    assert (result.plan.data, result.plan.spread) == (8, ("a", "b"))


def diagnosed(plan, folder, cluster=SLOW["cluster"]):
    """Return the diagnosis of the script that is exported for a plan."""
    (script,) = pl.export(pl.evaluate(SLOW, plan), "megatron", folder / "launch.sh")
    search = {f"search.{name}": value for name, value in SLOW["search"].items()}
    (folder / "site.json").write_text(json.dumps({"kind": "cluster"} | cluster))
    return pl.diagnose(script, cluster=folder / "site.json", overrides=search)


@pytest.mark.exhaustive
def test_an_exported_script_is_read_with_its_spreading(solved, tmp_path):
    found = diagnosed(solved.plan, tmp_path)
    assert sorted(found.current.plan.spread) == ["a", "b"]
    assert found.current.value == pytest.approx(solved.value)
    assert "the placement of stages" not in str(found)

    # Here the search would not spread stages, but the script still does.
    found = diagnosed(solved.plan, tmp_path, rooms(3, 3, ethernet=RDMA)["cluster"])
    assert found.corrected.plan.spread
    assert not found.corrected.violations


@pytest.mark.exhaustive
def test_spreading_is_listed_as_a_change_to_a_script(solved, tmp_path):
    found = diagnosed(solved.plan.model_copy(update={"spread": ()}), tmp_path)
    assert found.current.plan.spread == ()
    (change,) = (x for x in found.recommended.changes if x.name == "the placement of stages")
    assert "spread over the nodes of a, b" in change.new


def test_a_rank_table_that_was_edited_into_nonsense_is_ignored(tmp_path):
    (script,) = pl.export(
        pl.evaluate(SLOW, pipeline("aaabbb", "ab")), "megatron", tmp_path / "a.sh"
    )
    text = script.read_text()
    assert exported_nodes(text)[0].ranks == (0, 3, 6, 8, 11, 15, 16, 19)
    assert exported_nodes(text.replace("[0, 3, ", "[999, 3, "))[0].ranks == ()


def test_an_export_for_one_fabric_first_names_the_second_fabric(tmp_path):
    result = pl.evaluate(SLOW, pipeline("aaabbb", "ab"))
    with pytest.raises(pl.CapabilityError, match="joined by another fabric"):
        pl.export(result, "rank-placement", tmp_path / "ranks.yaml")
