"""Without `--methods`, the command makes a default comparison, in its table and in its JSON."""

import json

from planner.api.anytime import FURTHER
from planner.catalog import get


def test_the_command_states_the_gain_of_solve(planner, folder):
    (folder / "layers.yaml").write_text(get("gradient_compression").template())
    solved = json.loads(planner("solve", "layers.yaml", "--json").stdout)
    compared = json.loads(planner("compare", "layers.yaml", "--json").stdout)
    assert compared["gain"]["performance"] == solved["performance"]
    assert compared["results"]["pareto"]["provenance"]["options"]["method"] == "auto"

    table = " ".join(planner("compare", "layers.yaml").stdout.split())
    assert "2.18 MB: 26 % less than `rank2` everywhere." in table


def test_the_help_states_the_default_limit(planner):
    page = " ".join(planner("compare", "--help").stdout.split())
    assert f"each other method is stopped after {FURTHER:g} s" in page
    assert f"its other default methods after {FURTHER:g} s" in page
