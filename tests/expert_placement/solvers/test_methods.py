"""Methods on instances too large for brute force, and rejection of false certificates."""

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from instances.generators.expert_routing import synthetic_trace
from planner.models.expert_placement import check_certificate
from planner.models.expert_placement.proofs.certificate import (
    PeakCertificate,
    ShortageCertificate,
    Window,
)
from planner.models.expert_placement.proofs.locality.windows import chain_bound
from planner.models.expert_placement.variants import scenarios
from planner.solvers.contract import Run
from planner.solvers.expert_placement.search.initial_solution import report_initial_solution
from planner.solvers.expert_placement.search.traffic import search
from planner.solvers.expert_placement.search.traffic.denoising import denoise_transitions
from planner.solvers.expert_placement.search.traffic.exact import viterbi


def trace_of(shape, experts):
    return synthetic_trace(np.random.default_rng(1), shape, experts).tolist()


def test_eplb_reproduces_its_published_example(shipped):
    """The map is printed in the README of github.com/deepseek-ai/EPLB."""
    theirs, ours = (pl.solve(shipped("eplb_readme"), method) for method in ("eplb", "auto"))
    assert theirs.plan.experts.tolist() == [
        [5, 6, 5, 7, 8, 4, 3, 4, 10, 9, 10, 2, 0, 1, 11, 1],
        [7, 10, 6, 8, 6, 11, 8, 9, 2, 4, 5, 1, 5, 0, 3, 1],
    ]
    assert (theirs.metrics["peak_load"], ours.metrics["peak_load"]) == ([156, 179.5], [151, 179.5])


@repeated(
    "change", ["split=even", "limits.groups_on_nodes=true", "cluster.nodes=18"], quick=1, in_ci=ALL
)
def test_quick_is_no_worse_than_eplb_in_any_layer(shipped, change):
    instance = pl.replace(shipped("deepseek_like", change), "objective", "load")
    ours, theirs = (pl.solve(instance, name) for name in ("quick", "eplb"))
    assert np.divide(ours.metrics["peak_load"], theirs.metrics["peak_load"]).max() <= 1 + 1e-12


@repeated("goal", ["affinity", "max_link", "fan_out"], quick=["fan_out"], in_ci=ALL)
@repeated("cap", [None, 1.6], quick=(1,))
def test_local_search_is_near_the_optimum(make, goal, cap):
    workload = {"trace": trace_of((400, 4, 2), 9)}
    instance = make(3, workload, goal, model={"experts": 9}, limits={"peak_to_average": cap})
    best = pl.solve(instance, "viterbi")
    found = pl.solve(instance, "local_search", options={"effort": 0.3})
    assert found.bound <= best.value <= found.value <= 1.05 * best.value


@repeated("gpus", [2, 4], quick=[1], in_ci=ALL)
def test_arbitrary_lagrange_multipliers_give_a_valid_lower_bound(make, gpus):
    """With two GPUs only the diagonal of the multipliers is stored."""
    instance = make(gpus, {"trace": trace_of((500, 3, 1), 8)}, "affinity", model={"experts": 8})
    optimum = pl.solve(instance).value
    plain, found = (
        pl.solve(instance, "local_search", options={"sdp": sdp, "effort": 0.02})
        for sdp in (False, None)
    )
    assert plain.bound < found.bound
    (window,), rng = found.certificate.gpus, np.random.default_rng(0)
    for size in np.geomspace(1, 1e17, 60).astype(int):
        noisy = window.multipliers + rng.integers(-size, size, len(window.multipliers))
        forged = Window(layers=3, multipliers=noisy, scale=window.scale)
        priced = Window(layers=2, prices=size + rng.normal(size=8))
        assert max(chain_bound(instance.view, [each], ()) for each in (forged, priced)) <= optimum


@pytest.mark.exhaustive
def test_the_bound_on_nodes_holds_up_under_skewed_loads(make):
    topology = {"gpus": 8, "nodes": 2, "inter_node_cost": 9}
    instance = make(
        topology, {"trace": trace_of((4000, 2, 1), 64)}, "affinity", model={"experts": 64}
    )
    plain, relaxed = (
        pl.solve(instance, options={"sdp": sdp, "effort": 0.02}) for sdp in (False, None)
    )
    assert 0 < relaxed.gap < 0.3 < 1 < plain.gap


@pytest.mark.exhaustive
@repeated("goal", ["affinity", "max_link", "fan_out"], quick=1)
def test_a_time_limit_lets_the_search_go_on_to_the_optimum(make, goal):
    """The search ends by itself once its rounds agree; the limit is never reached."""
    instance = make(3, {"trace": trace_of((400, 3, 2), 9)}, goal, model={"experts": 9})
    found = pl.solve(instance, "local_search", time_limit=600, options={"effort": 0.01})
    assert found.value == pl.solve(instance, "viterbi").value


def test_false_proofs_are_refused(shipped):
    for instance, proof in (
        (shipped("eplb_readme"), PeakCertificate(bound=331, exhausted=[151.5, 179.5])),
        (shipped("tiny_chain"), PeakCertificate(bound=41)),
        (shipped("tiny_chain", "limits.peak_to_average=1.05"), ShortageCertificate(layer=0)),
    ):
        assert check_certificate(instance, proof).violations


@pytest.mark.exhaustive
def test_shrinkage_improves_the_estimate_of_held_out_transitions(make):
    workload = {"trace": trace_of((20_000, 2, 1), 64), "held_back": 0.9}
    view = make(8, workload, "affinity", model={"experts": 64}).view
    seen, unseen = view.profile.transitions[0], view.evaluation.transitions[0] / 9
    assert np.linalg.norm(denoise_transitions(seen) - unseen) < 0.9 * np.linalg.norm(seen - unseen)


def mixed_steps(seed):
    """Loads of 50 steps, each another mixture of four kinds of request."""
    rng = np.random.default_rng(seed)
    kinds = rng.dirichlet([4] * 64, (4, 3))
    return rng.poisson(8000 * np.tensordot(rng.dirichlet([0.4] * 4, 50), kinds, 1))


@pytest.mark.exhaustive
@repeated("grouped", [False, True], quick=(1,))
def test_the_steady_option_improves_balance_on_held_out_steps(make, grouped):
    def solved(steps, method="balance", **options):
        limits = {"redundant_experts": 8, "groups_on_nodes": grouped}
        instance = make(
            {"gpus": 8, "nodes": 2}, {"loads": steps.tolist()}, model={"groups": 4}, limits=limits
        )
        if method == "balance":
            options["effort"] = 0.1
        return pl.solve(instance, method, options=options)

    steps, name = mixed_steps(0), "evaluation_step_peak_to_average"
    ours, tight, theirs = solved(steps), solved(steps, steady=False), solved(steps, "eplb")
    assert ours.metrics[name] < min(tight.metrics[name], theirs.metrics[name]) - 0.01
    assert ours.value <= min(1.005 * tight.value, theirs.value)
    steps[40:] = mixed_steps(1)[40:]
    assert (solved(steps).plan.experts == ours.plan.experts).all()


def test_opposite_imbalances_cancel_in_the_total_but_not_in_the_per_step_metric(make):
    metrics = pl.solve(make(2, {"loads": [[[3, 1]], [[1, 3]]] * 5}), "quick").metrics
    assert metrics["evaluation_peak_to_average"] == 1
    assert metrics["evaluation_step_peak_to_average"] == 1.5


@pytest.mark.exhaustive
@pytest.mark.parametrize("limits", [{}, {"redundant_experts": 8}, {"slots_per_gpu": 9}])
def test_affinity_beats_contiguous_placement_even_with_no_search_time(make, limits):
    workload = {"trace": trace_of((2000, 16, 1), 64)}
    instance = make(8, workload, "affinity", model={"experts": 64}, limits=limits)
    assert pl.solve(instance, time_limit=1e-9).metrics["evaluation_to_contiguous"] < 0.9


def test_verification_rejects_a_viterbi_bound_that_assumes_a_false_gpu_symmetry(make):
    topology = {"gpus": 3, "distance": [[0, 9, 5], [9, 0, 1], [2, 1, 0]]}
    instance = make(topology, {"trace": trace_of((90, 4, 1), 6)}, "affinity", model={"experts": 6})
    true = viterbi(instance, Run()).certificate
    instance.view.gpu_classes[:] = [np.arange(3)]
    assert check_certificate(instance, viterbi(instance, Run()).certificate).violations
    assert not check_certificate(instance, true).violations


def test_exflow_and_replicas_give_the_expected_traffic_on_a_tiny_instance(shipped):
    assert (
        pl.solve(shipped("tiny_chain", "topology.gpus=4", "topology.nodes=2"), "exflow").value == 10
    )
    assert (
        pl.solve(shipped("tiny_chain", "topology.gpus=4", "limits.redundant_experts=4")).value < 7
    )


def test_a_renumbered_placement_moves_nothing(shipped):
    rows = pl.solve(shipped("eplb_readme"), "quick").plan.experts[:, ::-1].tolist()
    result = pl.solve(shipped("eplb_readme", ("migration", {"placement": rows})), "quick")
    assert result.plan.experts.tolist() == rows


@repeated(
    "goal",
    ["load", "affinity", "max_link", "fan_out", "distance"],
    quick=["load", "max_link"],
    in_ci=ALL,
)
@pytest.mark.parametrize(
    ("topology", "layers"),
    [({"gpus": 1}, 2), ({"gpus": 2}, 1), ({"gpus": 6, "nodes": 3, "failed_gpus": [0, 1, 2]}, 2)],
)
def test_every_method_handles_degenerate_sizes(make, goal, topology, layers):
    instance = make(topology, {"trace": [[0] * layers]}, goal, model={"experts": 3})
    for method in pl.methods("expert_placement"):
        if method.refuses(instance) is None:
            result = pl.solve(instance, method.name)
            assert result.value is not None
            assert pl.verify(result).ok


@pytest.mark.exhaustive
def test_failure_and_redundancy_scenarios_give_the_expected_objectives(shipped):
    def outcomes(name, generator, method="quick", **arguments):
        cases = generator(shipped(name), **arguments)
        return [pl.solve(shipped(name, *each.items()), method).value for _, each in cases]

    assert outcomes("eplb_readme", scenarios.node_losses) == [None, None]
    assert len(set(outcomes("eplb_readme", scenarios.gpu_losses)) - {None}) == 1
    assert outcomes("few_moves", scenarios.expert_losses, "auto", hottest=1) == [21]
    assert outcomes("duplicate_copy", scenarios.redundancy) == [10, 8, 8]


@pytest.mark.exhaustive
def test_plots_show_the_loads_replicas_and_traffic_of_the_plan(shipped):
    from planner.pictures.expert_placement import pictures

    _, load, copies = pictures(pl.solve(shipped("duplicate_copy"), "quick"))
    assert {row["plan"] for row in load.table} == {"1.000"}
    assert [row["expert"] for row in copies.table] == ["0", "1"]
    assert [row["replicas"] for row in copies.table] == ["1", "1"]
    traffic = pictures(pl.solve(shipped("tiny_chain")))[1]
    assert sum(float(row["plan"]) for row in traffic.table) == 3


@pytest.mark.exhaustive
def test_fan_out_reports_a_plan_before_it_searches(make):
    workload = {"trace": trace_of((400, 3, 2), 9)}
    instance = make(3, workload, "fan_out", model={"experts": 9}, limits={"peak_to_average": 1.6})
    answers = []
    final = search.solve(instance, Run(listener=lambda progress, answer: answers.append(answer)))
    assert pl.evaluate(instance, answers[0].plan).value == answers[0].objective > final.objective


def test_the_initial_solution_uses_the_allowed_moves(make, monkeypatch):
    """One swap parts the two heavy experts: the peak falls from 9 + 8 to 9 + 1."""
    instance = make(
        2,
        {"loads": [[9, 8, 2, 1]]},
        "load",
        migration={"placement": [[0, 1, 2, 3]]},
        limits={"moves": 2},
    )
    monkeypatch.setattr(
        "planner.solvers.expert_placement.search.initial_solution.INITIAL_MIGRATION_SECONDS", None
    )
    run = Run()
    report_initial_solution(instance, run)
    assert [point.objective for point in run.trace] == [17, 10]
