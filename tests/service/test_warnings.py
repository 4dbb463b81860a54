"""A warning stands under every headline: terminal, explanation, report, study and page."""

import json

import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main

# 150 Gbit/s must cross a link of 100 Gbit/s.
OVERLOADED = {
    "problem": "flow_splitting",
    "schema_version": 1,
    "name": "narrow",
    "topology": {
        "kind": "graph",
        "nodes": ["w", "x", "y", "z"],
        "links": [
            {"a": "w", "b": "x", "rate": "800G"},
            {"a": "x", "b": "y", "rate": "100G"},
            {"a": "y", "b": "z", "rate": "800G"},
        ],
    },
    "workload": {"demands": {"pairs": [{"from": "w", "to": "z", "rate": "150 Gbit/s"}]}},
}


def test_terminal(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in.json").write_text(json.dumps(OVERLOADED))
    for command in (
        "solve in.json -o r.json",
        "explain r.json",
        "verify r.json",
        "recertify in.json r.json",
        "compare in.json -m ecmp",
    ):
        second_line = CliRunner().invoke(main, command).stdout.splitlines()[1]
        assert second_line.startswith("warning: ")
        assert "150 %" in second_line


def test_study_counts_overloaded_cases_and_shares_bounds():
    axes = {"topology.links[1].rate": ["100G", "300G"]}
    run = pl.study(OVERLOADED, axes=axes, methods=["auto", "ecmp"]).run(1)
    assert "2 with warnings" in run.summary
    assert list(run.to_frame()["warnings"] == "link-overloaded") == [True, True, False, False]
    assert run.series("gap").values == pytest.approx([0, 0, 0, 0], abs=1e-6)
    header, _, body = pl.report(run).partition("</header>")
    assert "2 of 4 cases (0, 1)" in header
    assert "100 % of capacity" in body
    assert "150 %" in pl.report(run[0].result()).partition("</header>")[0]


def test_page_shows_warnings_and_the_notes_of_an_export(tab, client):
    experts = {
        "problem": "expert_placement",
        "schema_version": 1,
        "name": "experts",
        "model": {"dense_layers": []},
        "topology": {"gpus": 2},
        "workload": {"loads": [[4, 3, 2, 1]]},
    }
    page = tab.page
    page.set_default_timeout(60_000)

    def solve(instance):
        job = page.request.post(f"{client.url}/v1/solves", data={"instance": instance}).json()
        page.goto(f"{client.url}/#/solves/{job['id']}")

    solve(OVERLOADED)
    assert "150 %" in page.wait_for_selector("h2 + .warning").text_content()
    assert page.query_selector(".badge.optimal.warned")
    solve(experts)
    page.wait_for_selector("h2:has-text('experts')")
    page.select_option(".export select", "sglang")
    page.get_by_role("button", name="Export", exact=True).click()
    assert page.wait_for_selector("form .warning:has-text('--ep-size')")
