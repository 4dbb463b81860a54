"""Merging parallel edges: which one is kept, and which constraints must survive."""

import pytest

import planner as pl
from planner.models.base.errors import InputError


def network(*edges, **fields):
    """Return an instance of three workers; an edge is its two ends and its figures."""
    listed = [{"a": f"node{a}", "b": f"node{b}", **more} for a, b, more in edges]
    topology = {"kind": "graph", "nodes": 3, "edges": listed}
    head = {"problem": "gossip_rates", "schema_version": 1, "name": "x", "topology": topology}
    return pl.load({**head, "objective": "fastest_mixing", **fields})


@pytest.mark.parametrize("places", [(0, 1), (1, 0)])
def test_a_forbidden_edge_hides_no_other(places):
    """A `max_rate` of 0 forbids that edge, not the one beside it, in whatever order they stand."""
    both = [(0, 1, {"max_rate": 0}), (0, 1, {})]
    instance = network(*(both[place] for place in places), (1, 2, {}))
    assert instance.view.usable.all()
    assert pl.solve(instance).status == "optimal"


def test_workers_are_disconnected_if_all_their_parallel_edges_are_forbidden():
    instance = network((0, 1, {"max_rate": 0}), (0, 1, {"max_rate": 0}), (1, 2, {}))
    assert pl.solve(instance).status == "infeasible"


def test_of_equal_edges_the_faster_is_kept():
    """At equal cost the larger `max_rate` wins, and an unlimited edge beats any other."""
    both = (0, 1, {"max_rate": 0.1}), (0, 1, {"max_rate": 0.3})
    assert network(*both, (1, 2, {})).view.max_rate[0] == 0.3
    assert network(*both, (0, 1, {}), (1, 2, {})).view.max_rate[0] > 1e300


def test_edge_selection_keeps_the_larger_rate_whatever_the_cost():
    both = (0, 1, {"max_rate": 1, "cost": 1}), (0, 1, {"max_rate": 5, "cost": 9})
    fields = {"objective": "edge_selection", "budget": {"edges": 2}}
    instance = network(*both, (1, 2, {"max_rate": 5}), **fields)
    assert instance.view.max_rate.tolist() == [5.0, 5.0]
    assert pl.solve(instance).value == pytest.approx(5.0, rel=1e-6)


def test_a_min_rate_on_the_dropped_edge_is_an_error():
    with pytest.raises(InputError) as caught:
        network((0, 1, {"cost": 1}), (0, 1, {"cost": 2, "min_rate": 0.1}), (1, 2, {}))
    (finding,) = caught.value.findings
    assert finding.code == "parallel-least"
    assert "edges 0 and 1" in finding.message


def test_the_min_rate_of_the_kept_edge_is_preserved():
    instance = network((0, 1, {"cost": 1, "min_rate": 0.1}), (0, 1, {"cost": 2}), (1, 2, {}))
    assert instance.view.min_rate.tolist() == [0.1, 0.0]
