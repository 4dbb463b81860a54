"""Shadow prices agree with finite differences of `auto`'s optimum, and carry the user's labels."""

import networkx as nx
import numpy as np
import pytest
from repeats import repeated

import planner as pl

STEP = 1e-2
"""Relative change of a limit; it must exceed the noise of an optimum that is good to 1e-6."""
LINKS = {
    ("ams", "fra"): 100,
    ("fra", "par"): 40,
    ("ams", "lon"): 100,
    ("lon", "par"): 60,
    ("fra", "mil"): 40,
    ("par", "mil"): 10,
}
DEMANDS = [("ams", "par", 50), ("lon", "mil", 30)]


def wan(links=LINKS, demands=DEMANDS):
    """Return a WAN with one arc for each key of `links`, or with both if it is `LINKS`."""
    graph = nx.Graph() if links is LINKS else nx.DiGraph()
    graph.add_edges_from((a, b, {"capacity_gbps": rate}) for (a, b), rate in links.items())
    listed = [{"from": a, "to": b, "rate": f"{rate} Gbit/s"} for a, b, rate in demands]
    return {"problem": "flow_splitting", "topology": graph, "workload": {"demands": listed}}


def table(formulation):
    assert formulation.solve().is_optimal
    return {(row.constraint, row.key): row for row in formulation.shadow_prices().itertuples()}


def assert_between_differences(price, optimum, limit, value):
    """`optimum(limit)` is `value`. A price of zero is compared to 0.02 % of value / limit."""
    step = STEP * limit
    low, high = sorted(
        [(optimum(limit + step) - value) / step, (value - optimum(limit - step)) / step]
    )
    slack = 0.02 * max(abs(low), abs(high), 0.01 * value / limit)
    assert low - slack <= price <= high + slack


@repeated("seed", range(8), quick=1, in_ci=3)
def test_shadow_prices_of_wan_arcs_match_finite_differences(seed):
    rng, nodes = np.random.default_rng(seed), 5 + seed % 4
    graph = nx.connected_watts_strogatz_graph(nodes, 4 if seed % 2 else 2, 0.4, seed=seed)
    arcs = {(f"n{a}", f"n{b}"): float(rng.integers(10, 100)) for a, b in graph.to_directed().edges}
    pairs = (rng.choice(nodes, 2, replace=False) for _ in range(4))
    demands = [(f"n{a}", f"n{b}", int(rng.integers(5, 40))) for a, b in pairs]
    prices, value = table(pl.formulate(wan(arcs, demands))), pl.solve(wan(arcs, demands)).value
    assert any(row.price < 0 for row in prices.values())
    for (_, arc), row in prices.items():

        def optimum(rate, arc=arc):
            return pl.solve(wan(arcs | {arc: rate}, demands)).value

        assert_between_differences(row.price, optimum, arcs[arc], value)


def gossip(objective, concurrency, edges, total):
    return {
        "problem": "gossip_rates",
        "objective": objective,
        "budget": {"node": 1, "total": total},
        "topology": {
            "kind": "graph",
            "workers": [{"node": name, "concurrency": k} for name, k in concurrency.items()],
            "edges": [{"a": a, "b": b, "max_rate": most} for (a, b), most in edges.items()],
        },
    }


@repeated("seed", range(8), quick=1, in_ci=3)
def test_shadow_prices_of_gossip_budgets_match_finite_differences(seed):
    rng = np.random.default_rng(seed)
    objective = ("fastest_mixing", "gradient_rate", "total_resistance")[seed % 3]
    graph = nx.connected_watts_strogatz_graph(5 + seed % 4, 4 if seed % 2 else 2, 0.4, seed=seed)
    limits = {
        "node": {f"n{node}": rng.uniform(1, 2) for node in graph},
        "max_rate": {(f"n{a}", f"n{b}"): rng.uniform(0.5, 0.9) for a, b in graph.edges},
        "total": {"all": rng.uniform(0.5, 0.8) * len(graph)},
    }

    def instance(node, max_rate, total):
        return gossip(objective, node, max_rate, total["all"])

    prices, value = table(pl.formulate(instance(**limits))), pl.solve(instance(**limits)).value
    assert len(prices) == sum(map(len, limits.values()))
    for (family, key), row in prices.items():
        key = key if key in limits[family] else key[::-1]

        def optimum(limit, family=family, key=key):
            return pl.solve(instance(**limits | {family: limits[family] | {key: limit}})).value

        assert_between_differences(row.price, optimum, limits[family][key], value)


def test_only_the_links_of_the_bottleneck_cut_have_nonzero_shadow_prices():
    """The utilisation is 30 / (40 + 10), although a precomputed bound says the same."""
    formulation = pl.formulate(wan())
    prices = {key: row for (_, key), row in table(formulation).items() if row.price}
    assert prices.keys() == {("fra", "mil"), ("par", "mil")}
    for row in prices.values():
        assert (row.price, row.unit) == (pytest.approx(-30 / 50**2), "max utilisation per Gbit/s")
    assert formulation.constraints["capacity"]["fra", "mil"].name == "capacity(fra,mil)"


@pytest.mark.parametrize(
    "backend", ["highs", "ortools", pytest.param("cbc", marks=pytest.mark.exhaustive)]
)
def test_the_shadow_price_of_an_added_constraint_is_the_effect_of_relaxing_it(backend):
    """With the share s of 30 Gbit/s on the link of 10 Gbit/s, the utilisation is 3 s."""
    for written, price in (
        (lambda s: s >= 0.3, -3),
        (lambda s: -s <= -0.3, -3),
        (lambda s: s == 0.3, 3),
    ):
        formulation = pl.formulate(wan())
        formulation.model += written(formulation.variables["share"]["flow1", "par", "mil"]), "mine"
        assert formulation.solve(backend=backend).value == pytest.approx(0.9)
        prices = formulation.shadow_prices().set_index("constraint")
        assert prices.price["mine"] == pytest.approx(price)


@pytest.mark.parametrize(
    ("fields", "family", "price"),
    [
        ({"objective": "fastest_mixing", "budget": {"node": 1}}, "rate", 2),
        ({"algorithm": "dsgd"}, "weight", -2),
    ],
)
def test_the_sign_in_an_sdp_follows_its_sense(fields, family, price):
    """Two workers with the rate w have the connectivity 2 w and the factor 1 - 2 w."""
    for written in (lambda w: w <= 0.2, lambda w: w == 0.2):
        formulation = pl.formulate(
            {"problem": "gossip_rates", "topology": nx.path_graph(2), **fields}
        )
        formulation.add({"west": written(formulation.variables[family][0, 1])}, "mine")
        assert table(formulation)["mine", "west"].price == pytest.approx(price, rel=1e-5)


def test_uplink_shadow_prices_are_in_seconds_and_zero_if_nics_are_the_bottleneck():
    """60 GB cross two spines of 80 Gbit/s in 480 / 160 s; the slower uplinks decide."""
    slow = [{"leaf": "leaf0", "spine": f"spine{k}", "up_rate": "80 Gbit/s"} for k in range(2)]
    topology = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 1}
    data = {
        "problem": "flow_splitting",
        "topology": topology | {"link_rate": "400 Gbit/s", "link_overrides": slow},
        "workload": {
            "splitting": "free",
            "flows": [{"from": "host0", "to": "host1", "size": "60 GB"}],
        },
    }
    prices = table(pl.formulate(data))
    assert {key: (row.price, row.unit) for (_, key), row in prices.items() if row.price} == {
        ("leaf0", f"spine{k}"): (pytest.approx(-480 / 160**2), "s per Gbit/s") for k in range(2)
    }
    prices = table(pl.formulate(data, overrides={"topology.nic_rate": "100 Gbit/s"}))
    assert not any(row.price for row in prices.values())


def test_shadow_prices_of_a_custom_objective_are_in_the_unit_of_that_objective():
    formulation = pl.formulate(wan())
    share = formulation.variables["share"]["flow1", "fra", "mil"]
    formulation.add(formulation.variables["utilisation"]["par", "mil"] <= 0.6, "old link")
    formulation.model.setObjective(share)
    formulation.solve()
    row = formulation.shadow_prices().set_index("constraint").loc["old link"]
    assert (row.price, row.unit) == (pytest.approx(-10 / 30), "your objective per unit")


def test_unavailable_shadow_prices_are_refused_with_the_reason():
    formulation = pl.formulate(wan())
    with pytest.raises(pl.CapabilityError, match="call `solve` first"):
        formulation.shadow_prices()
    formulation.solve()
    formulation.add(formulation.variables["max_utilisation"] <= 0.5)
    assert formulation.solve().is_infeasible
    with pytest.raises(pl.CapabilityError, match="need a proved optimum"):
        formulation.shadow_prices()
    whole = pl.formulate(wan(), overrides={"workload.splitting": "whole"})
    whole.solve()
    with pytest.raises(pl.CapabilityError, match="an integer model has no shadow prices"):
        whole.shadow_prices()


@pytest.mark.parametrize("use", ["at most", "at least", "objective"])
def test_a_links_shadow_price_includes_added_terms_that_use_its_utilisation(use):
    arcs = {**LINKS, **{(b, a): rate for (a, b), rate in LINKS.items()}}

    def solved(rate):
        formulation = pl.formulate(wan(arcs | {("fra", "mil"): rate}))
        utilisation = formulation.variables["utilisation"]
        if use == "objective":
            formulation.model.setObjective(sum(utilisation.values()))
        else:
            busy = utilisation["fra", "mil"]
            formulation.add(busy <= 0.55 if use == "at most" else 0.55 - busy >= 0)
        value = formulation.solve().value
        return formulation, formulation.model.objective.value() if use == "objective" else value

    formulation, value = solved(40)
    prices = formulation.shadow_prices()
    [price] = prices[prices.key == ("fra", "mil")].price
    assert_between_differences(price, lambda rate: solved(rate)[1], 40, value)
    # A Gbit/s takes 0.55 Gbit/s off the link of 10 Gbit/s; alone, the link carries 30 of 40.
    assert price == pytest.approx(-30 / 40**2 if use == "objective" else -0.055)


def test_a_price_is_an_upper_limit_on_the_gain_of_links_in_series():
    links = {("a", "b"): 10, ("b", "c"): 10}
    demands = [("a", "c", 5)]
    rows = table(pl.formulate(wan(links, demands))).values()
    assert sum(row.price for row in rows if "Gbit" in row.unit) < 0
    for link in links:
        assert pl.solve(wan(links | {link: 11}, demands)).value == pytest.approx(0.5)
