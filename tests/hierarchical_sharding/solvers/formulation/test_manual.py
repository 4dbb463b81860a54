"""The manual states the programs of `formulate`."""

import re
from pathlib import Path

import planner as pl


def test_the_manual_lists_the_constraints(build):
    page = (Path(__file__).parents[4] / "docs/problems/hierarchical_sharding.md").read_text()
    table = page.split("| constraint |")[1].split("\n\n")[0]
    families = re.findall(r"^\| `(\w+)`", table, re.MULTILINE)
    mixed = build(
        objective="step_time",
        policy={"mixed": True},
        limits={"memory": "10 GB", "communicators": 3},
        training={"overlap": "prefetch", "forward": "1 s", "backward": "2 s"},
    )
    models = [pl.formulate(instance).model for instance in (build(), mixed)]
    names = [row.name for model in models for row in model.constraints()]
    assert {next(filter(name.startswith, families), name) for name in names} == set(families)
