"""A result of an earlier release is outdated if today's formulas contradict it."""

import json
import re
import shlex
from functools import partial

import numpy as np
import pytest
from click.testing import CliRunner
from earlier_release import CHAIN, of_release, with_value
from launch_plans import job, pipeline

import planner as pl
from planner.api.result_view import write_result
from planner.cli.main import main
from planner.loading.validation.validate import validate
from planner.results.judge import instance_record
from planner.results.outdated import as_judged_today
from planner.results.proof import proof_sentences
from planner.results.records import Baseline
from planner.results.writing.text import as_text

GIB = 2**30


@pytest.fixture(scope="module")
def solved():
    return pl.solve(CHAIN)


@pytest.fixture
def too_short(solved):
    return of_release(solved, **with_value(solved, 4))


@pytest.fixture
def overlapping(solved):
    """Both activities start at once, as two crews could."""
    two_crews = pl.solve(CHAIN, overrides={"resources[0].capacity": 2})
    old = of_release(two_crews, instance=solved.instance)
    old._instance = None
    return old


def command(line):
    return CliRunner().invoke(main, line)


def test_an_earlier_result_that_holds_is_verified(solved):
    verification = pl.verify(of_release(solved))
    assert (verification.ok, verification.outdated) == (True, False)
    assert (verification.plan_holds, verification.bound_holds) == (True, True)
    assert "result-outdated" not in of_release(solved).summary


def test_a_contradicted_value_is_outdated_and_stays_recorded(too_short):
    verification = pl.verify(too_short)
    assert (verification.ok, verification.outdated, verification.plan_holds) == (False, True, True)
    assert (verification.objective_before.value, verification.objective.value) == (4, 5)
    assert verification.warnings[0].message == (
        "Release 0.10.3 recorded makespan 4 periods; by today's formulas, it is 5 periods, "
        "25 % more. Solve the instance again."
    )
    assert too_short.value == too_short.data()["objective"]["value"] == 4


def test_every_view_shows_the_value_of_today_and_the_warning(too_short):
    assert too_short.performance.figure.value == 5
    assert "makespan 5 periods" in too_short.summary
    assert "5 periods" in too_short.headline
    for text in (str(too_short), too_short._repr_html_(), str(pl.explain(too_short))):
        assert "Release 0.10.3 recorded" in text


def test_the_terminal_lists_the_metrics_that_an_earlier_release_lacked(solved):
    write_all_metrics = partial(write_result, all_metrics=True)
    text = as_text(write_all_metrics, of_release(solved, metrics={}))
    assert re.search(r"busiest resource +crew", text)


def test_the_report_says_once_and_above_its_headline_that_a_result_is_outdated(too_short, solved):
    report = pl.report(too_short)
    banner, _, rest = report.partition('<p class="headline">')
    assert "This result is outdated.</strong> Release 0.10.3 recorded" in banner
    assert "Solve the instance again." in banner
    assert "Release 0.10.3 recorded" not in rest
    assert "outdated" not in pl.report(of_release(solved))


@pytest.mark.parametrize("release", [pl.__version__, "1.0.0"])
def test_a_false_claim_of_this_or_a_later_release_is_refuted(solved, release):
    verification = pl.verify(of_release(solved, release, **with_value(solved, 4)))
    assert (verification.ok, verification.outdated) == (False, False)
    assert verification.verdict == "refuted"


def test_an_edited_file_is_refuted_whatever_its_release(solved, tmp_path):
    path = tmp_path / "old.json"
    of_release(solved).save(path)
    data = json.loads(path.read_text("utf-8"))
    data["objective"]["value"] = 4
    path.write_text(json.dumps(data), "utf-8")

    assert not pl.verify(path).outdated
    assert command(["verify", str(path)]).exit_code == 5


def test_an_edited_instance_is_refuted_although_the_result_is_sealed_again(solved):
    record = solved.instance.model_copy(update={"data": {**solved.instance.data, "source": "x"}})
    verification = pl.verify(of_release(solved, instance=record, **with_value(solved, 4)))
    assert (verification.ok, verification.outdated) == (False, False)


def test_only_a_listed_metric_may_be_withdrawn():
    experts = {"problem": "expert_placement", "topology": {"gpus": 2}, "model": {"experts": 4}}
    result = pl.solve(experts | {"workload": {"loads": [[4, 3, 2, 1]]}})
    assert "compute_time" not in result.metrics

    withdrawn = {**result.metrics, "compute_time": 0.1}
    assert pl.verify(of_release(result, metrics=withdrawn)).ok
    assert not pl.verify(of_release(result, pl.__version__, metrics=withdrawn)).ok
    assert not pl.verify(of_release(result, metrics={**result.metrics, "invented": 0.1})).ok


def test_a_failing_certificate_is_dropped(solved):
    longer = pl.solve(CHAIN, overrides={"activities[0].duration": 7})
    old = of_release(solved, certificate=longer.certificate)

    verification = pl.verify(old)
    assert (verification.outdated, verification.bound_holds) == (True, False)
    assert verification.bound is None
    assert "recorded the bound 5 periods; by today's formulas, no bound is proved" in str(
        pl.explain(old).warnings[0]
    )
    assert pl.explain(old).status == "feasible"


def test_a_solver_reported_bound_does_not_outlast_its_formulas(solved):
    provenance = solved.provenance.model_copy(update={"solver": "HiGHS"})
    reported = solved.model_copy(update={"provenance": provenance, "certificate": None})
    fields = with_value(solved, 4) | {"bound_source": "solver", "bound_verified": False}
    verification = pl.verify(of_release(reported, **fields))
    assert (verification.outdated, verification.bound, verification.word_of) == (True, None, None)


def test_the_recorded_baselines_of_an_outdated_result_are_not_shown(solved):
    baselines = {"rule": Baseline(objective=solved.objective)}
    assert as_judged_today(of_release(solved, baselines=baselines)).baselines == baselines
    outdated = of_release(solved, baselines=baselines, **with_value(solved, 4))
    assert not as_judged_today(outdated).baselines


def test_an_export_names_a_baseline_that_wins_only_today(solved, monkeypatch, caplog):
    advice = pl.PlanWarning(code="baseline-advised", field="method", message="Prefer the rule.")
    monkeypatch.setattr("planner.api.exchange.shown_warnings", lambda result: (advice,))
    pl.export(of_release(solved), "gantt-csv")
    assert "Prefer the rule." in caplog.text


def test_a_feasible_plan_is_exported_with_the_warning(too_short, caplog):
    assert len(pl.export(too_short, "gantt-csv")) == 2
    assert "Release 0.10.3 recorded makespan 4 periods" in caplog.text


def test_an_infeasible_plan_is_exported_only_as_data(overlapping):
    assert pl.verify(overlapping).plan_holds is False
    assert overlapping.headline.startswith("The plan is not feasible")
    with pytest.raises(pl.OutdatedError, match=r"violates `resources\[0\]\.capacity` by 1"):
        pl.export(overlapping, "gantt-csv")

    assert {kind.name for kind in pl.applicable_exports(overlapping)} == {"plan-json", "table"}
    assert len(pl.export(overlapping, "table")) == 2


def test_the_printed_command_solves_the_result_again(overlapping, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "50")
    overlapping.save("my chain.result.json")

    verified = command(["verify", "my chain.result.json"])
    assert verified.exit_code == 6
    assert "chain: outdated, and its plan is infeasible" in verified.stdout
    refused = command(["export", "gantt-csv", "my chain.result.json", "-o", "chain.csv"])
    assert refused.exit_code == 6
    assert not (tmp_path / "chain.csv").exists()

    (line,) = re.findall("`planner (solve .*)`", refused.stderr)
    assert command(shlex.split(line)).exit_code == 0
    (new,) = set(tmp_path.glob("*.json")) - {tmp_path / "my chain.result.json"}
    assert pl.verify(new).objective.value == 5
    assert pl.verify("my chain.result.json").outdated


def test_a_previous_plan_and_a_recertified_one_get_the_formulas_of_today(overlapping):
    recertified = pl.recertify(CHAIN, overlapping)
    assert (recertified.is_same_instance, recertified.plan_holds) == (True, False)
    notes = pl.solve(CHAIN, previous=overlapping).provenance.notes
    assert any("no longer feasible" in note for note in notes)


def test_recorded_baselines_run_again(solved):
    recorded = solved.performance.model_copy(update={"plan": "as recorded", "skipped": None})
    old = of_release(solved, stored_performance=recorded)
    assert old.performance == solved.performance
    assert old.data()["performance"]["plan"] == "as recorded"


def recorded_experts(folder, loads):
    """Write a recording of loads, and return the instance that reads it."""
    np.savez(folder / "loads.npz", loads=np.array([loads]))
    experts = {"problem": "expert_placement", "topology": {"gpus": 2}, "model": {"experts": 4}}
    return pl.load(experts | {"workload": {"loads": {"file": "loads.npz"}}}, folder=folder)


@pytest.fixture
def with_recording(tmp_path):
    """The file of an earlier result, beside the recording that it was made for."""
    result = of_release(pl.solve(recorded_experts(tmp_path, [4, 3, 2, 1])))
    path, *_ = result.save(tmp_path / "old.json")
    return path


def test_a_new_recording_in_the_same_file_is_a_changed_instance(with_recording, tmp_path):
    changed = recorded_experts(tmp_path, [9, 3, 2, 8])
    assert not pl.recertify(changed, with_recording).is_same_instance


def test_a_failed_reassessment_is_repeated_only_for_other_data(with_recording, tmp_path):
    backup = tmp_path / "backup"
    backup.mkdir()
    (tmp_path / "loads.npz").rename(backup / "loads.npz")
    recorded_experts(tmp_path, [9, 3, 2, 8])

    old = pl.Result.load(with_recording)
    assert not as_judged_today(old).verified
    assert as_judged_today(old) is as_judged_today(old)
    assert pl.export(old, "eplb", tmp_path / "map.json", data_dir=backup)
    assert as_judged_today(old).verified


@pytest.mark.parametrize("is_missing", [True, False])
def test_an_earlier_result_without_its_data_is_not_vouched_for(
    is_missing, with_recording, tmp_path
):
    path = with_recording
    (tmp_path / "loads.npz").unlink()
    if not is_missing:
        recorded_experts(tmp_path, [1, 2, 3, 9])

    text = " ".join(str(pl.Result.load(path)).split())
    assert "cannot be verified because its data files are missing or have changed" in text
    assert "solver-reported" not in text
    assert "not verified" in pl.Result.load(path).summary
    with pytest.raises(pl.InputError if is_missing else pl.OutdatedError):
        pl.export(path, "eplb")


def test_an_unverified_certificate_is_not_attributed_to_a_solver():
    impossible = pl.solve(CHAIN, overrides={"activities[0].demand.crew": 2})
    unverified = impossible.model_copy(update={"verified": False})
    assert proof_sentences(unverified) == "The proof of infeasibility is not verified."


def training(memory):
    instance = job("qwen3-30b", nodes=1, framework="torchtitan")
    pool = instance["clusters"][0]
    pool["gpu"] = pool["gpu"] | {"memory": f"{memory} B"}
    return instance | {"limits": {"memory_share": 1}}


def test_the_refusal_states_the_largest_excess_of_memory(tmp_path):
    plan = pipeline([23, 25], data=4, sharding="parameters")
    roomy = pl.evaluate(training(1e13), plan)
    small = pl.load(training(roomy.metrics["peak_memory"] - 9.5 * GIB))
    assert len(pl.evaluate(small, plan).violations) == 2
    old = of_release(roomy, instance=instance_record(small))
    old._instance = None

    with pytest.raises(pl.OutdatedError, match=r"its memory limit by 9\.50 GiB \(stage 1"):
        pl.export(old, "torchtitan")
    with pytest.raises(pl.OutdatedError):
        pl.trials(old, tmp_path / "trials")


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("sequence", "is_same_schedule", "verdict"),
    [
        (8192, True, "outdated, and its plan is infeasible"),
        (1024, True, "outdated, and its plan is feasible"),
        (8192, False, "verified"),
    ],
)
def test_a_sharding_is_checked_with_the_activations_of_today(sequence, is_same_schedule, verdict):
    written = {
        "problem": "hierarchical_sharding",
        "schema_version": 2,
        "name": "sharding",
        "cluster": {"base": "dgx_h100", "nodes": 1},
        "model": "llama-2-13b",
        "job": {"sequence": sequence, "global_batch": 8 if sequence < 8192 else 32},
    }
    data = pl.load(written).expanded_data()
    data["training"]["batch"]["activations"] = "1 GB"
    if not is_same_schedule:
        data["training"]["batch"]["recomputation"][0]["name"] = "withdrawn"
    stored = validate(data, edition="none")
    stored._written = written

    assert pl.verify(of_release(pl.solve(stored))).verdict == verdict


def test_a_sharding_with_corrected_activations_keeps_its_throughput_in_tokens():
    written = {
        "problem": "hierarchical_sharding",
        "schema_version": 2,
        "name": "sharding",
        "cluster": {"base": "dgx_h100", "nodes": 1},
        "model": "llama-2-7b",
        "job": {"sequence": 1024, "global_batch": 8},
    }
    data = pl.load(written).expanded_data()
    data["training"]["batch"]["activations"] = "1 GB"
    data["training"]["batch"].pop("tokens", None)  # Early releases did not store them.
    stored = validate(data, edition="none")
    stored._written = written

    result = of_release(pl.solve(stored))
    assert pl.verify(result).outdated
    assert result.performance.figure.value == pytest.approx(8 * 1024 / result.value)
