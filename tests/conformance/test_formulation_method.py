"""The method `formulation` agrees with `auto`, and proves no more than its model covers."""

from dataclasses import replace
from functools import partial

import pytest
from suite import PROBLEMS, random_instance

import planner as pl
from planner.api.answer import answer_of
from planner.catalog import get
from planner.results.proof import algorithm_line
from planner.solvers.by_formulation import solve_model
from planner.solvers.contract import Run

kinds = pytest.mark.parametrize(
    ("problem", "kind"), [(each.name, kind) for each in PROBLEMS for kind in each.formulations]
)


def flows(sizes=(30, 30, 50), splitting="whole", **fields) -> pl.Instance:
    """Return flows of so many GB over two spines of 10 GB/s."""
    topology = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 1}
    listed = [{"from": "host0", "to": "host1", "size": f"{size} GB"} for size in sizes]
    return pl.load(
        {
            "problem": "flow_splitting",
            "topology": topology | {"link_rate": "80 Gbit/s"},
            "workload": {"splitting": splitting, "flows": listed},
            **fields,
        }
    )


def ring(nodes: int, objective: str) -> dict:
    topology = {"kind": "graph", "edges": [[f"n{i}", f"n{(i + 1) % nodes}"] for i in range(nodes)]}
    return {
        "problem": "gossip_rates",
        "topology": topology,
        "objective": objective,
        **({} if objective == "fewest_messages" else {"budget": {"node": 1}}),
    }


def sample(problem: str, seed: int) -> pl.Instance:
    return random_instance(get(problem), seed)


@kinds
@pytest.mark.parametrize("count", [1, pytest.param(10, marks=pytest.mark.slow)])
def test_the_formulation_method_agrees_with_auto_on_random_instances(problem, kind, count):
    for seed in range(100 * count):
        instance = sample(problem, seed)
        if kind == "reservations":
            instance = pl.replace(instance, "mode", "auto")
        try:
            result = pl.solve(instance, "formulation", options={"kind": kind})
        except pl.CapabilityError:
            continue
        auto = pl.solve(instance)
        assert auto.method != "formulation"
        assert pl.verify(result).ok
        if result.is_infeasible and result.bound_scope is None:
            assert auto.plan is None, seed
        if not result.value or not auto.is_optimal:
            continue
        if result.value != pytest.approx(auto.value, rel=1e-5, abs=1e-9):
            assert pl.formulate(instance, kind).accuracy != "exact", seed
            assert not result.is_optimal or result.bound_scope != auto.bound_scope, seed
            continue
        if problem == "heterogeneous_training":
            assert result.is_optimal
            assert (result.bound, result.bound_verified) == (auto.bound, True)
        if problem in ("entanglement_scheduling", "model_placement"):
            assert result.is_optimal
            assert result.bound_scope is not None
        if not (count := count - 1):
            return
    pytest.fail("too few samples agree")


@pytest.mark.parametrize(
    ("accuracy", "proves"),
    [("exact", True), ("relaxation", True), ("restriction", False), ("approximation", False)],
)
def test_only_an_exact_formulation_yields_a_bound_or_proves_infeasibility(accuracy, proves):
    instance = flows()
    evaluate = partial(get(instance.problem).model.evaluate, instance)
    formulation = replace(pl.formulate(instance), accuracy=accuracy)
    answer = solve_model(formulation, evaluate, run := Run())
    assert answer.objective == run.incumbent.objective == 6
    assert answer.solver_bound == (pytest.approx(6) if proves else None)
    formulation.model.add(formulation.variables["step_time"][0] <= 5.9)
    assert solve_model(formulation, evaluate, Run()).infeasible == proves


def test_a_relaxed_solution_that_violates_a_limit_leaves_only_its_bound():
    result = pl.solve(flows([40], "free", limits={"parts_per_flow": 1}), "formulation")
    assert (result.status, result.plan, result.bound) == ("unknown", None, pytest.approx(2))


@pytest.mark.parametrize("objective", ["gradient_rate", "fewest_messages"])
def test_the_sdp_is_optimal_only_among_plans_that_keep_every_edge(objective):
    result = pl.solve(ring(5, objective), "formulation")
    assert (result.status, result.bound_scope) == ("optimal", "every edge")
    assert algorithm_line(result) == "SDP, by CVXPY and Clarabel (`formulation`)"


def test_decoding_an_incumbent_may_call_highs_again():
    experts = {
        "problem": "expert_placement",
        "split": "uneven",
        "topology": {"gpus": 2},
        "workload": {"loads": [[8, 6, 15, 8], [3, 11, 35, 23]]},
        "limits": {"slots_per_gpu": 3},
    }
    result = pl.solve(experts, "formulation")
    assert (result.status, result.value) == ("optimal", pytest.approx(109 / 2))


def test_an_oversized_model_or_wrong_option_is_refused_with_a_suggested_fix():
    with pytest.raises(pl.CapabilityError, match=r"too many.*use `auto`"):
        pl.solve(ring(401, "fastest_mixing"), "formulation")
    with pytest.raises(pl.CapabilityError, match="`highs` or `cbc`"):
        pl.solve(flows(), "formulation", options={"backend": "scs"})
    with pytest.raises(pl.InputError, match="linear"):
        pl.solve(flows(), "formulation", options={"kind": "quadratic"})
    for name in ("ilp", "MILP", "sdp", "cp-sat"):
        with pytest.raises(pl.InputError, match="Did you mean `formulation`"):
            pl.solve(flows(), name)


def test_compare_runs_the_formulation_method_only_on_request():
    assert "formulation" not in pl.compare(flows()).results
    assert pl.compare(flows(), ["auto", "formulation"]).results["formulation"].value == 6


@pytest.mark.slow
def test_a_study_solves_each_case_with_the_formulation_method():
    run = pl.study(flows(), axes={"topology.spines": [2, 3]}, methods=["formulation"]).run()
    assert sorted(case.result().value for case in run) == [5, 6]


@pytest.mark.parametrize(
    ("splitting", "method", "options", "words"),
    [
        ("whole", "formulation", {}, "ILP, by PuLP and HiGHS"),
        ("whole", "formulation", {"backend": "cbc"}, "ILP, by PuLP and CBC"),
        ("whole", "formulation", {"backend": "ortools"}, "ILP, by PuLP and OR-Tools' SCIP"),
        ("free", "formulation", {"backend": "ortools"}, "LP, by PuLP and OR-Tools' GLOP"),
        ("free", "formulation", {}, "LP, by PuLP and HiGHS"),
        ("free", "routing", {}, "Edge colouring and local search, by built-in code"),
    ],
)
def test_the_answer_names_the_algorithm_and_method_that_ran(splitting, method, options, words):
    result = pl.solve(flows(splitting=splitting), method, options=options)
    assert dict(answer_of(result).proof)["method"].startswith(f"{words} (`{method}`), ")


def test_an_older_result_names_only_its_back_ends():
    result = pl.solve(flows(), "formulation")
    provenance = result.provenance.model_copy(update={"programs": None})
    older = result.model_copy(update={"provenance": provenance})
    assert "programs" not in older.data()["provenance"]
    assert algorithm_line(older) == "Solver model; with HiGHS (`formulation`)"


def test_summaries_start_with_a_short_name():
    methods = [method for problem in PROBLEMS for method in problem.methods()]
    assert not [each.name for each in methods if not each.instead and len(each.algorithm) > 60]
