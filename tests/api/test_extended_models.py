"""Added constraints away from the templates: candidates, starts, bounds and repeated keys."""

from types import SimpleNamespace

import clarabel
import networkx as nx
import pytest
from narrow_search import NARROW

import planner as pl
from planner.solvers.entanglement_scheduling.common import sizes
from planner.solvers.run import Part

TRIANGLE = {
    "problem": "flow_splitting",
    "topology": nx.Graph((a, b, {"capacity_gbps": 100}) for a, b in ("ab", "bc", "ac")),
    "workload": {"demands": [{"from": "a", "to": "b", "rate": "100 Gbit/s"}]},
}
TWO_REPEATERS = {
    "problem": "entanglement_scheduling",
    "topology": {"links": [["a", "north"], ["b", "north"], ["a", "south"], ["b", "south"]]},
    "hardware": {"capabilities": [{"fidelity": 0.98, "rate": "300 Hz"}]},
    "protocols": {"distillation": []},
    "workload": {"demands": [{"from": "a", "to": "b", "min_fidelity": 0.8, "rate": "5 Hz"}]},
}


def restrictions(result):
    return [each.field for each in result.warnings if each.code == "model-restricted"]


def avoiding(*repeaters, overrides=()):
    model = pl.formulate(TWO_REPEATERS, overrides=overrides)
    model.add(model.variables["memories"]["demand0", name] == 0 for name in repeaters)
    return model.solve(workers=1)


def test_constraints_added_under_the_same_key_all_apply_and_each_has_a_shadow_price(caplog):
    model = pl.formulate(TRIANGLE)
    rows = [model.variables["utilisation"]["a", "b"] <= cap for cap in (0.2, 0.3, 0.4)]
    for number, row in enumerate(rows):
        model.add({"cap": row}, "headroom")
        assert caplog.text.count("`headroom` already has the key 'cap'") == number
    assert model.constraints["headroom"]["cap"].id == model.model.constraints()[-1].id
    assert model.solve().value == pytest.approx(0.8)
    prices = model.shadow_prices().query("constraint == 'headroom'").set_index("key").price
    assert prices.to_dict() == pytest.approx({"cap#1": -1, "cap#2": 0, "cap": 0})


def test_an_added_constraint_gets_a_suffix_if_a_built_in_one_has_its_key():
    model = pl.formulate(TRIANGLE)
    model.add({("a", "b"): model.variables["utilisation"]["a", "b"] <= 0.2}, "capacity")
    model.solve()
    assert {("a", "b"), "('a', 'b')#1"} <= set(model.shadow_prices().key)


@pytest.mark.exhaustive
@pytest.mark.parametrize("gibibytes", [56, 48])
def test_an_added_memory_constraint_gives_the_same_optimum_as_the_memory_limit_field(gibibytes):
    data = {"problem": "hierarchical_sharding", "cluster": "dgx_h100:8", "model": "llama-3-70b"}
    data["job"] = {"sequence": 4096, "global_batch": 128}
    model = pl.formulate(data)
    model.add(model.variables["memory"] <= gibibytes * 2**30)
    stated = pl.solve(data, overrides={"limits.memory": f"{gibibytes} GiB"})
    assert model.solve().value == pytest.approx(stated.value, rel=1e-4)


def test_a_timetable_takes_a_detour_that_only_the_constraint_needs():
    result = avoiding("north")
    assert (result.value, restrictions(result)) == (5, [])
    assert pl.verify(result).ok


@pytest.mark.exhaustive
def test_a_rejected_demand_warns_that_periods_were_restricted_unless_the_user_set_them():
    assert restrictions(avoiding("north", "south")) == ["limits.periods"]
    assert restrictions(avoiding("north", "south", overrides={"limits.periods": [100]})) == []


@pytest.mark.exhaustive
def test_a_rejected_reservation_warns_of_the_route_limit_unless_the_user_set_it():
    mode = {"mode": "reservations", "topology.communication_qubits": 2}
    assert restrictions(avoiding("north", overrides=mode)) == []
    assert restrictions(avoiding("north", "south", overrides=mode)) == ["protocols.routes"]
    assert restrictions(avoiding("north", "south", overrides=mode | {"protocols.routes": 20})) == []


@pytest.mark.exhaustive
@pytest.mark.parametrize("limit", ["MAX_INTERVALS", "MAX_PAIRS"])
def test_detours_that_exceed_the_size_limit_are_left_out_with_a_warning(limit, monkeypatch):
    monkeypatch.setattr(sizes, "estimate_intervals", lambda _: 0)
    monkeypatch.setattr(sizes, "estimate_pairs", lambda _: 0)
    monkeypatch.setattr(sizes, limit, 1)
    result = avoiding("north")
    assert (result.value, restrictions(result)) == (0, ["protocols.widened"])


@pytest.mark.exhaustive
@pytest.mark.parametrize(("algorithm", "fields"), [("a2cid2", ["topology.edges"]), ("dsgd", [])])
def test_only_a_changed_model_of_accelerated_gossip_warns_of_its_edges(algorithm, fields):
    data = {"problem": "gossip_rates", "topology": nx.cycle_graph(5), "algorithm": algorithm}
    model = pl.formulate(data)
    assert restrictions(model.solve()) == []
    (by_edge,) = model.variables.values()
    model.add(by_edge[0, 1] == 0)
    assert restrictions(model.solve()) == fields


@pytest.mark.exhaustive
def test_a_training_model_starts_from_the_nearest_partition(monkeypatch):
    data = {"problem": "heterogeneous_training", "cluster": "dgx_h100:1", "model": "llama-2-7b"}
    data["job"] = {"sequence": 2048, "global_batch": 8}
    data["search"] = NARROW | {"pipeline": 4, "tensor": 2}
    around = pl.solve(data)
    first, *others = (stage.layers for stage in around.plan.stages)
    model = pl.formulate(data, around=around)
    model.add(model.variables["layers"][0] >= first + 6)
    monkeypatch.setattr(Part, "lacks", lambda *_: True)  # No time is left after the start.
    result = model.solve()
    assert [stage.layers for stage in result.plan.stages] == [first + 6, *(n - 2 for n in others)]
    assert (result.status, result.stopped_by) == ("feasible", "time")


@pytest.mark.exhaustive
@pytest.mark.parametrize(("residual", "status"), [(1e-12, "optimal"), (1e-6, "feasible")])
def test_a_stalled_sdp_has_a_bound_if_its_dual_is_feasible(residual, status, monkeypatch):
    class Stalling:
        def __init__(self, *arguments, make=clarabel.DefaultSolver):
            self.solver = make(*arguments)

        def __getattr__(self, name):
            return getattr(self.solver, name)

        def solve(self):
            solution = self.solver.solve()
            fields = {name: getattr(solution, name) for name in dir(solution) if name[0] != "_"}
            return SimpleNamespace(**fields | {"status": "AlmostSolved", "r_dual": residual})

    monkeypatch.setattr(clarabel, "DefaultSolver", Stalling)
    data = {"problem": "gossip_rates", "topology": nx.cycle_graph(5), "algorithm": "dsgd"}
    assert pl.formulate(data).solve(backend="clarabel").status == status


@pytest.mark.slow
def test_a_cap_on_gossip_weights_between_racks_gives_the_known_optimum_and_shadow_price():
    """The values are those of a direct search over the three classes of edges."""
    torus = nx.convert_node_labels_to_integers(nx.grid_2d_graph(8, 8, periodic=True))
    model = pl.formulate({"problem": "gossip_rates", "topology": torus, "algorithm": "dsgd"})
    weight = model.variables["weight"]
    model.add(sum(weight[a, b] for a, b in torus.edges if a // 16 != b // 16) <= 4)
    assert model.solve().value == pytest.approx(0.891962)
    assert model.shadow_prices().price.item() == pytest.approx(-0.0191, abs=1e-4)


@pytest.mark.exhaustive
def test_the_refusal_of_a_large_expert_model_names_what_works():
    large = {"model.base": "deepseek-v3", "cluster.nodes": 4}
    with pytest.raises(pl.CapabilityError, match=r"`pin`.*`topology.failed_gpus`.*`pl.evaluator`"):
        pl.formulate(pl.new("expert_placement"), "cp", overrides=large)


@pytest.mark.exhaustive
def test_the_routes_of_an_extended_plan_are_not_compared_with_ecmp(tmp_path):
    model = pl.formulate(pl.new("flow_splitting"))
    plain = model.solve()
    model.add(next(iter(model.variables["share"].values())) == 0)
    for result in (plain, model.solve()):
        pl.export(result, "frr-policy", tmp_path / "policy.txt", options={"example": True})
        notes = (tmp_path / "policy.txt").read_text()
        assert "worst link failure" in notes
        assert ("ECMP, total time with" in notes) != result.is_extended


def test_a_study_of_a_formulation_is_refused_with_a_fix():
    with pytest.raises(pl.InputError, match=r"`Formulation`.*as fields of its instance"):
        pl.study(pl.formulate(TRIANGLE), axes={"workload.splitting": ["free", "whole"]})
