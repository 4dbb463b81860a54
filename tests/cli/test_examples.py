"""`planner examples` lists what ships with the package, and copies it ready to run."""

import json
import re

import pytest
from repeats import repeated

import planner as pl
from planner.api.examples import FABRICS, LEADING, STUDIES, examples, groups, leading

EVERY = [each for group in groups() for each in examples(group)]


def test_every_example_is_listed_with_a_summary(planner):
    listed = json.loads(planner("examples", "--json").stdout)
    assert [each["name"] for each in listed] == [each.name for each in EVERY]
    assert all(each["summary"] for each in listed)
    assert "two_crews" in planner("examples", "rcpsp").stdout
    assert "Which link between the sites" in planner("examples", "studies").stdout


def test_the_listing_and_the_readme_lead_with_three_examples_per_core_problem(planner, request):
    listing = planner("examples").stdout
    readme = (request.config.rootpath / "instances/README.md").read_text()
    assert "two_crews" not in listing
    assert all(group in listing for group in groups())
    for problem, stems in LEADING.items():
        template, paper, large = leading(problem)
        assert (paper.path.stem, large.path.stem) == stems
        assert re.search(r"(?s)# Published: .*# Ours: .*# Assumed: ", paper.path.read_text())
        for each in (template, paper, large):
            assert each.path.stem in listing
            assert f"{each.name}.yaml)" in readme
            assert "schema_version: 2" in each.path.read_text()
            assert len(each.path.read_text().splitlines()) <= 40


@pytest.mark.parametrize("group", [group for group in groups() if group != FABRICS])
def test_one_example_per_problem_is_of_version_1_and_says_so(group):
    lines = [line for each in examples(group) for line in each.path.read_text().splitlines()]
    version_1 = [line for line in lines if re.match(r" *schema_version: 1\b", line)]
    assert len(version_1) == (0 if group == STUDIES else 1)
    assert all("one example of version 1" in line for line in version_1)


def test_the_template_is_copied_like_an_example(planner, folder):
    assert planner("examples", "gossip_rates/template").exit_code == 0
    assert (folder / "template.yaml").read_text() == pl.new("gossip_rates")


@repeated(
    "example",
    [each for name in LEADING for each in leading(name)],
    quick=0,
    in_ci=["hierarchical_sharding/frontier_three_levels"],
    ids=lambda each: each.name,
)
def test_a_leading_example_gives_a_plan_that_could_run(example):
    instance = pl.load(example.path)
    # Such a note would mean an ignored batch, or a memory limit that is not the GPU's.
    assert not re.search("Without effect|Set explicitly", " ".join(instance.origin.notes))
    result = pl.solve(instance)
    assert result.status in ("optimal", "feasible")
    assert result.verified
    harmless = {"estimate-uncertain", "expert-groups-ignored", "placement-unbalanced"}
    assert {warning.code for warning in result.warnings} <= harmless


def test_every_copy_holds_the_files_that_it_refers_to():
    for each in (each for each in EVERY if each.path.suffix == ".yaml"):
        files = each.files()
        texts = [content.decode() for name, content in files.items() if name.endswith(".yaml")]
        values = re.sub(r"(?m)^#.*", "", "".join(texts))
        named = set(re.findall(r"[\w./-]+\.(?:csv|npz|yaml)\b", values))
        assert named == set(files) - {each.path.name}, each.name


def test_a_study_is_copied_with_its_instance_and_data(planner, folder):
    done = planner("examples", "studies/ranks_per_layer", "-o", "a/b", "--json")
    names = ["ranks_per_layer.yaml", "transformer.yaml", "transformer.csv"]
    assert json.loads(done.stdout)["files"] == [f"a/b/{name}" for name in names]
    assert planner("check", "a/b/transformer.yaml").exit_code == 0
    assert "instance: transformer.yaml" in (folder / "a/b/ranks_per_layer.yaml").read_text()


def test_a_changed_file_is_overwritten_only_on_request(planner, folder):
    name = "network_split/fan_out"
    assert planner("examples", name).exit_code == 0
    assert planner("examples", name).exit_code == 0
    (folder / "fan_out.csv").write_text("mine")
    (folder / "fan_out.yaml").unlink()
    refused = planner("examples", name)
    assert refused.exit_code == 2
    assert "--force" in refused.stderr
    assert {path.name: path.read_text() for path in folder.iterdir()} == {"fan_out.csv": "mine"}
    assert planner("examples", name, "--force").exit_code == 0
    assert planner("check", "fan_out.yaml").exit_code == 0


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        (["rcpsp/two_crew"], "rcpsp/two_crews"),
        (["rcpsp/../studies/which_link"], "planner examples rcpsp"),
        (["rcsp"], "rcpsp"),
        (["rcpsp", "-o", "here"], "PROBLEM/NAME"),
    ],
)
def test_a_wrong_name_is_an_error_with_a_hint(planner, folder, words, hint):
    done = planner("examples", *words)
    assert done.exit_code == 2
    assert hint in done.stderr
    assert not list(folder.iterdir())


def test_the_outline_in_an_error_can_be_pasted_from_a_narrow_terminal(planner, folder, monkeypatch):
    monkeypatch.setenv("COLUMNS", "50")
    (folder / "a.yaml").write_text("problem: flow_splitting\ncolour: 1\nflavour: 2\n")
    outline = planner("check", "a.yaml").stderr.partition("writes:\n")[2]
    assert pl.load(outline).topology.leaves == 8
