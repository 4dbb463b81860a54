"""The trial run behind the export command of an answer is short, and is made once."""

from unittest import mock

import pytest

import planner as pl
from planner.formats.applicable import main_export
from planner.formats.heterogeneous_training import megatron


@pytest.mark.exhaustive
def test_train_tries_its_export_once():
    with mock.patch.object(megatron, "write", wraps=megatron.write) as write:
        summary = pl.train("llama-3-8b", "H100:8", batch=8, sequence=1024)
        assert main_export(summary.result).format == "megatron"
    assert {call.args[2].name for call in write.mock_calls} == {"launch.sh"}
    assert [call.args[0].plan is summary.result.plan for call in write.mock_calls].count(True) == 1


def test_a_long_plan_is_not_listed_to_choose_its_export():
    def export(hosts):
        topology = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": hosts}
        topology |= {"link_rate": "400 Gbit/s", "protocol": "ib"}
        workload = {"collective": {"operation": "all_to_all", "size": "1 GB"}}
        result = pl.solve({"problem": "flow_splitting", "topology": topology, "workload": workload})
        return main_export(result).format

    assert (export(8), export(96)) == ("plan-csv", "table")


@pytest.mark.exhaustive
def test_listing_the_exports_of_a_training_plan_searches_no_layouts(monkeypatch):
    job = {"problem": "heterogeneous_training", "cluster": "H100:2", "model": "qwen3-0.6b"}
    result = pl.solve(job | {"job": {"sequence": 512, "global_batch": 2}})
    monkeypatch.delattr("planner.solvers.heterogeneous_training.search.layouts.method.times_below")
    assert "settings-csv" in [each.name for each in pl.applicable_exports(result)]
