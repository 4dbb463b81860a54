"""A suggested command writes no file that exists; an explicit `-o` still replaces one."""

import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

import planner as pl
from planner.api.result_view import answer_html
from planner.api.unused_names import unused, with_unused_files
from planner.cli.main import main
from planner.formats.applicable import MainExport


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(command):
    outcome = CliRunner().invoke(main, shlex.split(command), catch_exceptions=False)
    assert outcome.exit_code == 0, outcome.output
    return outcome.output


def suggested_files(text):
    return set(re.findall(r" -o ([\w.-]+)", text))


def test_taken_names_and_broken_links_are_skipped():
    assert unused("recipe.py") == Path("recipe.py")
    Path("recipe.py").touch()
    Path("recipe_2.py").symlink_to("missing")
    assert unused("recipe.py") == Path("recipe_3.py")


def test_the_companion_of_an_export_gets_an_unused_name():
    Path("nccl.sh").touch()
    export = MainExport("frr-policy", "routes.txt", companions={"nccl-env": "nccl.sh"})
    assert with_unused_files(export) == export._replace(companions={"nccl-env": "nccl_2.sh"})


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "start",
    [
        "solve rcpsp.yaml -o a.json",
        "train qwen3-1.7b --gpus H100:1 --batch 8 --sequence 512 -o a.json",
    ],
)
def test_no_suggestion_names_a_file_of_the_user(start):
    def suggestions():
        texts = [run(command) for command in (start, "explain a.json", "plot a.json")]
        run("report a.json -o a.html")
        return suggested_files("\n".join([*texts, Path("a.html").read_text(encoding="utf-8")]))

    run("new rcpsp -o rcpsp.yaml")
    usual = suggestions()
    for name in usual:
        Path(name).write_text("mine")

    others = suggestions()
    assert len(others) == len(usual) >= 2
    assert not others & usual
    assert "_2." in answer_html(pl.Result.load("a.json")).split("<pre>")[-1]


@pytest.mark.exhaustive
def test_an_explicit_output_is_replaced():
    pl.solve(pl.new("rcpsp")).save("a.json")
    Path("schedule.svg").write_text("mine")
    run("export gantt-svg a.json -o schedule.svg")
    assert "<svg" in Path("schedule.svg").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("other", "name"),
    [
        ("routes.leaf0.load.conf", "routes_2.txt"),
        ("routes.example-addresses.csv", "routes_2.txt"),
        ("routes.txt.hosts", "routes_2.txt"),
        ("routes.result.json", "routes.txt"),
    ],
)
def test_the_files_beside_a_deleted_export_keep_its_name_taken(other, name):
    Path(other).touch()
    assert with_unused_files(MainExport("frr-policy", "routes.txt")).file == name


@pytest.mark.exhaustive
def test_printed_commands_spare_edited_trials_and_reports():
    def follow(output, subcommand):
        return run(re.search(rf"next: planner ({subcommand} .*)", output)[1])

    train = "train qwen3-1.7b --gpus H100:2 --batch 8 --sequence 512 -o ./-a.json"
    follow(run(train), "trials")
    edited = [Path("trials/trial-1.sh"), Path("-a.report.html")]
    for file in edited:
        file.write_text("mine")

    output = run(train)
    follow(output, "trials")
    follow(output, "report")
    assert [file.read_text() for file in edited] == ["mine", "mine"]

    # The next round goes to the same folder, and repeats the trial that has not run.
    follow(run("measured trials 3=oom"), "trials")
    assert [file.read_text() for file in Path("trials").glob("*.bak")] == ["mine"]
