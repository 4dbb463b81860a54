"""Method selection, refusals and messages, and the AMSP baseline."""

import math
from pathlib import Path

import numpy as np
import pytest
from reference_optima.hierarchical_sharding import optimum

import planner as pl
from planner.models.base.errors import CapabilityError
from planner.models.hierarchical_sharding.hierarchy.divisors import DegreeVectors
from planner.models.hierarchical_sharding.plan import MixedPlan
from planner.solvers.contract import Budget, Run, first_fit
from planner.solvers.hierarchical_sharding.baselines import amsp
from planner.solvers.hierarchical_sharding.common.level_dp import why_no_levels
from planner.solvers.hierarchical_sharding.common.limits import why_no_single_sharding
from planner.solvers.hierarchical_sharding.methods import METHODS
from planner.solvers.hierarchical_sharding.search.mixed import branch_and_bound as mixed

INSTANCES = Path(__file__).parents[3] / "instances" / "hierarchical_sharding"
LAYERS = {"classes": [{"name": "layer", "count": 10, "parameters": 1e8, "unit_parameters": 0}]}
MIXED = {
    "model": LAYERS,
    "training": {"microbatches": 4},
    "policy": {"mixed": True},
    "limits": {"memory": "5.5 GB"},
}
MANY = ((8, 450), (9, 2000), (16, 3600), (32, 28800), (4, 460800))


def test_auto_picks_by_policy_and_size(build, hierarchy) -> None:
    """Mixed plans, few plans, many plans, and plans that no exact method takes."""
    assert first_fit(METHODS, build()).method == "exhaustive"
    assert first_fit(METHODS, build(**MIXED)).method == "mixed"
    assert first_fit(METHODS, build(hierarchy(*MANY))).method == "uniform"
    overlapped = {"training": {"overlap": "prefetch"}, "objective": "step_time"}
    assert first_fit(METHODS, build(hierarchy(*MANY), **overlapped)).method == "blocks"
    assert first_fit(METHODS, build(hierarchy(*MANY), policy={"mixed": True})).method == "uniform"


@pytest.mark.parametrize("method", [m for m in METHODS if m.wins_on], ids=lambda m: m.name)
def test_auto_selects_each_method_on_its_showcase_instance(method) -> None:
    instance = pl.load(INSTANCES / f"{method.wins_on}.yaml")
    assert first_fit(METHODS, instance).method == method.name


def test_methods_for_uniform_plans_refuse_mixed_ones(build) -> None:
    with pytest.raises(CapabilityError, match="uniform"):
        pl.solve(build(**MIXED), "exhaustive")
    with pytest.raises(CapabilityError, match=r"policy\.mixed"):
        pl.solve(build(), "mixed")


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"training": {"collectives": "pipelined"}}, "training.collectives"),
        (
            {"training": {"overlap": "prefetch"}, "objective": "step_time"},
            "training.overlap",
        ),
        ({"policy": {"frameworks": ["fsdp2"]}}, "policy.frameworks"),
        ({"limits": {"communicators": 2}}, "limits.communicators"),
    ],
)
def test_dynamic_programming_names_the_field_that_makes_times_non_additive(
    build, fields, field
) -> None:
    assert field in why_no_levels(build(**fields).view)


@pytest.mark.exhaustive
def test_without_an_exact_method_there_is_a_feasible_plan_and_a_certified_bound(
    build, hierarchy
) -> None:
    instance = build(
        hierarchy(*MANY),
        model={"parameters": 1e12, "unit_parameters": 1e10},
        training={"overlap": "prefetch", "microbatches": 4, "forward": "1 s", "backward": "2 s"},
        limits={"memory": "96 GB"},
        objective="step_time",
    )
    result = pl.solve(instance)
    assert result.status == "feasible"
    assert result.bound_source == "certificate"
    assert result.gap > 0


def test_mixing_beats_the_best_uniform_plan(build) -> None:
    """Half of the layers at either point of the front, as the relaxation has it."""
    result = pl.solve(build(**MIXED), "mixed")
    assert isinstance(result.plan, MixedPlan)
    assert sorted(share.count for share in result.plan.shares) == [5, 5]
    assert math.isclose(result.value, 0.185, rel_tol=1e-9)
    assert result.bound_source == "certificate"
    best = pl.solve(build(**MIXED), "uniform")
    assert (best.status, best.bound_source) == ("feasible", "certificate")
    assert math.isclose(best.value, 0.22, rel_tol=1e-9)


@pytest.mark.parametrize("backend", ["highs", "cbc", "ortools"])
def test_all_backends_find_the_mixed_optimum(build, backend) -> None:
    layer = {"name": "layer", "count": 3, "parameters": 1e8, "unit_parameters": 0}
    limits = {"memory": "1.64 GB", "communicators": 2}
    instance = build(**{**MIXED, "model": {"classes": [layer]}, "limits": limits})
    answer = mixed.solve(instance, Run(options={"backend": backend}))
    assert answer.objective == pytest.approx(optimum_with(instance), rel=1e-6)


def optimum_with(instance: pl.Instance) -> float:
    """Return the optimum by brute force; there is one."""
    value = optimum(instance)
    assert value is not None
    return value


def test_infeasibility_from_the_communicator_limit_is_solver_reported(build, hierarchy) -> None:
    classes = [
        {"name": "dense", "parameters": 1e8, "unit_parameters": 0},
        {"name": "experts", "parameters": 8e8, "unit_parameters": 0, "expert_parallel": 2},
    ]
    instance = build(
        hierarchy((2, 100), (2, 50)),
        model={"classes": classes},
        policy={"mixed": True},
        limits={"communicators": 1},
    )
    result = pl.solve(instance, "mixed")
    assert optimum(instance) is None
    assert result.status == "infeasible"
    assert not result.verified
    assert result.provenance.solver == "HiGHS"


def test_an_expired_time_limit_keeps_the_uniform_plan_and_a_valid_bound(build) -> None:
    answer = mixed.solve(build(**MIXED), Run(Budget(time_limit=0.0)))
    assert answer.stopped_by == "time"
    assert answer.solver_bound is None or answer.solver_bound <= 0.185 * (1 + 1e-9)
    assert answer.certificate is not None
    assert answer.certificate.value <= 0.185 * (1 + 1e-9)


def test_time_limit_in_the_last_feasible_branch_is_reported(build, monkeypatch) -> None:
    """There is no uniform plan, and the time runs out in the ILP of the only branch that fits."""
    layer = {"name": "layer", "count": 5, "parameters": 1e8}
    model = {"classes": [layer, layer | {"name": "experts", "expert_parallel": 2}]}
    instance = build(**{**MIXED, "model": model, "limits": {"memory": "5 GB"}})
    assert mixed.solve(instance, Run()).plan is not None

    solve_branch = mixed.solve_branch

    def without_time(branches, branch, cutoff, run, backend):
        return solve_branch(branches, branch, cutoff, Run(Budget(time_limit=0.0)), backend)

    monkeypatch.setattr(mixed, "solve_branch", without_time)
    answer = mixed.solve(instance, Run())
    assert (answer.plan, answer.infeasible, answer.stopped_by) == (None, False, "time")


@pytest.mark.parametrize(
    ("parameters", "chosen"),
    [("6.7e9", ((1, 1), (1, 1), (8, 1))), ("13e9", ((4, 1), (4, 1), (8, 1)))],
)
def test_amsp_makes_the_published_choice(build, parameters, chosen) -> None:
    """Table IV of AMSP (arXiv 2311.00257): factors of parameters, gradients and optimizer."""
    instance = build(
        {"kind": "cluster", "cluster": "amsp_a800", "fanouts": [8, 64]},
        model={"parameters": float(parameters), "unit_parameters": 0},
        training={"microbatches": 2},
        limits={"memory": "80 GB", "reserve": "42 GB"},
    )
    result = pl.solve(instance, "amsp")
    found = result.plan.sharding
    assert (found.parameters, found.gradients, found.optimizer) == chosen
    assert found.secondary == found.parameters
    assert "AMSP's own cost model" in " ".join(result.provenance.notes)


def test_amsp_counts_gradient_and_parameter_collectives_separately(build) -> None:
    """Two all-reduces between micro-batches, one at the end, and a broadcast: 3 x 0.12 + 0.06 s."""
    view = build(training={"microbatches": 3}).view
    vectors = DegreeVectors((2, 2))
    one, whole = np.array([0]), np.array([len(vectors) - 1])
    (time,) = amsp._times(view, vectors, (one, whole, whole), 0)
    assert time == pytest.approx(0.42)
    (time,) = amsp._times(view, vectors, (whole, whole, whole), 0)
    assert time == pytest.approx(3 * 3 * 0.06)


def test_amsp_returns_a_violating_plan_with_a_note_if_none_fits(build) -> None:
    result = pl.solve(build(limits={"memory": "3 GB"}), "amsp")
    assert result.status == "violates_limits"
    assert "No AMSP plan fits" in " ".join(result.provenance.notes)


def test_standard_plans_do_not_apply_with_expert_parallelism(build, hierarchy) -> None:
    classes = [
        {"name": "dense", "parameters": 1e8},
        {"name": "experts", "parameters": 8e8, "expert_parallel": 2},
    ]
    instance = build(model={"classes": classes}, policy={"mixed": True})
    assert why_no_single_sharding(instance) is not None
    with pytest.raises(CapabilityError):
        pl.solve(instance, "zero3")


@pytest.mark.parametrize("overlap", ["none", "prefetch"])
@pytest.mark.parametrize("memory", ["9 GB", "14 GB", "40 GB"])
def test_batch_and_recomputation_are_chosen_together(build, overlap, memory) -> None:
    """Micro-batches, recomputation and sharding together are those of brute force."""
    batch = {
        "sequences": 8,
        "activations": "2 GB",
        "forward": "20 ms",
        "backward": "40 ms",
        "recomputation": [
            {"name": "none", "activations": 1.0, "forward": 0.0},
            {"name": "full", "activations": 0.1, "forward": 1.0},
        ],
    }
    instance = build(
        training={"batch": batch, "overlap": overlap},
        limits={"memory": memory},
        objective="step_time",
    )
    result = pl.solve(instance)
    assert result.value == pytest.approx(optimum_with(instance), rel=1e-9)
    assert result.status == "optimal"


def test_recomputation_is_chosen_only_if_activations_do_not_fit(build) -> None:
    batch = {
        "sequences": 1,
        "activations": "8 GB",
        "forward": "20 ms",
        "backward": "40 ms",
        "recomputation": [
            {"name": "none", "activations": 1.0, "forward": 0.0},
            {"name": "full", "activations": 0.1, "forward": 1.0},
        ],
    }
    fields = {"training": {"batch": batch}, "objective": "step_time"}
    wide = pl.solve(build(**fields, limits={"memory": "16 GB"}))
    tight = pl.solve(build(**fields, limits={"memory": "9 GB"}))
    assert wide.metrics["schedule"] == "1x1-none"
    assert tight.metrics["schedule"] == "1x1-full"
    assert tight.metrics["compute_time"] == pytest.approx(0.08)


def test_requiring_kept_gathers_still_allows_replicated_parameters(build) -> None:
    instance = build(policy={"keep": [True]}, training={"microbatches": 4})
    result = pl.solve(instance)
    assert result.plan.sharding.parameters == (1, 1)
    assert result.value == pytest.approx(optimum_with(instance), rel=1e-9)


def test_an_infeasible_policy_names_the_responsible_field(build) -> None:
    instance = build(
        model={"parameters": 1e9, "unit_parameters": 1e9},
        policy={"frameworks": ["fsdp2"]},
        limits={"memory": "7.5 GB"},
    )
    (reason,) = pl.solve(instance).why
    assert (reason.code, reason.constraint) == ("policy-excludes", "policy.frameworks")
    assert f"{7e9 / 2**30:.6g} GiB" in reason.message
