"""The export that an answer offers carries out its decision."""

import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

import planner as pl
from planner.api.next_steps import next_commands
from planner.api.result_view import answer_html
from planner.cli.main import main
from planner.formats.applicable import main_export
from planner.results.performance import headline_parts

SPINES = "cluster.fabrics.eth.spines"


def solved(changes=()):
    return pl.solve(pl.new("flow_splitting"), overrides=changes)


@pytest.mark.parametrize(
    ("changes", "decision", "export"),
    [
        ({}, "Pin ", "frr-policy"),
        ({SPINES: 7}, "Pin 56 of", "frr-policy"),
        ({SPINES: 7, "workload.routes": "per_target"}, "Set `NCCL_IB_QPS", "nccl-env"),
        ({"cluster.pools[0].nics[0].profile": "NDR"}, "If you can choose paths, pin ", "plan-csv"),
    ],
)
def test_the_default_export_matches_the_advice_in_the_headline(changes, decision, export):
    result = solved(changes)
    assert result.headline.startswith(decision)
    assert main_export(result).format == export
    is_partial = decision == "Pin 56 of"
    assert main_export(result).companions == ({"nccl-env": "nccl.sh"} if is_partial else {})


@pytest.mark.exhaustive
def test_partial_routes_are_offered_with_their_queue_pairs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result, file = solved({SPINES: 7}), Path("fabric.result.json")
    result.save(file)
    routes, settings, _ = next_commands(main_export(result), file)
    assert f"{routes}\n{settings}" in str(pl.report(file))
    assert "nccl.sh" in answer_html(result)
    for command in (routes, settings):
        assert CliRunner().invoke(main, shlex.split(command)[1:]).exit_code == 0
    assert Path("routes.leaf0.load.conf").exists()
    assert f"QPS_PER_CONNECTION={result.plan.queue_pairs}" in Path("nccl.sh").read_text()


@pytest.mark.exhaustive
def test_a_tuned_ecmp_plan_offers_only_the_nccl_variables_as_its_export():
    export = main_export(pl.solve(pl.new("flow_splitting"), method="ecmp_tuned"))
    assert (export.format, export.companions) == ("nccl-env", {})


@pytest.mark.exhaustive
@pytest.mark.parametrize("changes", [{}, {SPINES: 4, "cluster.fabrics.eth.parallel_links": 2}])
def test_the_example_tables_give_the_same_routes_as_options(changes, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = solved(changes)
    pl.export(result, "frr-policy", "a.txt", options={"example": True})
    tables = {name: f"a.example-{name}.csv" for name in ("addresses", "neighbours")}
    pl.export(result, "frr-policy", "b.txt", options=tables)
    example, real = (Path(f"{stem}.leaf0.load.conf").read_text() for stem in "ab")
    assert example.replace("a.txt", "b.txt") == real
    assert real.count("! EXAMPLE") == 2
    # Eight rings leave the leaf, each on an uplink of its own.
    assert len(set(re.findall(r"prefix-list (\S+) seq 1 permit 198.18", real))) == 8


@pytest.mark.exhaustive
def test_a_study_says_where_ecmp_beats_the_plans_that_it_compares():
    instance = pl.load(pl.new("flow_splitting"), overrides={"workload.routes": "per_target"})
    run = pl.study(instance, axes={SPINES: [4, 7, 8]}).run(workers=1)
    assert "the plan loses to tuned ECMP with 7 spines." in run.headline


def test_a_fabric_of_a_cluster_needs_no_kind():
    text = pl.new("flow_splitting")
    assert pl.load(text.replace("      kind: leaf_spine\n", "")) == pl.load(text)


@pytest.mark.parametrize(("operation", "count"), [("all_to_all", 48), ("all_reduce", 4)])
def test_the_decision_counts_only_the_flows_between_leaves(operation, count):
    """Of 8 hosts on 4 leaves, each has 6 peers on other leaves; a ring leaves each leaf once."""
    topology = {"kind": "leaf_spine", "leaves": 4, "spines": 2, "hosts_per_leaf": 2}
    collective = {"operation": operation, "size": "1 GB"}
    result = pl.solve(
        {
            "problem": "flow_splitting",
            "schema_version": 2,
            "topology": topology | {"link_rate": "100 Gbit/s"},
            "workload": {"collective": collective},
        }
    )
    assert f" the {count} flows between leaves" in result.headline


def test_the_subflows_are_those_of_the_flows_between_leaves():
    """One flow fills two spines in halves; the other stays in its leaf, and needs no path."""
    topology = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 3}
    topology |= {"link_rate": "100 Gbit/s", "nic_rate": "400 Gbit/s"}
    ends = [("host0", "host3"), ("host1", "host2")]
    flows = [{"from": source, "to": target, "size": "1 GB"} for source, target in ends]
    result = pl.solve(
        {"problem": "flow_splitting", "topology": topology, "workload": {"flows": flows}}
    )
    assert dict(headline_parts(result).overview)["subflows"].startswith("2 in all")
