"""`planner study show --against` gives each case's difference from one case."""

import pytest
from click.testing import CliRunner

from planner.cli.main import main

STUDY = """study: 1
instance: {problem: rcpsp, name: one, activities: [{name: a, duration: 4}]}
axes: {"activities[0].duration": [4, 6]}
"""


@pytest.mark.parametrize(("case", "change"), [("0", "50 % worse"), ("1", "33 % better")])
def test_the_change_is_relative_to_the_named_case(case, change, tmp_path):
    path = tmp_path / "study.yaml"
    path.write_text(STUDY)
    assert CliRunner().invoke(main, ["study", "run", str(path), "-j1"]).exit_code == 0
    assert (
        change in CliRunner().invoke(main, ["study", "show", str(path), "--against", case]).output
    )
