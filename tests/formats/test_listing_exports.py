"""Listing the exports of a result tries each of them, so none may fail with an internal error."""

import json
from pathlib import Path

import pytest

import planner as pl
from planner.models.flow_splitting.network.traffic import AllPairs
from planner.models.gossip_rates.evaluation import decay

INSTANCES = Path(__file__).parents[2] / "instances"


def test_source_ports_do_not_list_billions_of_flows(tmp_path, monkeypatch):
    result = pl.solve(INSTANCES / "flow_splitting/all_to_all_65536.yaml")
    monkeypatch.delattr(AllPairs, "list_flows")
    with pytest.raises(pl.CapabilityError):
        pl.export(result, "source-ports", tmp_path / "ports.csv")


@pytest.mark.exhaustive
def test_a_simulation_leaves_a_rate_unknown_if_its_eigensolver_fails(tmp_path, monkeypatch):
    result = pl.solve(INSTANCES / "gossip_rates/binary_tree_3.yaml")

    def fail(*_):
        raise ArithmeticError("the leading eigenvalue is too close to others")

    monkeypatch.setattr(decay, "accelerated_decay", fail)
    (file,) = pl.export(result, "gossip-simulation", tmp_path / "simulation.json")
    simulation = json.loads(file.read_text(encoding="utf-8"))
    assert simulation["accelerated_mean_square_rate"] is None
    assert simulation["mean_square_rate"] > 0

    monkeypatch.setattr(decay, "plain_decay", fail)
    with pytest.raises(pl.CapabilityError, match="cannot be computed"):
        pl.export(result, "gossip-simulation", tmp_path / "simulation.json")
