"""`Formulation.solve`: a result keeps the user's constraints, and claims no more than it may."""

from dataclasses import replace

import highspy
import networkx as nx
import numpy as np
import pytest

import planner as pl
from planner.api.next_steps import next_calls
from planner.formats.applicable import main_export, refusal_of
from planner.formats.registry import get_format
from planner.solvers import by_formulation
from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.formulation import ADDED
from planner.solvers.libraries import pulp_library
from planner.solvers.run import Part

FABRIC = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 1}
SIZES = {"primary": 30, "backup": 30, "logs": 50}
FLOWS = {
    "problem": "flow_splitting",
    "topology": FABRIC | {"link_rate": "80 Gbit/s"},
    "workload": {
        "splitting": "whole",
        "flows": [
            {"name": name, "from": "host0", "to": "host1", "size": f"{size} GB"}
            for name, size in SIZES.items()
        ],
    },
}
RING = {
    "problem": "gossip_rates",
    "topology": nx.cycle_graph(4),
    "objective": "fastest_mixing",
    "budget": {"node": 1},
}
EXPERTS = {
    "problem": "expert_placement",
    "topology": {"gpus": 2},
    "workload": {"loads": [[9, 1, 3, 5]]},
}
SQUARE = {
    "problem": "entanglement_scheduling",
    "schema_version": 2,
    "objective": "demands",
    "topology": {
        "communication_qubits": 4,
        "links": [
            {"a": a, "b": b, "fidelity": 0.99, "rate": "100 Hz"}
            for a, b in ("ab", "bc", "ad", "dc")
        ],
    },
    "protocols": {"routes": 2},
    "workload": {
        "demands": [{"name": "ac", "from": "a", "to": "c", "min_fidelity": 0.8, "rate": "5 Hz"}]
    },
}


def apart():
    """Return the flows with the two of 30 GB on different spines: 8 s in place of 6."""
    formulation = pl.formulate(FLOWS)
    share = formulation.variables["share"]
    formulation.add([share["primary", k] + share["backup", k] <= 1 for k in ("spine0", "spine1")])
    return formulation


@pytest.mark.exhaustive
def test_an_unchanged_model_gives_the_result_of_the_method():
    result = pl.formulate(FLOWS).solve()
    assert result == pl.solve(FLOWS, "formulation")
    assert (result.is_extended, result.bound_scope, result.status) == (False, None, "optimal")
    assert result.performance.baseline is not None


def test_a_saved_bound_stays_solver_reported_and_valid_only_with_the_added_constraints(tmp_path):
    apart().solve().save(tmp_path / "apart.json")
    result, checked = pl.Result.load(tmp_path / "apart.json"), pl.verify(tmp_path / "apart.json")
    assert (result.status, result.value, result.bound) == ("optimal", 8, pytest.approx(8))
    assert (result.bound_scope, result.bound_source, result.bound_verified) == (
        ADDED,
        "solver",
        False,
    )
    assert result.is_extended
    assert (checked.ok, checked.bound_scope, checked.word_of) == (True, ADDED, "HiGHS")
    assert "the changes to the model" in str(checked)
    assert "optimal among plans with the added constraints" in pl.explain(result).proof


def test_a_result_with_added_constraints_shows_no_baseline_comparison(tmp_path, caplog):
    result = apart().solve()
    assert (result.performance.baseline, result.performance.skipped) == (None, "extended")
    assert main_export(result).format != "nccl-env"
    for text in (str(result), str(pl.explain(result)), result._repr_html_()):
        assert "ECMP" not in text
    with pytest.raises(pl.CapabilityError, match="does not store a changed model"):
        pl.export(result, "mps", tmp_path / "model.mps")
    assert pl.solve(result).value == 6
    assert "changes to this result's model are left out" in caplog.text


def test_infeasibility_is_claimed_only_for_the_model_with_the_added_constraints(tmp_path):
    formulation = apart()
    formulation.add(formulation.variables["step_time"][0] <= 7)
    formulation.solve().save(tmp_path / "none.json")
    result = pl.Result.load(tmp_path / "none.json")
    assert (result.status, result.bound_scope, result.verified) == ("infeasible", ADDED, False)
    assert pl.verify(result).ok
    assert result.headline == (
        "Infeasible: no plan with the added constraints exists. The constraints under `added` "
        "cannot be met, even on their own."
    )


def _bound(formulation):
    formulation.variables["share"]["logs", "spine0"].upBound = 0


def _right_side(formulation):
    formulation.constraints["capacity"]["leaf0", "spine0"].changeRHS(-0.1)


@pytest.mark.parametrize("change", [_bound, _right_side])
def test_editing_the_model_in_place_marks_the_result_as_extended(change):
    change(formulation := pl.formulate(FLOWS))
    assert formulation.solve().is_extended


def _pulp_objective(formulation):
    formulation.model.setObjective(formulation.model.objective + 1)


def _cvxpy_objective(formulation):
    import cvxpy as cp

    halved = cp.Maximize(formulation.model.objective.expr / 2)
    formulation.model = cp.Problem(halved, formulation.model.constraints)


def _cpsat_objective(formulation):
    formulation.model.maximize(formulation.variables["copies"][0, 0, 1])


@pytest.mark.parametrize(
    ("data", "kind", "change"),
    [
        (FLOWS, None, _pulp_objective),
        (RING, None, _cvxpy_objective),
        (EXPERTS, "cp", _cpsat_objective),
    ],
)
def test_another_objective_gives_no_bound(data, kind, change):
    change(formulation := pl.formulate(data, kind))
    result = formulation.solve(workers=1)
    assert (result.status, result.bound, result.solver_bound) == ("feasible", None, None)
    assert result.is_extended
    assert pl.verify(result).ok


def test_a_solver_stopped_by_the_time_limit_gives_a_feasible_result_with_its_bound(monkeypatch):
    solve = pulp_library.solve_pulp

    def stopped(*arguments, **options):
        found = solve(*arguments, **options)
        ended = {"backend": "highs", "version": found.version, "stopped_by": "time"}
        return Outcome(
            status=Status.FEASIBLE, values=found.values, bound=0.9 * found.bound, **ended
        )

    monkeypatch.setattr(pulp_library, "solve_pulp", stopped)
    result = apart().solve()
    assert (result.status, result.stopped_by, result.bound) == (
        "feasible",
        "time",
        pytest.approx(7.2),
    )
    # The default plan's certificate ignores the added constraints.
    assert (result.bound_source, result.checked_bound) == ("solver", pytest.approx(6))
    assert pl.verify(result).ok


def test_a_constraint_that_only_a_cycle_or_idle_time_meets_gives_no_plan():
    graph = nx.Graph(["ab", "bc", "bd", "de", "eb"])
    nx.set_edge_attributes(graph, 10, "capacity_gbps")
    demands = [{"from": "a", "to": "c", "rate": "5 Gbit/s"}]
    data = {"problem": "flow_splitting", "topology": graph, "workload": {"demands": demands}}
    cycle, idle = pl.formulate(data), pl.formulate(data)
    cycle.add(cycle.variables["share"]["flow0", "d", "e"] >= 0.5)
    idle.add(idle.variables["max_utilisation"] >= 0.9)
    for formulation in (cycle, idle):
        assert formulation.solve().status == "unknown"


def test_gossip_keeps_small_and_zero_weights():
    formulation = pl.formulate(
        {"problem": "gossip_rates", "topology": nx.wheel_graph(6), "algorithm": "dsgd"}
    )
    weight = formulation.variables["weight"]
    formulation.add([weight[0, 1] == 0, weight[1, 2] == 1e-5])
    matrix = formulation.solve().to_matrix()
    assert (matrix[0][1], matrix[1][2]) == (0, pytest.approx(1e-5, rel=1e-3))


def test_the_bound_states_both_the_models_own_restriction_and_the_added_constraints():
    formulation = pl.formulate(RING | {"objective": "gradient_rate"})
    formulation.add(formulation.variables["rate"][0, 1] <= 0.2)
    result = formulation.solve()
    assert (result.status, result.bound_scope) == ("optimal", f"every edge and {ADDED}")
    assert pl.verify(result).ok
    assert "greedy" not in next_calls(main_export(result))  # Greedy pairs would ignore the rates.


def test_a_wrong_key_shows_the_nearest_ones():
    flows, ring = pl.formulate(FLOWS), pl.formulate(RING)
    with pytest.raises(KeyError, match="nearest keys are 'share'"):
        flows.variables["shares"]
    with pytest.raises(KeyError, match=r"nearest keys are \('logs', 'spine\d'\)"):
        flows.variables["share"]["logs", 0]
    with pytest.raises(KeyError, match=r"no \('0', '2'\); the nearest"):
        ring.variables["rate"][0, 2]
    assert "share: 6, such as ('primary', 'spine0')" in repr(flows)
    assert flows.data["ends"]["logs"] == ("leaf0", "leaf1")
    assert ring.constraints["node"]["2"].label == "node(2)"


@pytest.mark.parametrize("kind", ["linear", "cp"])
@pytest.mark.parametrize("improves", [True, False])
def test_an_expert_model_starts_within_the_added_constraints(kind, improves, monkeypatch):
    """The best plan pairs the experts 0 and 1, with a peak of 10; apart, it is 9 + 3 or 9 + 5."""
    engine = by_formulation._run_engine

    def without_search(library, backend, model, run, report=None, hint=None):
        if hint is None:
            return engine(library, backend, model, run, report)
        return Outcome(status=Status.UNKNOWN, backend=backend, version="", stopped_by="time")

    if not improves:
        monkeypatch.setattr(by_formulation, "_run_engine", without_search)
    formulation = pl.formulate(EXPERTS, kind)
    assert formulation.solve(workers=1).plan == pl.solve(EXPERTS).plan
    copies = formulation.variables["copies"]
    formulation.add(copies[0, 0, gpu] + copies[0, 1, gpu] <= 1 for gpu in range(2))
    result = formulation.solve(workers=1)
    assert all({0, 1} - set(gpu) for gpu in result.plan.experts.reshape(2, 2).tolist())
    assert (result.value, result.is_optimal) == (12, improves)
    assert pl.verify(result).ok
    formulation.add(copies[0, 0, 0] + copies[0, 0, 1] == 0)
    none = formulation.solve(workers=1)
    assert (none.status, none.bound_scope, pl.verify(none).ok) == ("infeasible", ADDED, True)


@pytest.mark.parametrize("kind", ["linear", "cp"])
def test_the_solver_improves_a_given_start(kind):
    poor = {"kind": "placement", "experts": [[0, 3, 1, 2]]}
    result = pl.formulate(EXPERTS, kind, around=poor).solve(workers=1)
    assert (result.value, result.status) == (10, "optimal")
    assert "gained 28.57 %" in str(result.provenance.notes)


def test_a_start_without_time_for_a_search_has_no_bound(monkeypatch):
    monkeypatch.setattr(Part, "lacks", lambda run, seconds: True)
    formulation = pl.formulate(EXPERTS, around={"kind": "placement", "experts": [[0, 3, 1, 2]]})
    formulation.add(formulation.variables["copies"][0, 0, 0] == 1)
    result = formulation.solve()
    assert (result.value, result.status, result.bound) == (14, "feasible", None)


def test_a_start_is_kept_if_the_solver_returns_a_worse_solution(monkeypatch):
    engine = by_formulation._run_engine
    formulation = pl.formulate(EXPERTS, around={"kind": "placement", "experts": [[0, 1, 2, 3]]})
    copies = formulation.variables["copies"]
    formulation.add(copies[0, 0, 0] == 1)

    def worse(library, backend, model, run, report=None, hint=None):
        if hint is not None:
            model = model.copy()
            model.add(model.variablesDict()[copies[0, 3, 0].name] == 1)
        return replace(engine(library, backend, model, run), bound=None)

    monkeypatch.setattr(by_formulation, "_run_engine", worse)
    assert formulation.solve().value == 10


def test_the_size_limit_of_an_expert_placement_model_counts_its_variables():
    from planner.solvers.expert_placement.formulation.builder import CP, LINEAR

    template = pl.new("expert_placement")
    small = {"model.base": "gpt-oss-20b"}
    assert LINEAR.refuses(pl.load(template, overrides=small)) is None
    wide = small | {"limits.extra_slots": 2, "cluster.nodes": 2, "objective": "load"}
    # 24 layers of 32 experts, each with 16 x 16 shares, 16 counts and 16 choices, and a peak.
    assert f"{24 * (32 * 288 + 1):,} variables" in CP.refuses(pl.load(template, overrides=wide))
    assert LINEAR.needs_plan(pl.load(template, overrides=wide))
    # With given replica counts: 48 layers, each with 128 x 64 counts and a peak.
    wider = pl.load(template, overrides={"cluster.nodes": 8, "objective": "load"})
    assert LINEAR.refuses(wider) is None
    assert "no loads" in LINEAR.refuses_file(wider)
    assert LINEAR.refuses_file(pl.load(template, overrides=wide)) is None


def test_formulate_takes_the_quantum_mode_from_a_reference_result_and_otherwise_warns(caplog):
    reserved = pl.solve(SQUARE, overrides={"mode": "reservations"})
    assert pl.formulate(SQUARE, around=reserved).library == "pulp"
    assert "reservations" not in caplog.text
    formulation = pl.formulate(SQUARE)
    assert formulation.library == "cpsat"
    assert "of the kind `reservations`" in caplog.text
    assert not formulation.solve(workers=1).warnings
    formulation.add(formulation.variables["admitted"]["ac"] == 0)
    result = formulation.solve(workers=1)
    assert {each.code for each in result.warnings} == {"model-restricted"}
    assert [each.field for each in result.warnings] == ["mode", "limits.periods"]
    assert "can be served alone" not in f"{result}{pl.explain(result)}"


@pytest.mark.parametrize(("kind", "choice"), [("cp", "protocol"), ("reservations", "candidate")])
@pytest.mark.parametrize(("avoided", "other"), ["bd", "db"])
def test_an_added_constraint_keeps_a_demand_off_a_repeater(kind, choice, avoided, other):
    formulation = pl.formulate(SQUARE, kind)
    routes = formulation.data["route"]
    assert routes.keys() == formulation.variables[choice].keys()
    assert set(routes.values()) <= {("a", "b", "c"), ("a", "d", "c")}
    has_detour = ("a", other, "c") in routes.values()
    assert has_detour or kind == "cp"
    formulation.add(formulation.variables["memories"]["ac", avoided] == 0)
    result = formulation.solve(workers=1)
    assert result.value == has_detour
    assert result.to_networkx().edges["a", avoided]["admitted_rate"] == 0


def test_a_demand_s_memories_count_the_qubits_that_it_holds_at_once():
    """A repeater holds a qubit towards each neighbour while it swaps."""
    for kind in ("cp", "reservations"):
        formulation = pl.formulate(SQUARE, kind)
        memories = formulation.variables["memories"]
        formulation.add(memories["ac", "b"] + memories["ac", "d"] <= 1)
        assert formulation.solve(workers=1).value == 0


def test_a_maximisation_is_exported_as_mps(tmp_path):
    instance = pl.load(SQUARE, overrides={"mode": "reservations"})
    (path,) = pl.export(instance, "mps", tmp_path / "model.mps")
    assert "minimise the negative of demands" in path.read_text()
    highs = highspy.Highs()
    highs.silent()
    highs.readModel(str(path))
    highs.run()
    assert highs.getObjectiveValue() == -1
    values = dict(zip(highs.getLp().col_names_, highs.getSolution().col_value, strict=True))
    assert pl.evaluate(instance, pl.formulate(instance).plan(values)).value == 1


def test_pinned_flows_warn_of_hashing_only_if_they_are_slower():
    formulation = pl.formulate(pl.new("flow_splitting"), overrides={"cluster.pools[0].nodes": 8})
    assert not formulation.solve().warnings
    formulation.add(
        x == 0 for (_, spine), x in formulation.variables["share"].items() if spine == "spine0"
    )
    result = formulation.solve()
    assert [each.code for each in result.warnings] == ["model-restricted"]
    # The model omits hashing, so only the certificate's bound on all plans remains.
    assert (result.status, result.bound_source, result.solver_bound) == (
        "feasible",
        "certificate",
        None,
    )


@pytest.mark.exhaustive
def test_an_infeasible_sharding_offers_no_fix_that_ignores_the_constraint():
    formulation = pl.formulate(pl.new("hierarchical_sharding"))
    formulation.add(formulation.variables["memory"] <= 1)
    result = formulation.solve()
    assert result.is_infeasible
    assert not pl.explain(result).fixes


@pytest.mark.parametrize(
    "graph",
    [
        nx.grid_2d_graph(3, 21),
        pytest.param(nx.random_regular_graph(3, 64, seed=0), marks=pytest.mark.exhaustive),
    ],
)
def test_the_sdp_of_more_than_sixty_workers(graph):
    data = {"problem": "gossip_rates", "topology": graph, "algorithm": "dsgd"}
    by_clarabel = pl.formulate(data).solve(backend="clarabel")
    assert by_clarabel.value == pytest.approx(pl.solve(data).value, rel=1e-6)
    # A star of 62 workers is too dense for Clarabel.
    star = data | {"topology": nx.star_graph(61)}
    assert pl.formulate(star).solve().value == pytest.approx(pl.solve(star).value, rel=1e-6)
    with pytest.raises(pl.CapabilityError, match="too many"):
        pl.formulate(data | {"topology": nx.star_graph(400)})
    resistive = RING | {"topology": graph, "objective": "total_resistance"}
    assert pl.formulate(resistive).solve().value == pytest.approx(pl.solve(resistive).value)


@pytest.mark.exhaustive
def test_cvxpy_s_default_solver_converges():
    data = {
        "problem": "gossip_rates",
        "topology": nx.Graph(nx.karate_club_graph().edges),
        "algorithm": "dsgd",
    }
    assert pl.formulate(data).model.solve("SCS") == pytest.approx(pl.solve(data).value, rel=1e-4)


def _drain(formulation, best):
    share = formulation.variables["share"]
    formulation.add(x == 0 for (_, spine), x in share.items() if spine == "spine0")
    return lambda result: "spine0" not in set(result.to_frame()["spine"])


def _first_stage(formulation, best):
    formulation.add(formulation.variables["layers"][0] <= 3)
    return lambda result: result.plan.stages[0].layers <= 3


def _memory(formulation, best):
    formulation.add(formulation.variables["memory"] <= 40 * 2**30)
    return lambda result: result.metrics["memory"] <= 40 * 2**30


def _separate(formulation, best):
    copies = formulation.variables["copies"]
    formulation.add(copies[at, 0, gpu] + copies[at, 1, gpu] <= 1 for at, gpu in np.ndindex(48, 8))

    def holds(result):
        placed = result.plan.experts.reshape(48, 8, -1)
        shares_gpu = ((placed == 0).any(axis=2) & (placed == 1).any(axis=2)).any()
        return not shares_gpu and result.value <= 1.05 * best.value

    return holds


def _west(formulation, best):
    rate = formulation.variables["rate"]
    formulation.add(rate["den", "kan"] + rate["lax", "hou"] <= 15)

    def holds(result):
        edges = result.to_networkx().edges
        return edges["den", "kan"]["rate"] + edges["lax", "hou"]["rate"] <= 15 * (1 + 1e-6)

    return holds


def _exclusive(formulation, best):
    admitted = formulation.variables["admitted"]
    formulation.add(admitted["demand0"] + admitted["demand1"] <= 1)
    return lambda result: not {0, 1} <= set(result.plan.demand.tolist())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("problem", "extend", "export"),
    [
        ("flow_splitting", _drain, "frr-policy"),
        ("heterogeneous_training", _first_stage, "megatron"),
        ("hierarchical_sharding", _memory, "fsdp2"),
        ("expert_placement", _separate, "sglang"),
        ("gossip_rates", _west, "peer-probabilities"),
        ("entanglement_scheduling", _exclusive, "sequence"),
    ],
)
def test_each_core_template_obeys_an_added_constraint_that_cuts_off_its_optimum(
    problem, extend, export, tmp_path
):
    best, formulation = pl.solve(pl.new(problem)), pl.formulate(pl.new(problem))
    holds = extend(formulation, best)
    result = formulation.solve()
    assert holds(result)
    assert not holds(best)
    assert pl.verify(result).ok
    assert result.performance.baseline is None
    main = main_export(result)
    assert main.format == export
    assert pl.export(
        result, export, tmp_path / main.file, options={"example": True} if main.is_example else {}
    )
    pl.report(result, tmp_path / "report.html")
    page = (tmp_path / "report.html").read_text()
    assert not [
        word for word in ("runner-up", "Metropolis", "EPLB", "--method formulation") if word in page
    ]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["linear", "cp"])
def test_the_method_is_no_worse_than_auto_on_the_expert_template(kind):
    template = pl.load(pl.new("expert_placement"), overrides={"model.layers": 4})
    result = pl.solve(template, "formulation", options={"kind": kind})
    assert result.value <= pl.solve(template).value


def test_an_export_that_would_ignore_the_added_constraints_is_refused(tmp_path):
    formulation = pl.formulate(pl.new("flow_splitting"), overrides={"cluster.pools[0].nodes": 4})
    assert pl.export(formulation.solve(), "nccl-env", tmp_path / "plain.sh")
    formulation.add(next(iter(formulation.variables["share"].values())) == 0)
    extended = formulation.solve()
    with pytest.raises(pl.CapabilityError, match="would ignore the added constraints"):
        pl.export(extended, "nccl-env", tmp_path / "extended.sh")
    assert refusal_of(get_format("nccl-env"), extended) is not None
