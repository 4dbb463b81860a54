"""What users of earlier versions have still works: their instances, results and studies."""

import json
import re
import shutil
from functools import reduce
from pathlib import Path

import pytest

import planner as pl
from planner.loading import load_document, validate
from planner.results.instance import instance_of
from planner.service.bodies import ResultBody
from planner.service.result_files import opened

HERE = Path(__file__).parent
TEMPLATES = sorted(HERE.glob("*.*.*/*/template.yaml"))
"""Those of numbered releases. The folders of 0.1.0 are named after their commits."""
INSTANCES = sorted({*HERE.glob("*/*/*.yaml")} - {*TEMPLATES})
INFEASIBLE_TODAY = "0b6399a/entanglement_scheduling/template"
"""Published rates of a 10 km link took the place of scaled ones, which were too high."""
CONCURRENT_JOBS = "4103c48/flow_splitting/two_jobs_on_rails"
"""Its objective was the time of the busiest link. Flows without jobs must still verify."""
CORRECTED = (
    "entanglement_scheduling",
    "heterogeneous_training",
    "hierarchical_sharding",
    "network_split",
)
"""The problems whose stored results may be outdated."""


def label(path: Path) -> str:
    return path.relative_to(HERE).with_suffix("").as_posix()


def test_an_export_warns_until_an_old_result_is_solved_again(tmp_path: Path, caplog) -> None:
    """Verification cannot tell whether an earlier importer has written the input correctly."""
    (old,) = HERE.glob("0.6.0/flow_splitting/*.json")
    pl.export(old, "plan-csv", tmp_path / "old.csv")
    assert "planner 0.6.0 made this result" in caplog.text

    caplog.clear()
    pl.export(pl.solve(old), "plan-csv", tmp_path / "new.csv")
    assert "made this result" not in caplog.text


def assert_holds(result: Path) -> None:
    """A result is verified, or outdated by a correction of its problem; it is never refuted."""
    verification = pl.verify(result)
    assert verification.status == json.loads(result.read_text("utf-8"))["status"]
    is_corrected = verification.problem in CORRECTED or label(result) == CONCURRENT_JOBS
    assert verification.ok or (verification.outdated and is_corrected)
    if verification.outdated and verification.plan_holds is not None:
        # The early template on Frontier filled more memory than Trainer's allocator leaves.
        is_too_full = re.fullmatch(r"0\.[1-5]\.\d/hierarchical_sharding/template", label(result))
        assert verification.plan_holds == (label(result) != INFEASIBLE_TODAY and not is_too_full)


def marked(path: Path) -> object:
    # These take seconds, and other stored results have the same kinds of plan and proof.
    is_repeated = label(path).startswith(
        (
            "01090e9/hierarchical_sharding/five_levels",
            "0b6399a/hierarchical_sharding/five_levels_second_copy",
            "0b6399a/entanglement_scheduling/chain_5_hops_055",
        )
    )
    if is_repeated:
        return pytest.param(path, marks=pytest.mark.slow)
    # By default, one file of each release and problem is opened.
    is_first = path == min(path.parent.glob("*.yaml"))
    return pytest.param(path, marks=() if is_first else pytest.mark.exhaustive)


@pytest.mark.parametrize("path", [marked(path) for path in INSTANCES], ids=label)
def test_instances_and_results_of_old_releases_load_and_verify(path: Path) -> None:
    result = path.with_suffix(".json")
    old = pl.Result.load(result)
    assert not pl.check(path)
    assert validate(load_document(path).data, folder=path.parent, edition="frozen") == instance_of(
        old
    )
    assert_holds(result)


@pytest.mark.parametrize("path", sorted(HERE.glob("stores/*.yaml")), ids=label)
def test_old_stores_open_and_no_case_is_solved_again(path: Path, tmp_path: Path) -> None:
    """Columns, digests of rows, identities of cases and packed results are as they were."""
    study, store = pl.study(path), shutil.copy(path.with_suffix(".db"), tmp_path)
    assert study.results(store).series().values == [1, None, 0.5, 1, 1]
    run = study.run(1, store=store)
    assert (run.tally.reused, run.statuses) == (5, {"optimal": 4, "infeasible": 1})
    assert all(pl.verify(entry.result()) for entry in run)


@pytest.mark.parametrize("path", TEMPLATES, ids=label)
def test_the_defaults_of_a_released_schema_version_are_fixed(path: Path) -> None:
    now, then = pl.load(path), json.loads(path.with_suffix(".json").read_text(encoding="utf-8"))
    for default in now._defaults:
        if default.record(now) is not None:
            stored = reduce(dict.get, default.path.split("."), then["instance"]["data"])
            # Solving replaces `auto` by the value that it chose, and may take the finer slot.
            is_finer = default.path == "hardware.slot" and stored == now.data()["hardware"].get(
                "fine_slot"
            )
            assert is_finer or default.stored(now) in (stored, "auto"), default.path


@pytest.mark.exhaustive
@pytest.mark.parametrize("path", TEMPLATES, ids=label)
def test_the_results_of_numbered_releases_hold(path: Path) -> None:
    assert_holds(path.with_suffix(".json"))


def test_an_old_plan_that_is_infeasible_today_opens_and_says_so() -> None:
    path = HERE / f"{INFEASIBLE_TODAY}.json"
    told = pl.explain(path)
    assert told.headline.startswith("The plan is not feasible")
    assert told.warnings[0].code == "result-outdated"
    assert "protocol-too-short" in {reason.code for reason in told.reasons}
    assert "Solve it again" in pl.report(path)
    assert opened(ResultBody(result=path.read_text(encoding="utf-8"))).row.is_outdated


def test_an_old_study_of_cost_model_1_is_outdated(tmp_path: Path) -> None:
    store = shutil.copy(HERE / "7fda8d9" / "machines.db", tmp_path)
    run = pl.study(HERE / "7fda8d9" / "machines.yaml").results(store)
    assert [case.warnings[0].code for case in run] == ["result-outdated"] * 2
