"""An answer says what its figure counts, and when two figures cannot be compared."""

import pytest

import planner as pl
from planner.models.expert_placement.reporting.question import question


@pytest.mark.parametrize(
    ("objective", "runtime", "counts_hops"),
    [
        ("affinity", "context_coherent", True),
        ("max_link", "context_coherent", True),
        ("distance", "dispatch_combine", True),
        ("fan_out", "hierarchical", True),
        ("fan_out", "dispatch_combine", False),
        ("load", "dispatch_combine", False),
    ],
)
def test_costs_in_hops_are_comparable_only_at_one_link_rate(objective, runtime, counts_hops):
    def conditions(gpu):
        nics = [{"fabric": "ib", "profile": "NDR", "count": 2}]
        pool = {"name": "a", "nodes": 2, "gpus_per_node": 2, "gpu": gpu, "nics": nics}
        data = {
            "problem": "expert_placement",
            "objective": objective,
            "runtime_model": runtime,
            "model": {"experts": 4},
            "cluster": {"pools": [pool]},
            "workload": {"trace": [[[0, 1], [2, 3]], [[1, 3], [0, 2]]]},
        }
        return pl.solve(data, "contiguous").performance.conditions

    assert conditions("H100") == conditions("H200")  # Their NVLink is the same.
    assert (conditions("H100") != conditions("B200")) == counts_hops


@pytest.mark.parametrize("given", [{}, {"attention_gpus": [0, 0]}])
def test_distance_names_the_attention_gpus_that_it_assumes(make, given):
    instance = make({"gpus": 2} | given, {"loads": [[1, 2, 3, 4]]}, "distance")
    assumed = dict(question(instance))["assumed"]
    assert "`topology.attention_gpus`" in assumed
    assert ("in order" in assumed) == (not given)
    assert "returns to its GPU" not in assumed


@pytest.mark.parametrize(
    ("objective", "figure"),
    [("activated_experts", "the peak of active experts"), ("step_load", "max/mean load")],
)
def test_the_figure_of_the_table_is_said_to_count_a_whole_step(make, objective, figure):
    workload = {"loads": [[[1, 2, 3, 4]], [[4, 3, 2, 1]]], "tokens_per_pass": 1}
    assumed = dict(question(make(2, workload, objective)))["assumed"]
    assert f"{figure} is that of a whole step" in assumed
