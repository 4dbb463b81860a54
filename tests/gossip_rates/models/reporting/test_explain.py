"""What `explain` reports: saturated workers and edges, the slowest cut, and components."""

import pytest

import planner as pl

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x"}


def family(name, *size, **more):
    """Return the data of an instance of a family."""
    return {**HEAD, "topology": {"kind": "family", "family": name, "size": list(size)}, **more}


def reasons(data, method):
    """Return the reasons of a result by code."""
    found = pl.explain(pl.solve(data, method)).reasons
    return {reason.code: reason for reason in found}


def test_only_the_hub_of_a_star_is_saturated():
    found = reasons(family("star", 5, budget={"node": 1}, objective="fastest_mixing"), "newton")
    assert found["binding-worker"].where == "node0"
    assert found["binding-worker"].constraint == "budget.node"


@pytest.mark.parametrize(("name", "code"), [("node", "binding-worker"), ("total", "binding-total")])
def test_the_only_binding_limit_is_named(name, code):
    def star(limit):
        return family("star", 5, budget={name: limit}, objective="fastest_mixing")

    assert reasons(star(1), "newton")[code].constraint == f"budget.{name}"
    assert pl.solve(star(1.5)).value == pytest.approx(1.5 * pl.solve(star(1)).value, rel=1e-5)


def test_bridge_of_a_barbell_is_the_slowest_cut():
    found = reasons(family("barbell", 3), "newton")
    assert found["slowest-cut"].where == "node2 - node3"
    assert "3 and 3 workers" in found["slowest-cut"].message
    assert "binding-edge" not in found


def test_the_cut_names_the_rates_of_both_its_links():
    edges = [{"a": a, "b": b} for a, b in ("ag", "ab", "bc", "ac", "cd", "de", "ef", "df", "fg")]
    edges[0]["bandwidth"] = "20 Mbit/s"
    workers = [{"node": "d", "nic_rate": "100 Mbit/s"}]
    data = {
        "problem": "gossip_rates",
        "algorithm": "dadao",
        "message_size": "100 MB",
        "budget": {"node": 1},
        "topology": {"bandwidth": "1 Gbit/s", "edges": edges, "workers": workers},
    }
    found = pl.explain(pl.solve(data)).reasons
    fields = [reason.constraint for reason in found if reason.code == "slowest-cut"]
    assert fields == ["topology.edges[0].bandwidth", "topology.workers[0].nic_rate"]


def test_links_at_their_limit_are_named():
    """The first few saturated edges are named, and the rest are counted."""
    data = family("cycle", 8, budget={"link": True}, objective="fastest_mixing")
    found = reasons(data, "uniform")
    assert found["binding-edge"].constraint == "budget.link"
    assert found["binding-edge"].where.endswith("and 2 more")


def test_disconnected_workers_are_named_with_the_responsible_field():
    edges = [{"a": "a", "b": "b"}, {"a": "c", "b": "d"}, {"a": "b", "b": "c", "max_rate": 0}]
    data = {**HEAD, "topology": {"kind": "graph", "nodes": ["a", "b", "c", "d"], "edges": edges}}
    found = reasons(data, "uniform")["network-in-pieces"]
    assert found.where == "{a, b} | {c, d}"
    assert found.constraint == "topology.edges"
    assert "max_rate" in found.message


def test_weights_have_nothing_to_explain():
    """Weights of synchronous averaging have no bottleneck without a message size."""
    codes = set(reasons(family("cycle", 5, objective="fdla"), "best_constant"))
    assert not codes & {"binding-worker", "binding-edge", "slowest-cut"}


def test_violations_name_the_workers():
    """A worker is called as in the instance; results that number it still verify."""
    edges = [{"a": "ams", "b": "par"}, {"a": "par", "b": "nyc"}]
    topology = {"kind": "graph", "nodes": ["ams", "par", "nyc"], "edges": edges}
    limits = {"budget": {"node": 1}, "objective": "fastest_mixing"}
    instance = pl.load({**HEAD, "topology": topology, **limits})
    found = pl.evaluate(instance, {"kind": "rates", "rate": [1.0, 1.0]})
    assert [each.where for each in found.violations] == ["par"]
    for change, holds in (({"where": "node 1"}, True), ({"amount": 2.0}, False)):
        listed = tuple(each.model_copy(update=change) for each in found.violations)
        earlier = found.model_copy(update={"violations": listed}).sealed()
        assert bool(pl.verify(earlier)) is holds
