"""Advice is sought once, after the plan, within the time limit, and only where it is shown."""

import json
import shlex
import sys
from pathlib import Path

import pytest
from advised_questions import CHAIN, NO_MEMORY, SLOTS, job
from click.testing import CliRunner

import planner as pl
from planner.api import advice, advice_time
from planner.api.advice import CUT_SHORT, advice_of
from planner.api.training.stored import summary_of
from planner.cli.main import main
from planner.models.base.readable import Aside
from planner.results.performance import shown_warnings, with_performance

exhaustive = pytest.mark.exhaustive
CAUSES = "planner.solvers.entanglement_scheduling.reporting.serving.rejection_rows"
SHARDING = job("llama-3.2-1b", gpus=2) | {"problem": "hierarchical_sharding"}
PINNED = job("llama-3.2-1b", global_batch=32, sequence=8192) | {"search": {"micro_batch": 32}}


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def solve_command(data, *options):
    Path("q.json").write_text(json.dumps(data))
    return CliRunner().invoke(main, ["solve", "q.json", *options])


def test_the_causes_of_rejections_are_sought_once_and_only_for_an_answer(monkeypatch):
    calls = []
    monkeypatch.setattr(CAUSES, lambda *given: calls.append(given) or [("rejected", "a cause")])
    result = pl.solve(CHAIN)
    assert result.performance.baseline.name == "plain reservations"
    assert result.headline
    assert not calls

    assert str(result).count("rejected") == str(result).count("a cause") == 1
    assert len(calls) == 1


def test_the_command_saves_and_prints_the_plan_before_it_seeks_causes(monkeypatch):
    def causes(*given):
        sys.stdout.write(f"searching, with {len(list(Path().glob('*.result.json')))} saved\n")
        return [("rejected", "a cause")]

    monkeypatch.setattr(CAUSES, causes)
    before, after = solve_command(CHAIN).stdout.split("searching, with 1 saved")
    assert "modest" in before
    assert "a cause" in after


@pytest.mark.parametrize(
    ("data", "kept"), [(CHAIN, "greedy"), (NO_MEMORY, "Infeasible"), (SHARDING, "this plan")]
)
def test_the_command_says_that_its_time_limit_ended_the_advice(data, kept, monkeypatch):
    monkeypatch.setattr("planner.cli.solving._seconds_for_baselines", lambda *given: 0.0)
    printed = solve_command(data, "--time-limit", "600").stdout
    assert printed.count(CUT_SHORT) == 1
    assert kept in printed


def test_the_default_time_for_advice_ends_too(monkeypatch):
    monkeypatch.setattr(advice_time, "SEARCH_SECONDS", 0.0)
    result = pl.solve(NO_MEMORY)
    assert advice_of(result).rows == [(CUT_SHORT, "")]
    assert CUT_SHORT in str(pl.explain(result))
    assert CUT_SHORT in str(summary_of(result))


def test_a_plan_that_needs_no_advice_does_not_mention_the_time_limit():
    result = pl.solve(job("llama-3.2-1b"))
    advice_time.end_advice_after(result, 0.0)
    assert advice_of(result).rows == []


def test_a_later_view_gets_the_time_limit_again():
    result = pl.solve(NO_MEMORY)
    timing = result.provenance.timing.model_copy(update={"solve": 30.0})
    used_up = result.provenance.model_copy(update={"options": {"time_limit": 30}, "timing": timing})
    run = advice_time.advice_run(result.model_copy(update={"provenance": used_up}))
    assert 14 < run.budget.time_limit < 30


def test_the_experts_are_not_compared_after_the_time_limit(monkeypatch):
    result = pl.solve(SLOTS)
    monkeypatch.setattr("planner.solvers.expert_placement.reporting.balance.rivals", None)
    late = with_performance(result, 0.0)
    assert late.performance.skipped == "time_limit"
    assert "no time to compare" in " ".join(str(late).split())


def test_a_program_sees_the_advised_slot():
    stored = json.loads(solve_command(SLOTS, "--json").stdout)
    (warning,) = (each for each in stored["warnings"] if each["code"] == "baseline-advised")
    setting = warning["message"].split("`")[1].replace(": ", "=")
    assert pl.solve(SLOTS, overrides=[setting]).value < stored["objective"]["value"] / 2


@exhaustive
def test_all_views_share_one_search_and_show_it_once(monkeypatch):
    result = pl.solve(PINNED)
    assert "It fits without `search.micro_batch`" in str(result)

    monkeypatch.setattr("planner.api.training.train._what_fits", None)
    assert str(pl.explain(result)).count("without `search.micro_batch`") == 1
    assert pl.report(result).count("without <code>search.micro_batch") == 1


def in_file_forms():
    """Yield a job that lacks memory: on a site, on usual nodes with a price, and written out."""
    on_site = NO_MEMORY | {"model": "qwen2.5-72b", "cluster": {"base": "dgx_h100", "nodes": 1}}
    yield lambda: pl.solve(on_site)
    yield lambda: pl.train("llama-3-8b", "H100:1", batch=4, sequence=2048, price=2).result
    yield lambda: pl.solve(pl.load(on_site).data())


@exhaustive
@pytest.mark.parametrize("solve", list(in_file_forms()), ids=["site", "train", "written_out"])
def test_each_printed_fix_gives_its_step_time(solve):
    result = solve()
    result.save("old.json")
    fixes = pl.explain(result).fixes
    assert any("GPUs" in fix.label for fix in fixes)
    assert "Fits with" not in str(result)

    for fix in fixes:
        done = CliRunner().invoke(main, ["solve", "old.json", *shlex.split(fix.usage), "--json"])
        changed = json.loads(done.stdout)
        assert changed["objective"]["value"] == pytest.approx(fix.step_time)
        assert changed["instance"]["data"]["clusters"][0].get("price") == (
            result.instance.data["clusters"][0].get("price")
        )


@exhaustive
def test_an_expanded_file_with_named_hosts_gets_the_fixes_of_its_source():
    pool = {"name": "a", "gpu": "H100", "nodes": 1, "gpus_per_node": 1, "hosts": ["one"]}
    pool["nics"] = [{"fabric": "eth", "profile": "RoCE-400"}]
    source = pl.load(NO_MEMORY | {"cluster": {"pools": [pool]}})
    expanded = source.expanded_data()
    expected = advice_of(pl.solve(source))
    found = advice_of(pl.solve(expanded))

    assert [fix.label for fix in found.fixes] == [fix.label for fix in expected.fixes]
    assert pl.solve(expanded, overrides=found.fixes[0].overrides).value == pytest.approx(
        expected.fixes[0].step_time
    )
    sentence, usage = found.rows[-1]
    assert sentence.startswith("It would fit on")
    assert not usage


def test_no_next_command_changes_the_training(monkeypatch):
    lora = advice.Fix(label="with LoRA", overrides={"job.adapter.rank": 8}, changes_training=True)
    found = advice.Advice(fixes=(lora,))
    monkeypatch.setattr("planner.api.training.next_step.next_steps", lambda *given: found)
    done = solve_command(NO_MEMORY)
    assert "It fits with LoRA:\n  --set job.adapter.rank=8" in done.stdout
    assert "next:" not in done.stderr


def test_ctrl_c_in_the_solve_of_a_remedy_is_not_taken_for_the_time_limit(monkeypatch):
    result = pl.solve(NO_MEMORY)
    interrupted = result.model_copy(update={"stopped_by": "interrupt"})
    solve = "planner.api.training.advice.remedies.solve_loaded"
    monkeypatch.setattr(solve, lambda *given: interrupted)
    with pytest.raises(KeyboardInterrupt):
        advice_of(result)


def test_a_result_with_added_constraints_gets_no_advice(monkeypatch):
    result = pl.solve(NO_MEMORY)
    monkeypatch.setattr(pl.Result, "is_extended", True)
    assert advice_of(result).rows == []


def test_an_advised_setting_does_not_hide_an_advised_baseline():
    stored = with_performance(pl.solve(SLOTS))
    baseline = stored.performance.baseline.model_copy(update={"is_advised": True})
    stored._memo.performance = stored.performance.model_copy(update={"baseline": baseline})
    advised = [each.field for each in shown_warnings(stored) if each.code == "baseline-advised"]
    assert len(advised) == 2
    assert "method" in advised


def test_the_command_leaves_minor_remarks_to_explain(monkeypatch):
    monkeypatch.setattr(CAUSES, lambda *given: [("cause", Aside("a minor cause"))])
    assert "a minor cause" not in solve_command(CHAIN).stdout
    assert "a minor cause" in str(pl.explain("q.result.json"))
