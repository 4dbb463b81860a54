"""A result records the build that made it."""

import re
import runpy
import shutil
import tomllib
from pathlib import Path

from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.results import version

ROOT = Path(__file__).parents[2]
UPGRADE_GUIDE = ROOT / "docs/guides/upgrading.md"
OF_FIRST_VERSION = ROOT / "tests/released/0b6399a/flow_splitting/template.json"


def test_the_source_the_package_and_the_changelog_name_one_version():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    sections = re.findall(r"^## (\d\S+)", (ROOT / "CHANGELOG.md").read_text("utf-8"), re.MULTILINE)
    assert pl.__version__ == project["version"] == sections[0]


def test_the_changelog_leads_to_the_upgrade_guide_and_says_what_to_do():
    """`planner verify` sends the users of other versions to the changelog."""
    _, release = (ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")
    opening, _ = release.split("| if you have | what was wrong | do |")
    assert "(docs/guides/upgrading.md)" in opening
    assert "| if you have | from before | do |" in UPGRADE_GUIDE.read_text("utf-8")


def test_the_upgrade_guide_names_the_commit_of_each_earlier_release():
    named = re.findall(r"(\d+\.\d+\.\d+) \([0-9a-f]{7,}", UPGRADE_GUIDE.read_text("utf-8"))
    recorded = {folder.name for folder in (ROOT / "tests/released").glob("*.*.*")}
    assert recorded - set(named) <= {pl.__version__}


def test_builds_are_listed_by_the_numbers_of_their_releases():
    builds = ["0.10.0+0a1b2c3d", "0.9.0+ffe12345", "0.1.0", "0.9.0+12345678", "0.1.0"]
    in_order = ["0.1.0", "0.9.0+12345678", "0.9.0+ffe12345", "0.10.0+0a1b2c3d"]
    assert version.in_release_order(builds) == in_order


def test_a_result_and_its_report_name_the_build(solved, tmp_path):
    result = pl.Result.load(solved().save(tmp_path / "result.json")[0])
    assert result.provenance.planner == pl.__version__
    assert result.provenance.build == version.build()
    assert version.build() in pl.report(result)


def test_the_build_id_changes_with_cost_code_or_catalog_but_not_with_stray_files(tmp_path):
    def build(name, files):
        for file, text in {"results/version.py": "", **files}.items():
            path = tmp_path / name / file
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        copy = shutil.copy(version.__file__, tmp_path / name / "results")
        return runpy.run_path(copy)["build"]()

    files = {"models/costs/time.py": "FACTOR = 2", "models/hardware.toml": "flops = 1"}
    first = build("first", files)
    assert build("edited", files | {"models/.#time.py": "x", "models/time.pyc": "x"}) == first
    assert build("formula", files | {"models/costs/time.py": "FACTOR = 3"}) != first
    assert build("catalog", files | {"models/hardware.toml": "flops = 2"}) != first


def test_verify_points_to_the_changelog_for_another_version(solved, tmp_path):
    old = CliRunner().invoke(main, ["verify", str(OF_FIRST_VERSION)])
    assert old.exit_code == 0
    assert "planner 0.1.0" in old.output
    assert "CHANGELOG.md" in old.output
    assert "build" not in pl.Result.load(OF_FIRST_VERSION).data()["provenance"]
    new = CliRunner().invoke(main, ["verify", str(solved().save(tmp_path / "result.json")[0])])
    assert new.exit_code == 0
    assert "CHANGELOG.md" not in new.output
