"""`planner examples` lists what ships with the package, and copies it ready to run."""

import json
import re

import pytest

from planner.api.examples import examples, groups

EVERY = [each for group in groups() for each in examples(group)]


def test_every_example_is_listed_with_a_summary(planner):
    listed = json.loads(planner("examples", "--json").stdout)
    assert [each["name"] for each in listed] == [each.name for each in EVERY]
    assert all(each["summary"] for each in listed)
    assert "two_crews" in planner("examples").stdout
    assert "Which link between the sites" in planner("examples", "studies").stdout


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
