"""Planning again from a current placement: a stated gain must hold on fresh steps."""

import numpy as np
import pytest

import planner as pl
from planner.results.comparison import comparison_table
from tests.support.repeats import repeated

LAYERS, EXPERTS, GPUS, SLOTS = 12, 64, 16, 5
FAILED = {"gpus": GPUS, "failed_gpus": [3, 4]}
NEW_RECORDING = "needs a new recording"


def recordings(seed):
    """Return an earlier recording, the present one, and fresh steps of the same traffic."""
    rng = np.random.default_rng(seed)
    popularity = rng.normal(0, 0.8, (LAYERS, EXPERTS))
    weights = np.exp(popularity + rng.normal(0, 0.2, (224, LAYERS, EXPERTS)))
    return np.split(rng.multinomial(50_000, weights / weights.sum(axis=2, keepdims=True)), [12, 24])


def solved(make, steps, gpus=GPUS, method="quick", moves=None, **fields):
    limits = {"slots_per_gpu": SLOTS, "moves": moves}
    instance = make(gpus, {"loads": steps.tolist()}, "step_load", limits=limits, **fields)
    return pl.solve(instance, method)


def replanned(make, steps, current):
    return solved(make, steps, FAILED, moves=150, migration={"placement": current.tolist()})


def peak(steps, rows):
    """Return the busiest GPU's tokens, summed over steps and layers."""
    total = 0
    for layer, row in enumerate(rows):
        by_slot = steps[:, layer, row] / np.bincount(row)[row]
        total += by_slot.reshape(len(steps), -1, SLOTS).sum(axis=2).max(axis=1).sum()
    return total


def stated_ratio_to_eplb(result):
    found = result.performance
    for baseline in (found.baseline, *found.other_baselines):
        if baseline and baseline.method == "eplb":
            return found.figure.value / baseline.value
    return None


@repeated("seed", range(20), quick=1, in_ci=4)
def test_a_placement_fitted_on_the_recording_gives_no_gain_that_fresh_steps_refute(make, seed):
    _, steps, fresh = recordings(seed)
    result = replanned(make, steps, solved(make, steps).plan.experts)
    eplb = solved(make, steps, FAILED, "eplb")

    on_fresh_steps = peak(fresh, result.plan.experts) / peak(fresh, eplb.plan.experts)
    stated = stated_ratio_to_eplb(result)
    assert stated is None or stated >= min(1, on_fresh_steps)
    assert result.headline.endswith("its gain cannot be measured on this recording.")

    table = comparison_table(result)
    assert NEW_RECORDING in table.note
    assert "held-out" not in str(table.rows)


def test_a_loss_against_eplb_is_shown_although_the_placement_is_fitted(make):
    """With hardly more moves than the failure forces, the plan is worse even on fitted steps."""
    _, steps, _ = recordings(0)
    migration = {"placement": solved(make, steps).plan.experts.tolist()}
    result = solved(make, steps, FAILED, moves=80, migration=migration)
    assert result.headline.endswith("its gain cannot be measured on this recording.")
    assert stated_ratio_to_eplb(result) > 1


@pytest.mark.parametrize("method", ["eplb", pytest.param("quick", marks=pytest.mark.exhaustive)])
@repeated("seed", range(20), quick=1, in_ci=4)
def test_a_placement_from_an_earlier_recording_keeps_a_true_comparison(make, seed, method):
    earlier, steps, fresh = recordings(seed)
    result = replanned(make, steps, solved(make, earlier, method=method).plan.experts)
    eplb = solved(make, steps, FAILED, "eplb")

    # The tolerance is the noise of two held-out steps.
    on_fresh_steps = peak(fresh, result.plan.experts) / peak(fresh, eplb.plan.experts)
    assert stated_ratio_to_eplb(result) == pytest.approx(on_fresh_steps, abs=0.06)

    table = comparison_table(result)
    assert NEW_RECORDING not in table.note
    assert "on 2 held-out steps" in str(table.rows)


@repeated("seed", range(20), quick=1, in_ci=4)
def test_a_plan_without_moves_ties_with_the_current_placement(make, seed):
    _, steps, _ = recordings(seed)
    current = solved(make, steps).plan.experts

    # At the lowest price that stops all moves, some still pay on a part of the steps.
    for price in 1e-4 * 2.0 ** np.arange(10):
        migration = {"placement": current.tolist(), "relative_price": float(price)}
        result = solved(make, steps, migration=migration)
        if not result.metrics["moves"]:
            break

    assert result.metrics["evaluation_objective"] == pytest.approx(peak(steps[-2:], current))
    assert result.headline == "Leave every expert where it is: a tie with the current placement."


def test_a_yaml_map_as_the_current_placement_points_to_the_import(make):
    with pytest.raises(pl.InputError, match="--option placement=FILE"):
        make(2, {"loads": [[3, 1]]}, migration={"placement": {"file": "map.yaml"}})
