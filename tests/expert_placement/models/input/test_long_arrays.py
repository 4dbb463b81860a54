"""A long recording that is given as a numpy array behaves like its file."""

import numpy as np
import pytest

import planner as pl

HEAD = {"problem": "expert_placement", "topology": {"gpus": 2}}


def test_a_saved_result_keeps_the_array(tmp_path):
    loads = np.random.default_rng(0).integers(9, size=(256, 2, 4000), dtype=np.int16).T
    instance, totals = pl.load(HEAD | {"workload": {"loads": loads}}), loads.sum(axis=0)
    short = HEAD | {"workload": {"loads": loads[:2]}}
    assert pl.load(short, overrides={"workload.loads": loads}) == instance
    assert pl.replace(pl.load(short), "workload.loads", loads) == instance
    loads[:] = 0
    instance = pl.replace(instance, "objective", "load")
    assert (instance.view.profile.loads + instance.view.evaluation.loads == totals).all()
    pl.solve(instance, "contiguous").save(tmp_path / "result.json")
    assert pl.verify(tmp_path / "result.json").ok


@pytest.mark.parametrize("wrong", [np.nan, np.inf, -1])
def test_a_wrong_entry_is_located(wrong):
    loads = np.ones((68, 58, 256))
    loads[3, 2, 1] = wrong
    with pytest.raises(pl.InputError, match=r"\[3, 2, 1\]"):
        pl.load(HEAD | {"workload": {"loads": loads}})
