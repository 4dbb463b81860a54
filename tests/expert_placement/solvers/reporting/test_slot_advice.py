"""Another number of slots leads the answer if it gains over 10 %."""

import json
import shlex

import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.results.performance import headline_parts


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "fields",
    [{}, {"limits": {"redundant_experts": 0}}, {"migration": {"placement": [list(range(8))]}}],
)
def test_the_first_command_gives_the_gain_of_the_headline(make, fields, tmp_path, monkeypatch):
    instance = make(4, {"loads": [[80, 40, 10, 10, 10, 10, 0, 0]]}, **fields)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "job.json").write_text(json.dumps(instance.data()))
    answer = CliRunner().invoke(main, ["solve", "job.json"])
    assert answer.stdout.startswith("Use one more slot per GPU: 2.0x lower peak load")

    command = next(line for line in answer.stderr.splitlines() if line.startswith("next:"))
    followed = CliRunner().invoke(main, [*shlex.split(command)[2:], "--json"])
    assert json.loads(followed.stdout)["performance"]["figure"]["value"] == 1


@pytest.mark.parametrize(("loads", "is_advised"), [([54, 46], False), ([56, 44], True)])
def test_a_small_gain_stays_in_the_table(make, loads, is_advised):
    result = pl.solve(make(2, {"loads": [loads]}), "quick")
    assert headline_parts(result).alternative.figure == 1
    assert result.headline.startswith("Use one more slot") == is_advised
