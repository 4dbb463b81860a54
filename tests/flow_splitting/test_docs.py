"""The worked file of the page and the commented lines of the template are instances."""

import re
from pathlib import Path

import pytest
import yaml

import planner as pl

PAGE = Path(__file__).parents[2] / "docs" / "instances" / "flow_splitting.md"


def test_worked_file_solves():
    """130 Gbit/s out of a node with two links of 100 Gbit/s, one of which 40 Gbit/s continue."""
    (text,) = re.findall(r"^```yaml\n(problem.*?)^```", PAGE.read_text(), re.M | re.S)[:1]
    result = pl.solve(yaml.safe_load(text))
    assert result.status == "optimal"
    assert result.objective.value == pytest.approx(130 / 140)


def test_commented_lines_of_the_template_name_fields():
    """What the template shows in comments is a field of some record."""
    schema = pl.schema("flow_splitting")
    records = [schema, *schema["$defs"].values()]
    known = {name for record in records for name in record.get("properties", ())}
    shown = set(re.findall(r"^\s+# (?:  )?(\w+): ", pl.new("flow_splitting"), re.MULTILINE))
    assert {"spine_groups", "parallel_links", "flow_table", "uniform"} <= shown <= known
