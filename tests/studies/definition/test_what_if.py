"""`--vary`, and what a study refuses to choose."""

import json
import shlex
from pathlib import Path

import networkx as nx
import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.studies.presentation.pictures import pictures
from planner.studies.vary import _axes

RACKS = """problem: flow_splitting
topology: {kind: leaf_spine, leaves: 6, spines: 3, hosts_per_leaf: 8,
           link_rate: 400G, nic_rate: 200G}
workload: {collective: {operation: all_to_all, size: 480 MB}}
"""
# Each exchange fills the link, so two at once overload it.
PAIR = """problem: gossip_rates
topology: {kind: graph, nodes: [a, b], bandwidth: 1 Gbit/s, edges: [{a: a, b: b}]}
message_size: 1 MB
budget: {node: 1, bandwidth: false}
algorithm: dadao
"""
SPINES = "topology.spines"


@pytest.fixture(autouse=True)
def folder(moody, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("racks.yaml").write_text(RACKS)


def planner(line, code=0):
    done = CliRunner().invoke(main, shlex.split(line), catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done


def answer(line):
    return json.loads(planner(f"study run -j1 --json {line}").stdout)


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("2,4", [2, 4]),
        ("[2,4]", [2, 4]),
        ("1 GB, 2GB,null", ["1 GB", "2GB", None]),
        ("[1,2],[]", [[1, 2], []]),
        ("gpu[01-04,09],'a,b'", ["gpu[01-04,09]", "a,b"]),
        ("{from: 1, to: 3}", {"from": 1, "to": 3}),
    ],
)
def test_values_are_split_outside_brackets(text, values):
    assert _axes([f"links[a,b].x={text}"]) == {"links[a,b].x": values}


@pytest.mark.parametrize(
    "options",
    ["", "--vary x", "--vary x=1,2", "--vary name=a --vary name=b"]
    + [f"--vary {SPINES}={values}" for values in ("", "2,,4", "[2,4", "2,2", "2,-1")],
)
def test_a_refused_what_if_names_the_option_and_writes_nothing(options):
    assert "--vary" in planner(f"study run racks.yaml {options}", 2).stderr
    assert [each.name for each in Path().iterdir()] == ["racks.yaml"]


def test_a_what_if_in_a_read_only_folder_is_an_input_error(monkeypatch):
    def denied(path, _):
        raise PermissionError(13, "Permission denied", str(path))

    monkeypatch.setattr("planner.studies.vary.write_file", denied)
    assert "file-unwritable" in planner(f"study run racks.yaml --vary {SPINES}=1,2", 2).stderr


@pytest.mark.exhaustive
def test_what_ifs_share_their_cases_and_keep_the_files_of_the_user():
    Path("racks.study-1.yaml").write_text("mine")
    first, again, more = (answer(f"racks.yaml --vary {SPINES}={x}") for x in ("1,2", "1,2", "2,3"))
    assert first["file"] == again["file"] == "racks.study-2.yaml" != more["file"]
    assert [each["run"]["reused"] for each in (first, again, more)] == [0, 2, 1]
    assert Path("racks.study-1.yaml").read_text() == "mine"
    # A leaf sends 8 x 40 x 10 MB over links of 50 GB/s.
    assert first["rows"][1]["completion_time [s]"] == pytest.approx(0.032)
    # That is 47/48 of 480 MB in that time and a start-up of 0.1 to 0.3 ms.
    assert "14.6 GB/s (2 spines)" in first["headline"]
    assert pl.study("racks.yaml", axes={SPINES: [1, 2]}).run(1).headline == first["headline"]
    assert answer(f"{first['file']} --vary {SPINES}=1,2,3")["run"]["reused"] == 3


@pytest.mark.exhaustive
def test_a_result_with_data_files_is_varied_and_the_next_steps_work():
    Path("a b").mkdir()
    Path("a b/c.csv").write_text("layer,choice,size,error\nfc,small,12,9\nfc,large,30,1\n")
    Path("a b/x.yaml").write_text("problem: gradient_compression\nchoices: c.csv\nbudget: 5\n")
    result = pl.solve("a b/x.yaml")
    result.save("a b/x.result.json")
    result.save("apart.json")
    assert "Move the result" in planner("study run apart.json --vary budget=5,9", 2).stderr
    printed = planner("study run 'a b/x.result.json' --vary budget=5,9 -j1").stderr
    for command in printed.split("next: planner ")[1:]:
        planner(command)
    planner("verify 'a b/x.study-1.case-1.result.json'")
    for source in (result, "a b/x.result.json"):
        run = pl.study(source, axes={"budget": [5, 9]}).run(1)
        assert run.series().values == [30, 12]
        assert run.headline == pl.study("x.study-1.yaml").headline


@pytest.mark.slow
def test_a_result_of_train_is_planned_again_and_ranked_by_throughput():
    result = pl.train("llama-3-8b", gpus="H100:16", batch=256, sequence=4096).result
    axes = {"cluster.pools[0].nodes": [4], "job.global_batch": [32, 512]}
    run = pl.study(result, axes=axes).run(1)
    assert run.series("gpus").values == [32, 32]
    assert run.headline.startswith("Predicted throughput ")
    assert run.answer.case == 1


@pytest.mark.exhaustive
def test_a_training_study_always_shows_throughput():
    pl.train("llama-3.2-1b", gpus="H100:1", batch=2, sequence=512).result.save("one.json")
    done = planner("study run -j1 one.json --vary limits.memory_share=0.8,0.9")
    assert "tokens/s" in done.stdout


@pytest.mark.exhaustive
def test_an_axis_that_leaves_the_instance_equal_is_never_best(write):
    path = write([10, 20], axes={"description": ["plain", "fancy"]})
    for choose in (None, {}):
        run = pl.study(path, choose=choose).run(1)
        assert list(run.ignored) == ["description"]
        assert "The model ignores `description`" in run.notes[0]
        assert "plain" not in run.headline + "".join(each.caption for each in pictures(run.answer))


def test_a_caption_labels_solver_reported_optima(write):
    run = pl.study(write([10, 20], methods="oracle")).run(1)
    assert "2 cases: 2 optimal by a solver-reported bound" in pictures(run.answer)[0].caption


@pytest.mark.exhaustive
def test_a_study_recommends_no_case_if_its_only_axis_is_an_unused_field(write, monkeypatch):
    def unused(instance):
        return [("numbers[*]", "it is unused")] if instance.choose == 2 else []

    path = write([90, 95], choose={"maximise": "numbers[0]"})
    used = pl.study(path).run(1)
    assert (used.decision.chosen, used.ignored) == (1, {})
    assert [row["total"] for row in used.answer.sheet().records()] == [110, 110]
    monkeypatch.setattr(type(used.study.instance), "_unused", unused)
    run = pl.study(path).results()
    assert (run.decision.chosen, run.ignored) == (None, {"numbers[0]": "it is unused"})
    assert "Nothing can be chosen by" in pl.report(run)
    assert pl.study(path, choose={}).results().decision.chosen is None
    partly = pl.study(path, axes={"choose": [2, 4], "numbers[0]": [90, 95]}).run(1)
    assert (partly.decision.chosen, partly.ignored) == (3, {})


@pytest.mark.exhaustive
def test_a_baseline_needs_no_replanning():
    failed = {"none": {}, "one": {"topology.failed_links": [{"leaf": "leaf0", "spine": "spine0"}]}}
    choose = {"minimise": SPINES, "at_most": {"completion_time": "22 ms"}, "worst_over": "failure"}
    study = {"study": 1, "instance": "racks.yaml", "axes": {"failure": failed}, "choose": choose}
    Path("s.json").write_text(json.dumps(study))
    planned = answer(f"s.json --vary {SPINES}=4,5")["headline"]
    assert planned.startswith("Use 4 spines: ")
    assert planned.endswith("for every failure, if you replan.")
    hashed = answer(f"s.json --vary {SPINES}=4,5 --vary method=ecmp")["headline"]
    assert hashed.startswith("Use 5 spines: ")
    assert "replan" not in hashed


@pytest.mark.exhaustive
def test_a_plan_that_misses_its_own_requirements_is_passed_over():
    def run(budgets, **keys):
        return pl.study(PAIR, axes={"budget.node": budgets}, **keys).run(1, store="s.db")

    ranked, decided = run([1, 4]), run([1, 4], choose={})
    assert (decided.decision.eligible, len(ranked.best())) == ([0], 1)
    assert "(budget.node = 4: overloads a link) at the first shortfall." in ranked.headline
    assert "Passed over because the plan overloads a link: budget.node = 4." in decided.notes
    assert "ms (overloads a link)." in run([4]).headline
    assert run([4], choose={}).headline.startswith("Nothing can be chosen: every case misses")
    assert run([1, 4], choose={"worst_over": "budget.node"}).decision.chosen is None


def test_every_missed_requirement_is_a_documented_warning():
    reference = "".join(x.read_text() for x in (Path(__file__).parents[3] / "docs").rglob("*.md"))
    codes = [code for problem in pl.problems() for code in problem.shortfalls]
    assert "link-overloaded" in codes
    assert [code for code in codes if f"`{code}`" not in reference] == []


@pytest.mark.exhaustive
def test_versions_share_cases_and_only_a_replaced_default_is_warned_of():
    def run(version, algorithm=""):
        text = f"schema_version: {version}\n" + RACKS.replace(
            "all_to_all", f"all_reduce{algorithm}"
        )
        found = pl.study(pl.load(text), axes={SPINES: [1, 2]}).run(1, store="s.db")
        return found.tally.reused, [each.code for each in found.warnings]

    assert run(1) == (0, ["default-replaced"])
    assert run(2, ", algorithm: direct") == (2, [])
    assert run(2) == (0, [])
    assert run(1, ", algorithm: ring") == (2, [])
    Path("s.db").unlink()
    run(2, ", algorithm: direct")
    assert run(1) == (2, ["default-replaced"])


@pytest.mark.exhaustive
def test_a_study_with_gpu_prices_reports_cost_and_duration():
    job = {"sequence": 1024, "global_batch": 8, "tokens": "1B"}
    pool = {"name": "a", "nodes": 1, "gpus_per_node": 1, "gpu": "H100", "price": 2}
    data = {"cluster": {"pools": [pool]}, "model": "gpt2", "job": job}
    Path("job.json").write_text(json.dumps({"problem": "heterogeneous_training", **data}))
    text = " ".join(planner("study run job.json --vary cluster.pools[0].price=8,2").stdout.split())
    assert " (price = 8) to " in text.lower().partition("cost falls from")[2]
    assert " duration " in text


@pytest.mark.exhaustive
def test_named_graphs_are_an_axis():
    graphs = {"ring": nx.cycle_graph(4), "path": nx.path_graph(3)}
    gossip = {"problem": "gossip_rates", "topology": nx.path_graph(5), "objective": "fdla"}
    run = pl.study(gossip, axes={"topology": graphs}).run()
    values = {case.labels["topology"]: case.result().value for case in run}
    # The Laplacians have the eigenvalues 2 to 4 and 1 to 3.
    assert values == pytest.approx({"ring": 2 / 6, "path": 2 / 4}, rel=1e-5)


def test_the_headline_reports_an_objective_that_rises_from_zero():
    project = {"problem": "rcpsp", "activities": [{"name": x, "duration": 0} for x in "ab"]}
    axes = {"activities[a].duration": [0, 3], "activities[b].duration": [0, 5]}
    run = pl.study(project, axes=axes).run()
    assert "rises from 0 periods (activities[a].duration = 0) to 3 periods" in run.headline


def test_a_long_value_is_shown_by_its_position():
    gossip = {"problem": "gossip_rates", "topology": nx.path_graph(5), "objective": "fdla"}
    run = pl.study(gossip, axes={"topology": [nx.cycle_graph(12), nx.star_graph(11)]}).results()
    assert [run.name_of(0), run.label("topology", 1)] == ["topology 1", "topology 2"]
    assert run[0].labels["topology"].startswith("{")


def test_a_list_index_after_a_dot_is_refused_with_the_bracket_syntax_as_fix():
    with pytest.raises(pl.InputError, match=r"write `topology.edges\[0\]`"):
        pl.load(PAIR, overrides={"topology.edges.0.cost": 2})


def test_set_changes_every_case_and_takes_a_list_as_one_value():
    down = "--set 'topology.failed_links=[{leaf: leaf0, spine: spine0}]'"
    found = answer(f"racks.yaml {down} --vary {SPINES}=2,3")
    # Leaf 0 sends 3.2 GB over the one or two links of 50 GB/s that it has left.
    assert [row["completion_time [s]"] for row in found["rows"]] == pytest.approx([0.064, 0.032])
    assert pl.study(found["file"]).headline == found["headline"]


@pytest.mark.parametrize("change", ["x", "x=1", f"{SPINES}=3", "topology.leaves=-1"])
def test_a_refused_set_names_the_option_and_writes_nothing(change):
    assert "--set" in planner(f"study run racks.yaml --set {change} --vary {SPINES}=1,2", 2).stderr
    assert [each.name for each in Path().iterdir()] == ["racks.yaml"]
