"""A worked file, the template under changes, and the page's list of constraints."""

import re
from pathlib import Path

import pytest
from answer_text import said

import planner as pl

THREE_CITIES = """
problem: flow_splitting
schema_version: 1
name: three-cities
topology:
  kind: graph
  nodes: [oslo, bergen, tromso]
  link_rate: 100 Gbit/s
  links:
    - {a: oslo, b: bergen}
    - {a: bergen, b: tromso, rate: 40 Gbit/s}
    - {a: oslo, b: tromso}
workload:
  demands:
    pairs:
      - {from: oslo, to: bergen, rate: 130 Gbit/s}
      - {from: tromso, to: oslo, rate: 50 Gbit/s}
"""


@pytest.mark.exhaustive
def test_worked_file_solves():
    """130 Gbit/s out of a node with two links of 100 Gbit/s, one of which 40 Gbit/s continue."""
    result = pl.solve(THREE_CITIES)
    assert result.status == "optimal"
    assert result.objective.value == pytest.approx(130 / 140)


def test_the_commented_line_of_the_template_takes_a_link_down():
    """Eight unsplit rings leave a leaf on seven uplinks, so two of them share one."""
    text = pl.new("flow_splitting")
    failed = pl.solve(text.replace("# failed_links", "failed_links"), "pinned")
    assert failed.value == pytest.approx(2 * pl.solve(text).value)


def test_on_the_rails_of_the_template_no_flow_leaves_its_leaf():
    result = pl.solve(pl.new("flow_splitting").replace("# rails", "rails"))
    assert result.metrics["theta"] == 0
    assert result.headline.startswith("Keep ECMP")


def test_ecmp_is_recommended_where_it_beats_routes_per_target():
    result = pl.solve(
        pl.new("flow_splitting"), "pinned", overrides={"cluster.fabrics.eth.spines": 7}
    )
    assert result.headline.startswith("Set `NCCL_IB_QPS_PER_CONNECTION=16` instead of pinning")
    assert result.headline.endswith("the plan is 20 % slower.")
    assert "best possible 167 GB/s 11.9 ms verified, with one next hop per target" in said(result)


def test_the_page_names_every_family_of_constraints():
    lanes = {"workload.routes": "per_flow", "cluster.fabrics.eth.parallel_links": 2}
    changes = [
        {"workload.collective.operation": "all_to_all", "workload.collective.ranks": 24},
        lanes,
        lanes | {"workload.splitting": "whole"},
    ]
    instances = [THREE_CITIES, *(pl.load(pl.new("flow_splitting"), overrides=x) for x in changes)]
    models = [pl.formulate(each).model for each in instances]
    rows = [row for model in models for row in model.constraints()]
    page = Path(__file__).parents[2] / "docs/problems/flow_splitting.md"
    table = page.read_text().split("| constraint |")[1].split("\n\n")[0]
    families = {re.split(r"\(|_(\d|up|down)", row.name)[0] for row in rows}
    assert families == set(re.findall(r"^\| `(\w+)`", table, re.MULTILINE))
