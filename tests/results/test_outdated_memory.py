"""`verify` and `export` say when an older plan exceeds its memory by today's formulas."""

import pytest
from launch_plans import job, pipeline

import planner as pl
from planner.loading.validation.validate import validate

GIB = 2**30
PLAN = pipeline([48], data=8, sharding="parameters")


def training(memory):
    instance = job("qwen3-30b", nodes=1, framework="torchtitan")
    pool = instance["clusters"][0]
    pool["gpu"] = pool["gpu"] | {"memory": f"{memory} B"}
    return instance | {"limits": {"memory_share": 1}}


def as_stored(data, written):
    """Return an instance as an earlier release left it in a result, with the user's input."""
    instance = validate(data, edition="none")
    instance._written = written
    return instance


def before_a_correction(written):
    data = pl.load(written).expanded_data()
    del data["training"]["traced_layers"]
    return as_stored(data, written)


def memory_messages(result):
    verification = pl.verify(result)
    assert verification.ok
    assert not verification.warnings_differ
    return [each.message for each in verification.warnings if each.code == "memory-outdated"]


@pytest.fixture(scope="module")
def peak():
    """The bytes that `PLAN` needs today."""
    return pl.evaluate(training(1e13), PLAN).metrics["peak_memory"]


def test_an_old_plan_verifies_and_exports_with_its_excess(peak, tmp_path, caplog):
    old = pl.evaluate(before_a_correction(training(peak - 1.5 * GIB)), PLAN)
    (message,) = memory_messages(old)
    assert "by 1.50 GiB" in message
    assert any("suffices" in each.message for each in old.warnings)
    assert not any("suffices" in each.message for each in pl.verify(old).warnings)

    assert pl.export(old, "torchtitan", tmp_path / "recipe.py")
    assert message in caplog.text


def test_an_old_plan_that_fits_gets_no_warning(peak):
    assert not memory_messages(pl.evaluate(before_a_correction(training(peak + 1)), PLAN))


@pytest.mark.exhaustive
def test_the_excess_is_that_at_the_expert_load_which_the_search_chose():
    plan = PLAN | {"expert": 8}
    written = training(pl.evaluate(training(1e13), plan).metrics["peak_memory"] + 1)
    assert not pl.evaluate(written, plan).violations  # It fits with even loads.

    data = before_a_correction(written).expanded_data()
    data["training"]["chosen_expert_load"] = 1.5
    assert memory_messages(pl.evaluate(as_stored(data, written), plan))


@pytest.mark.exhaustive
def test_a_plan_that_never_fitted_gets_only_its_violation():
    old = pl.evaluate(before_a_correction(training(GIB)), PLAN)
    assert old.violations
    assert not memory_messages(old)


@pytest.mark.exhaustive
def test_the_stored_data_serve_if_the_input_is_no_longer_accepted(peak):
    written = training(peak - 1.5 * GIB)
    old = as_stored(before_a_correction(written).expanded_data(), written | {"model": "withdrawn"})
    (message,) = memory_messages(pl.evaluate(old, PLAN))
    assert "by 1.50 GiB" in message


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_same_schedule", [True, False])
def test_a_sharding_is_checked_with_the_activations_of_today(is_same_schedule):
    written = {
        "problem": "hierarchical_sharding",
        "schema_version": 2,
        "name": "sharding",
        "cluster": {"base": "dgx_h100", "nodes": 1},
        "model": "llama-2-13b",
        "job": {"sequence": 8192, "global_batch": 32},
    }
    data = pl.load(written).expanded_data()
    data["training"]["batch"]["activations"] = "1 GB"
    if not is_same_schedule:
        data["training"]["batch"]["recomputation"][0]["name"] = "withdrawn"

    old = pl.solve(as_stored(data, written))
    assert len(memory_messages(old)) == is_same_schedule


@pytest.mark.exhaustive
def test_the_stage_with_the_largest_excess_is_named():
    plan = pipeline([23, 25], data=4, sharding="parameters")
    fitting = pl.evaluate(before_a_correction(training(1e13)), plan)
    written = training(fitting.metrics["peak_memory"] + 1)
    today = pl.evaluate(written, plan).violations
    assert len(today) == 2

    (message,) = memory_messages(pl.evaluate(before_a_correction(written), plan))
    assert max(today, key=lambda violation: violation.amount).where in message
