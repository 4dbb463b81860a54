"""What `explain` reports: saturated workers and edges, the slowest cut, and components."""

import pytest

import planner as pl
from planner.models.gossip_rates.reporting.sensitivity import dual_shares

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


@pytest.mark.exhaustive
def test_the_rates_of_both_links_of_a_slow_cut_are_named():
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
    fields = [reason.constraint for reason in found if reason.code == "slow-exchange"]
    assert sorted(fields) == ["topology.edges[0].bandwidth", "topology.workers[0].nic_rate"]


def path(budget, objective="fastest_mixing", workers=(), **middle):
    """Return a path a - b - c - d, whose exchanges take 1 s; `middle` changes b - c."""
    edges = [{"a": "c", "b": "d"}, {"a": "a", "b": "b"}, {"a": "b", "b": "c", **middle}]
    topology = {"edges": edges, "bandwidth": "1 GB/s", "workers": list(workers)}
    return HEAD | {
        "schema_version": 2,
        "objective": objective,
        "message_size": "1 GB",
        "budget": budget,
        "topology": topology,
    }


@pytest.mark.parametrize(
    ("data", "fields"),
    [
        (path({"clock": 0.1}), ["budget.clock"]),
        (path({"total": 0.1, "node": 1}), ["budget.total"]),
        (path({"total": 100}), ["topology.bandwidth"]),
        (
            path({"link": True}, latency="9 s"),
            ["budget.link", "topology.edges[2].latency", "topology.bandwidth"],
        ),
        (path({"link": True, "node": 1}, max_rate=1e-3), ["topology.edges[2].max_rate"]),
        (path({"total": 1}, min_rate=0.9), ["budget.total", "topology.edges[2].min_rate"]),
        (
            path({"node": 1}, workers=[{"node": "d", "concurrency": 1e-3}]),
            [
                "topology.bandwidth",
                "topology.workers[0].concurrency",
                "topology.edges[0].bandwidth",
            ],
        ),
    ],
)
def test_only_the_limits_with_a_price_are_named(data, fields):
    assert [reason.constraint for reason in pl.explain(pl.solve(data, "newton")).reasons] == fields


@pytest.mark.parametrize("objective", ["fastest_mixing", "gradient_rate", "total_resistance"])
def test_a_share_is_the_elasticity_of_the_optimum(objective):
    instance = pl.load(path({"node": 0.5}, objective, max_rate=0.1))
    result = pl.solve(instance, "newton")
    shares = dual_shares(instance.view, result.plan.rate, result.certificate)
    relaxed = pl.solve(path({"node": 0.5}, objective, max_rate=0.1001), "newton")
    elasticity = 1000 * abs(relaxed.value / result.value - 1)
    assert shares.max_rate.sum() == pytest.approx(elasticity, rel=0.01)


def test_a_tiny_cap_is_named_although_doubling_it_gains_next_to_nothing():
    data = path({"total": 1}, max_rate=1e-5)
    data["topology"]["edges"].append({"a": "a", "b": "d"})
    assert reasons(data, "newton")["binding-edge"].constraint == "topology.edges[2].max_rate"


def test_a_cut_that_is_no_limit_is_among_the_details():
    details = dict(pl.explain(pl.solve(path({"clock": 0.1}), "newton")).details)
    assert details["slowest cut"].startswith("c - b:")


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


@pytest.mark.parametrize(
    ("bandwidths", "fields"),
    [
        (["1 GB/s", "3 GB/s"], ["budget.node", "edges[0].bandwidth", "edges[1].bandwidth"]),
        (["1 GB/s", "400 GB/s"], ["edges[0].bandwidth", "budget.node"]),
        pytest.param([None] * 30, ["bandwidth", "budget.node"], marks=pytest.mark.exhaustive),
    ],
)
def test_bottlenecks_are_ranked_by_their_own_gains(bandwidths, fields):
    star = path({"node": 1})
    star["topology"]["edges"] = [
        {"a": "hub", "b": f"leaf{index}", "bandwidth": bandwidth}
        for index, bandwidth in enumerate(bandwidths)
    ]
    found = pl.explain(pl.solve(star)).reasons
    assert [reason.constraint.removeprefix("topology.") for reason in found] == fields
