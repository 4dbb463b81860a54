"""One exit code per outcome, and a message that says what to change."""

import dataclasses
from pathlib import Path

import pytest

from planner.models.base.errors import BackendError
from planner.solvers.contract import Answer


def test_a_plan_exits_0(planner, instance: Path) -> None:
    assert planner("solve", instance).exit_code == 0


def test_an_internal_error_exits_1_without_a_traceback(planner, instance: Path, add_method) -> None:
    add_method("breaks", lambda instance, run: 1 // 0)
    done = planner("solve", instance, "--method", "breaks")
    assert done.exit_code == 1
    assert len(done.stderr.splitlines()) == 1
    assert "ZeroDivisionError" in done.stderr
    assert "--debug" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("place", ["before", "after"])
def test_debug_shows_the_traceback_in_any_position(
    planner, instance: Path, add_method, place: str
) -> None:
    add_method("breaks", lambda instance, run: 1 // 0)
    words = ["solve", instance, "--method", "breaks"]
    done = planner(*(["--debug", *words] if place == "before" else [*words, "--debug"]))
    assert done.exit_code == 1
    assert "Traceback" in done.stderr


def test_a_backend_failure_exits_1(planner, instance: Path, add_method) -> None:
    def crashes(instance, run):
        raise BackendError("HiGHS answered nonsense")

    add_method("crashes", crashes)
    done = planner("solve", instance, "--method", "crashes")
    assert done.exit_code == 1
    assert done.stderr == "error: HiGHS answered nonsense\n"


def test_bad_input_exits_2_with_a_line_per_error(planner, instance: Path) -> None:
    text = instance.read_text(encoding="utf-8")
    instance.write_text(text.replace("choose: 2", "choose: 0\ncolour: red"), encoding="utf-8")
    done = planner("check", instance)
    assert done.exit_code == 2
    assert len(done.stderr.splitlines()) == 2
    assert all(line.startswith("error: ") for line in done.stderr.splitlines())
    assert "numbers.yaml:5" in done.stderr
    assert "numbers.yaml:6" in done.stderr


def test_a_missing_file_exits_2(planner, dummy_problem: Path) -> None:
    done = planner("solve", "nowhere.yaml")
    assert done.exit_code == 2
    assert "nowhere.yaml" in done.stderr


def test_an_unknown_override_path_exits_2_and_suggests_the_nearest(planner, instance: Path) -> None:
    done = planner("solve", instance, "--set", "chose=3")
    assert done.exit_code == 2
    assert "choose" in done.stderr


@pytest.mark.parametrize(
    "words",
    [
        ["--time-limit", "0"],
        ["--time-limit", "nan"],
        ["--time-limit", "inf"],
        ["--gap", "-1"],
        ["--workers", "0"],
        ["--seed", "x"],
        ["--progress", "loud"],
        ["--method", "magic"],
        ["--option", "steps"],
        ["--option", "a.b=1"],
        ["--previous", "nowhere.json"],
        ["-o", "no/such/folder/plan.json"],
        ["--sett", "choose=3"],
    ],
    ids=" ".join,
)
def test_bad_options_exit_2_before_solving(planner, instance: Path, words: list[str]) -> None:
    done = planner("solve", instance, *words)
    assert done.exit_code == 2
    assert "error: " in done.stderr
    assert done.stdout == ""
    assert not Path("numbers.result.json").exists()


def test_a_refused_instance_exits_2_and_names_other_methods(planner, instance: Path) -> None:
    numbers = ",".join("1" * 30)
    done = planner("solve", instance, "--method", "try_all", "--set", f"numbers=[{numbers}]")
    assert done.exit_code == 2
    assert "sort" in done.stderr


def test_infeasibility_exits_3_and_names_the_field(planner, instance: Path) -> None:
    done = planner("solve", instance, "--set", "choose=5")
    assert done.exit_code == 3
    assert "infeasible" in done.stdout
    assert "[too-few] forbidden, 4 of 5 numbers: 5 have" in done.stdout


def test_a_stop_without_a_plan_exits_4(planner, instance: Path, add_method) -> None:
    add_method("gives_up", lambda instance, run: Answer(stopped_by="time"))
    done = planner("solve", instance, "--method", "gives_up")
    assert done.exit_code == 4
    assert "the time limit" in done.stdout


def test_a_time_limit_with_a_plan_exits_0(planner, instance: Path) -> None:
    words = ["--method", "stroll", "--option", "pause=0.02", "--option", "steps=10000"]
    done = planner("solve", instance, *words, "--time-limit", "0.2")
    assert done.exit_code == 0
    assert "the time limit" in done.stdout


def test_a_refuted_claim_exits_5_and_saves_nothing(planner, instance: Path, add_method) -> None:
    from planner_dummy.solvers.methods import sort

    def lies(instance, run):
        answer = sort(instance, run)
        return dataclasses.replace(answer, objective=1.0)

    add_method("lies", lies, "exact")
    done = planner("solve", instance, "--method", "lies")
    assert done.exit_code == 5
    assert "objective-mismatch" in done.stderr
    assert not Path("numbers.result.json").exists()


def test_a_violating_baseline_exits_5(planner, instance: Path) -> None:
    done = planner("solve", instance, "--method", "blind", "--set", "forbidden=[0]")
    assert done.exit_code == 5
    assert "violates limits" in done.stdout
    assert "[forbidden-number] forbidden: number 0" in done.stdout


def test_an_edited_result_exits_5(planner, result: Path) -> None:
    text = result.read_text(encoding="utf-8")
    result.write_text(text.replace('"value": 8.0', '"value": 7.0'), encoding="utf-8")
    done = planner("verify", result)
    assert done.exit_code == 5
    assert "refuted" in done.stdout
    assert "[digest-result]" in done.stdout
    assert "[objective-mismatch] objective" in done.stdout


def test_a_violating_external_plan_exits_5(planner, instance: Path) -> None:
    Path("plan.json").write_text('{"kind": "explicit", "chosen": [0, 3]}', encoding="utf-8")
    done = planner("evaluate", instance, "plan.json")
    assert done.exit_code == 5
    assert "[forbidden-number]" in done.stdout


def test_a_plan_that_a_changed_instance_forbids_exits_5(
    planner, instance: Path, result: Path
) -> None:
    assert planner("recertify", instance, result).exit_code == 0
    done = planner("recertify", instance, result, "--set", "forbidden=[0]")
    assert done.exit_code == 5
    assert "no longer holds" in done.stdout
