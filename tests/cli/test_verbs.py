"""The behaviour of each subcommand, apart from exit codes."""

import json
from pathlib import Path

import pytest


def test_new_writes_an_instance_that_solves(planner, dummy_problem: Path) -> None:
    text = planner("new", "dummy").stdout
    assert planner("new", "dummy", "-o", "mine.yaml").exit_code == 0
    assert Path("mine.yaml").read_text(encoding="utf-8").partition("\n")[2] == text
    assert planner("solve", "mine.yaml").exit_code == 0


def test_new_overwrites_only_with_force(planner, dummy_problem: Path) -> None:
    Path("mine.yaml").write_text("precious", encoding="utf-8")
    done = planner("new", "dummy", "-o", "mine.yaml")
    assert done.exit_code == 2
    assert "[file-exists]" in done.stderr
    assert Path("mine.yaml").read_text(encoding="utf-8") == "precious"
    assert planner("new", "dummy", "-o", "mine.yaml", "--force").exit_code == 0
    assert Path("mine.yaml").read_text(encoding="utf-8") != "precious"


def test_check_prints_the_summary_of_the_instance(
    planner, instance: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert planner("check", instance).stdout == "ok: dummy `five numbers`\n"
    from planner_dummy.models.instance import Choosing

    monkeypatch.setattr(
        Choosing, "summary", lambda self: f"{len(self.numbers)} numbers", raising=False
    )
    assert planner("check", instance).stdout == "ok: 5 numbers\n"


def test_set_changes_the_instance(planner, instance: Path) -> None:
    """--set is applied before solving, in order, and recorded in the result."""
    words = ["--set", "choose=1", "--set", "forbidden=[]"]
    done = planner("solve", instance, *words, "--json")
    found = json.loads(done.stdout)
    assert found["objective"]["value"] == 1.0
    assert found["instance"]["overrides"] == {"choose": 1, "forbidden": []}


def test_options_and_limits_reach_the_method(planner, instance: Path) -> None:
    """Options, limits and seed are recorded as they were asked for."""
    words = ["--method", "stroll", "--option", "steps=3", "--gap", "50%", "--time-limit", "0.15m",
             "--workers", "2", "--seed", "7", "--json"]  # fmt: skip
    provenance = json.loads(planner("solve", instance, *words).stdout)["provenance"]
    assert provenance["seed"] == 7
    expected = {"method": "stroll", "steps": 3, "gap": 0.5, "time_limit": 9.0, "workers": 2}
    assert provenance["options"] == expected


def test_previous_plan_is_kept(planner, instance: Path, result: Path) -> None:
    """--previous starts from an earlier result and says what became of it."""
    done = planner("solve", instance, "--previous", result, "-o", "next.json")
    assert done.exit_code == 0
    assert "It is kept" in done.stdout


def test_evaluate_gives_a_plan_and_its_result_the_same_value(
    planner, instance: Path, result: Path
) -> None:
    plan = json.loads(result.read_text(encoding="utf-8"))["plan"]
    Path("plan.json").write_text(json.dumps(plan), encoding="utf-8")
    for source in ("plan.json", result):
        done = planner("evaluate", instance, source, "--json")
        assert done.exit_code == 0
        assert json.loads(done.stdout)["objective"]["value"] == 8.0


def test_verify_shows_the_recomputed_objective_and_bound(planner, result: Path) -> None:
    done = planner("verify", result)
    assert done.exit_code == 0
    assert "five numbers: verified" in done.stdout
    assert "8, recomputed from the plan" in done.stdout
    assert "certificate, verified" in done.stdout


def test_verify_lists_solver_reported_claims(planner, instance: Path) -> None:
    planner("solve", instance, "--method", "oracle", "-o", "told.json")
    done = planner("verify", "told.json")
    assert done.exit_code == 0
    assert "plan verified, bound NOT verified: reported by oracle" in done.stdout
    assert "the bound, reported by oracle" in done.stdout


def test_strict_verify_rejects_solver_reported_claims(
    planner, instance: Path, result: Path
) -> None:
    planner("solve", instance, "--method", "oracle", "-o", "told.json")
    assert planner("verify", "told.json", "--strict").exit_code == 5
    assert planner("verify", result, "--strict").exit_code == 0


def test_verify_checks_a_proof_of_infeasibility(planner, instance: Path) -> None:
    planner("solve", instance, "--set", "choose=5", "-o", "none.json")
    assert "there is no plan, verified" in planner("verify", "none.json").stdout


def test_explain_treats_a_result_and_its_instance_alike(
    planner, instance: Path, result: Path
) -> None:
    done = planner("explain", result)
    assert done.exit_code == 0
    assert "number 0" in done.stdout
    assert planner("explain", instance).stdout == done.stdout


def test_explain_says_why_there_is_no_plan(planner, instance: Path) -> None:
    """The user's own field and the smallest change are named."""
    done = planner("explain", instance, "--set", "choose=5")
    assert "allow 1 more" in done.stdout


def test_explain_refuses_overrides_of_a_result(planner, result: Path) -> None:
    done = planner("explain", result, "--set", "choose=1")
    assert done.exit_code == 2
    assert "result file" in done.stderr


def test_compare_measures_against_the_best_bound(planner, instance: Path) -> None:
    """Each method has a row; so has the strongest bound; draws show their spread."""
    done = planner("compare", instance, "--methods", "stroll, sort,draw", "--set", "choose=1")
    table = done.stdout.split("\n\n")[1]
    rows = {line.split()[0]: line.split() for line in table.splitlines()}
    assert rows["stroll"][1] == rows["sort"][1] == rows["best"][2] == "3"
    assert "in 90 % of samples" in " ".join(rows["draw"])


def test_compare_goes_on_after_a_refusal(planner, instance: Path) -> None:
    """A method that cannot take the instance has a row and a reason; the others run."""
    numbers = ",".join("1" * 30)
    words = ["--methods", "try_all,sort", "--set", f"numbers=[{numbers}]"]
    done = planner("compare", instance, *words)
    assert done.exit_code == 0
    assert "try_all did not run" in " ".join(done.stdout.split())
    assert "at most 20 numbers" in done.stdout


def test_compare_refuses_unknown_methods_first(planner, instance: Path, add_method) -> None:
    """A mistyped method is found before any other has run."""
    ran = []
    add_method("notes", lambda instance, run: ran.append(run))
    done = planner("compare", instance, "--methods", "notes,magic")
    assert done.exit_code == 2
    assert "[method-unknown]" in done.stderr
    assert ran == []


def test_compare_without_any_runnable_method_is_bad_input(planner, instance: Path) -> None:
    """If every method refuses, nothing was compared."""
    numbers = ",".join("1" * 30)
    done = planner("compare", instance, "--methods", "try_all", "--set", f"numbers=[{numbers}]")
    assert done.exit_code == 2


def test_methods_say_what_they_prove(planner, dummy_problem: Path) -> None:
    rows = [line.split()[:2] for line in planner("methods", "dummy", "--all").stdout.splitlines()]
    assert ["sort", "exact"] in rows
    assert ["draw", "baseline"] in rows


@pytest.mark.exhaustive
def test_schema_lists_kinds_and_prints_schemas(planner, dummy_problem: Path) -> None:
    kinds = planner("schema").stdout.split()
    assert {"result", "dummy", "dummy/plan", "dummy/certificate"} <= set(kinds)
    for kind in kinds:
        assert json.loads(planner("schema", kind).stdout)["title"] == kind
    assert planner("schema", "dummy/plans").exit_code == 2


def test_the_suffix_selects_the_output_format_of_an_import(planner, tmp_path) -> None:
    source, output = tmp_path / "one.rcp", tmp_path / "one.json"
    source.write_text("3 1\n2\n0 0 1 2\n4 1 1 3\n0 0 0\n")
    assert planner("import", "patterson", str(source), "-o", str(output)).exit_code == 0
    assert planner("check", str(output)).exit_code == 0


@pytest.mark.parametrize("verb", ["import", "export"])
def test_formats_are_listed(planner, verb: str) -> None:
    """Without arguments the formats are listed, with their options."""
    done = planner(verb)
    assert done.exit_code == 0
    assert ("topohub" if verb == "import" else "plan-json") in done.stdout
    names = {each["name"] for each in json.loads(planner(verb, "--json").stdout)}
    assert names


@pytest.mark.parametrize(
    "words",
    [["import", "topohub"], ["export", "plan-json"], ["export", "plan-json", "x.json"],
     ["import", "no-such", "x"], ["import", "topohub", "nowhere.json"]],
    ids=" ".join,
)  # fmt: skip
def test_import_or_export_with_a_missing_argument_exits_2(planner, words: list[str]) -> None:
    done = planner(*words)
    assert done.exit_code == 2
    assert done.stdout == ""


def test_an_exported_plan_evaluates_to_the_objective_of_its_result(
    planner, instance: Path, result: Path
) -> None:
    done = planner("export", "plan-json", result, "-o", "plan.json")
    assert done.exit_code == 0
    assert done.stdout == "wrote plan.json\n"
    assert "this plan       8   feasible" in planner("evaluate", instance, "plan.json").stdout


RING = {
    "nodes": [{"id": node} for node in "abc"],
    "edges": [{"source": one, "target": two} for one, two in ("ab", "bc", "ca")],
}


def test_import_applies_options_and_overrides(planner) -> None:
    Path("ring.json").write_text(json.dumps(RING), encoding="utf-8")
    words = ["import", "topohub", "ring.json", "--option", "uniform=1", "--set", "name=ring"]
    done = planner(*words, "-o", "ring.yaml")
    assert done.exit_code == 0, done.stderr
    assert "name: ring\n" in Path("ring.yaml").read_text(encoding="utf-8")
    assert planner("check", "ring.yaml").exit_code == 0
    assert planner(*words).stdout == Path("ring.yaml").read_text(encoding="utf-8")
    assert json.loads(planner(*words, "--json").stdout)["data"]["name"] == "ring"


def test_import_overwrites_only_with_force(planner) -> None:
    Path("ring.json").write_text(json.dumps(RING), encoding="utf-8")
    Path("ring.yaml").write_text("precious", encoding="utf-8")
    words = ["import", "topohub", "ring.json", "--option", "uniform=1", "-o", "ring.yaml"]
    assert planner(*words).exit_code == 2
    assert Path("ring.yaml").read_text(encoding="utf-8") == "precious"
    assert planner(*words, "--force").exit_code == 0


def test_a_note_on_a_respelt_key_is_stored_but_not_repeated_on_stdout(
    planner, tmp_path: Path
) -> None:
    file = tmp_path / "one.yaml"
    file.write_text(
        "Problem: rcpsp\nschema_version: 1\nname: one\nresources: [{name: crew, capacity: 1}]\n"
        "activities: [{name: dig, duration: 2, demand: {crew: 1}}]\n"
    )
    done = planner("solve", file, "-o", tmp_path / "one.json")
    assert done.exit_code == 0
    assert "Read `Problem`" not in done.stdout
    assert (
        "Read `Problem` as `problem`."
        in json.loads((tmp_path / "one.json").read_text())["provenance"]["notes"]
    )
    counts = "1 activity, 1 resource, 0 precedences, 0 time lags"
    assert counts in planner("check", file).stdout
