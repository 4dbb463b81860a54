"""A baseline that beats the bound by repeating an expert on a GPU says which field forbids that."""

import pytest

import planner as pl

LOADS = [100, 20, 60, 10, 20]
REPEATS = "repeats an expert on a GPU, which `limits.distinct_gpus` forbids"


def solved(method="auto", **fields):
    data = {"problem": "expert_placement", "topology": {"gpus": 2}, "workload": {"loads": [LOADS]}}
    return pl.solve(data | fields, method=method)


def text(result):
    return " ".join(str(result).split())


@pytest.mark.exhaustive
def test_the_row_of_eplb_names_the_field_without_which_they_tie():
    result = solved()
    assert result.value == 120
    assert text(result).count(REPEATS) == 1
    assert f"EPLB 1.05 {REPEATS}" in text(result)

    unrestricted = solved(limits={"distinct_gpus": False})
    assert unrestricted.value == 110
    assert REPEATS not in text(unrestricted)


def test_a_written_limit_is_named_only_once():
    answer = text(solved(limits={"distinct_gpus": True}))
    assert "violates `limits.distinct_gpus`" in answer
    assert REPEATS not in answer


def test_a_poor_plan_is_not_blamed_on_the_field():
    # EPLB repeats an expert here, and beats the linear placement.
    result = solved("contiguous", workload={"loads": [[80, 20, 10, 80, 10]]})
    assert result.performance.baseline.objective < result.value
    assert REPEATS not in text(result)


@pytest.mark.exhaustive
def test_a_comparison_on_held_out_steps_gets_no_note():
    answer = text(solved(workload={"loads": [[LOADS]] * 10}))
    assert "held-out" in answer
    assert REPEATS not in answer


def test_a_baseline_that_beats_only_the_plan_gets_no_note():
    result = solved("quick")
    assert result.bound < result.performance.baseline.objective < result.value
    assert REPEATS not in text(result)


def test_a_baseline_that_beats_the_bound_by_another_limit_gets_no_note():
    # The plan may not move an expert, whereas EPLB separates the two busy ones.
    result = solved(
        workload={"loads": [[50, 50, 10, 10]]},
        migration={"placement": [[0, 1, 2, 3]], "price": 0},
        limits={"moves": 0},
    )
    assert result.performance.baseline.objective < result.bound
    assert REPEATS not in text(result)


def test_a_baseline_that_violates_a_written_limit_names_only_that():
    fields = {"topology": {"gpus": 3}, "workload": {"loads": [[900, 40, 5, 8, 10]]}}
    answer = text(solved(**fields, limits={"slots_per_gpu": 4}, pin={"expert_0": ["gpu_0"]}))
    assert "violates `pin`" in answer
    assert REPEATS not in answer
