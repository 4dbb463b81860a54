"""The terminal says that memory is not validated on MI250, which no range of times expresses."""

import pytest

import planner as pl

QUESTION = {
    "problem": "hierarchical_sharding",
    "cluster": {"base": "frontier", "nodes": 1},
    "model": "llama-3.2-1b",
    "job": {"sequence": 2048, "global_batch": 8},
}
WARNING = "activation memory and experts are not validated"

pytestmark = pytest.mark.exhaustive


def printed(answer):
    return " ".join(str(answer).split())


@pytest.mark.parametrize("objective", ["step_time", "communication_time"])
@pytest.mark.parametrize("cluster", ["frontier", "dgx_h100"])
def test_the_memory_of_a_sharding_is_marked_only_on_that_gpu(cluster, objective):
    result = pl.solve(QUESTION, overrides={"cluster.base": cluster, "objective": objective})
    assert ("unvalidated on this GPU" in printed(result)) == (cluster == "frontier")


def test_the_reason_is_left_to_explain():
    result = pl.solve(QUESTION)
    assert WARNING not in printed(result)
    assert WARNING in printed(pl.explain(result))


def test_a_study_warns_even_if_it_describes_a_case_on_another_gpu():
    axes = {"cluster.base": ["dgx_h100", "frontier"]}
    run = pl.study({"study": 1, "instance": QUESTION, "axes": axes}).run(1)
    assert printed(run).count(WARNING) == 1


def test_a_training_plan_has_the_warning_too():
    result = pl.solve(QUESTION | {"problem": "heterogeneous_training"})
    assert WARNING in printed(result)
