"""What plans of gossip rates become: tables, matrices, matchings, schedules, simulations."""

import csv
import itertools
import json
from pathlib import Path

import networkx as nx
import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.base.errors import CapabilityError, InputError

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x"}
INSTANCES = Path(__file__).parents[3] / "instances" / "gossip_rates"


def result(name, *size, method="newton", **more):
    """Solve a family."""
    topology = {"kind": "family", "family": name, "size": list(size)}
    return pl.solve({**HEAD, "topology": topology, **more}, method)


@pytest.fixture(scope="module")
def lollipop():
    """Return the optimal plan of a network whose rates all differ."""
    return result("lollipop", 4, 3)


@pytest.fixture
def values(tmp_path):
    """Return a function that exports a result and reads the JSON back."""

    def run(found, format, **options):
        path = tmp_path / "out.json"
        assert pl.export(found, format, path, options=options) == [path]
        return json.loads(path.read_text(encoding="utf-8"))

    return run


@pytest.mark.exhaustive
def test_rates_as_table_and_json(lollipop, values, tmp_path):
    """Both forms hold the rates of the plan, exactly."""
    pl.export(lollipop, "gossip-rates", tmp_path / "rates.csv")
    with (tmp_path / "rates.csv").open(encoding="utf-8") as file:
        rows = list(csv.DictReader(file))
    found = values(lollipop, "gossip-rates")
    assert [float(row["rate"]) for row in rows] == lollipop.plan.rate.tolist()
    assert [edge["rate"] for edge in found["edges"]] == lollipop.plan.rate.tolist()
    assert sum(edge["share"] for edge in found["edges"]) == pytest.approx(1)


def test_exported_rates_import_as_an_edge_list(tmp_path):
    """Names escaped against spreadsheet formulas are restored; rates are not read as bandwidths."""
    names = ["=HYPERLINK(1)", "@SUM(1)", "'=x", "-x"]
    edges = [{"a": a, "b": b, "cost": 2} for a, b in itertools.pairwise(names)]
    topology = {"kind": "graph", "nodes": names, "edges": edges}
    path = tmp_path / "rates.csv"
    pl.export(pl.solve({**HEAD, "topology": topology}), "gossip-rates", path)
    read = pl.import_("edge-csv", path)["topology"]
    assert sorted(read["nodes"]) == sorted(names)
    ends = [{edge["a"], edge["b"]} for edge in edges]
    assert [({edge["a"], edge["b"]} in ends, edge["cost"]) for edge in read["edges"]] == [
        (True, 2)
    ] * 3
    assert not any("bandwidth" in edge for edge in read["edges"])


def test_peer_probabilities_are_a_markov_chain(lollipop, values):
    """Probabilities sum to 1, and clock rate x probability, over both ends, is the rate."""
    found = values(lollipop, "peer-probabilities")
    for chances in found["peers"].values():
        assert sum(chances.values()) == pytest.approx(1)
    view = pl.load(dict(lollipop.instance.data)).view
    for (a, b), rate in zip(view.ends.tolist(), lollipop.plan.rate.tolist(), strict=True):
        one, other = f"node{a}", f"node{b}"
        both = found["clock"][one] * found["peers"][one][other]
        both += found["clock"][other] * found["peers"][other][one]
        assert both == pytest.approx(rate)


def test_mixing_matrix_is_doubly_stochastic(lollipop, tmp_path):
    """W has rows and columns that sum to 1, no negative entry, and the spectrum of I - h L."""
    path = tmp_path / "w.npz"
    pl.export(lollipop, "mixing-matrix", path, options={"step": 1})
    with np.load(path) as stored:
        matrix, step = stored["matrix"], float(stored["step"])
    assert np.allclose(matrix, matrix.T)
    assert np.allclose(matrix.sum(axis=0), 1)
    assert matrix.min() >= -1e-15
    second = np.linalg.eigvalsh(matrix)[-2]
    assert second == pytest.approx(1 - step * lollipop.metrics["lambda_2"])


def test_weights_export_as_their_own_matrix(tmp_path):
    """For synchronous averaging W is I - L(weights), with the radius of the plan."""
    found = result("cycle", 6, method="metropolis", objective="fdla")
    pl.export(found, "mixing-matrix", tmp_path / "w.npz")
    with np.load(tmp_path / "w.npz") as stored:
        matrix = stored["matrix"]
    radius = abs(np.linalg.eigvalsh(matrix - 1 / 6)).max()
    assert radius == pytest.approx(found.value)
    with pytest.raises(CapabilityError, match="mixing-matrix"):
        pl.export(found, "a2cid2", tmp_path / "a.json")


def test_bluefog_graph_is_read_by_networkx(lollipop, values):
    """The node-link form loads, and its weights are those of the dictionaries."""
    found = values(lollipop, "bluefog")
    graph = nx.node_link_graph(found["topology"], edges="edges")
    assert graph.is_directed()
    matrix = nx.to_numpy_array(graph, nodelist=range(7), weight="weight")
    assert np.allclose(matrix.sum(axis=0), 1)
    for rank, own in enumerate(found["self_weight"]):
        assert matrix[rank, rank] == own
        others = found["neighbour_weights"][str(rank)]
        assert own + sum(others.values()) == pytest.approx(1)
        assert {int(peer) for peer in others} == set(graph.pred[rank]) - {rank}


def test_matchings_add_up_to_the_rates(lollipop, values):
    """The shares of the matchings that hold an edge sum to its share of all averages."""
    found = values(lollipop, "matcha")
    view = pl.load(dict(lollipop.instance.data)).view
    place = {tuple(ends): edge for edge, ends in enumerate(view.ends.tolist())}
    total = np.zeros(view.edges)
    for pairs, share in zip(found["matchings"], found["share"], strict=True):
        assert len({node for pair in pairs for node in pair}) == 2 * len(pairs)
        for pair in pairs:
            total[place[tuple(pair)]] += share
    rate = lollipop.plan.rate
    assert np.allclose(total / total.sum(), rate / rate.sum(), atol=1e-6)
    assert sum(found["share"]) == pytest.approx(1)


def sampled_laplacians(found, rounds):
    """Return the Laplacian of the active matchings in each round of a `matcha` export."""
    nodes = range(len(found["nodes"]))
    graphs = [nx.compose(nx.empty_graph(nodes), nx.Graph(pairs)) for pairs in found["matchings"]]
    each = np.array([nx.laplacian_matrix(graph, nodes).toarray() for graph in graphs])
    active = np.random.default_rng(0).random((rounds, len(each))) < found["activation"]
    return np.tensordot(active.astype(float), each, axes=1)


def sampled_contraction(laplacians, alpha):
    nodes = laplacians.shape[1]
    matrices = np.eye(nodes) - alpha * laplacians
    return np.linalg.eigvalsh((matrices @ matrices).mean(axis=0) - 1 / nodes)[-1]


@pytest.mark.exhaustive
def test_matcha_keeps_the_budget_and_contracts_as_stated(values):
    plan = pl.solve(pl.load(INSTANCES / "matcha_8.yaml", overrides={"budget.node": 0.5}))
    found = values(plan, "matcha")
    alpha = found["neighbor_weight"]
    assert found["round_duration"] == 1
    assert found["exchanges_per_round"] == pytest.approx(1.517, abs=5e-4)
    assert found["largest_load"] == pytest.approx(0.5)
    assert alpha == pytest.approx(0.52, abs=5e-3)
    laplacians = sampled_laplacians(found, 50_000)
    loads = laplacians.diagonal(axis1=1, axis2=2).mean(axis=0)
    assert loads.sum() / 2 == pytest.approx(1.517, abs=0.02)
    assert loads.max() == pytest.approx(0.5, abs=0.01)
    contraction = sampled_contraction(laplacians, alpha)
    assert contraction == pytest.approx(found["contraction"], abs=1.5e-3)
    assert all(sampled_contraction(laplacians, alpha * x) > contraction for x in (0.8, 1.2))


@pytest.mark.parametrize(
    ("budget", "seconds"), [({"node": 1}, 0.25), ({"matching": True}, 0.25), ({"node": 8}, 1 / 16)]
)
def test_matcha_rounds_give_the_planned_rates(values, budget, seconds):
    """An exchange lasts 0.25 s; with eight at once, every edge needs 16 rounds per second."""
    topology = {"kind": "family", "family": "cycle", "size": [6], "bandwidth": "4 GB/s"}
    fields = {"message_size": "1 GB", "objective": "fastest_mixing", "budget": budget}
    plan = pl.solve({**HEAD, "topology": topology, **fields})
    found = values(plan, "matcha")
    assert found["round_duration"] == pytest.approx(seconds)
    assert max(found["activation"]) <= 1
    assert found["largest_load"] == pytest.approx(budget.get("node", 1))
    assert found["exchanges_per_round"] / seconds == pytest.approx(12 * budget.get("node", 1))


@repeated("total", [0.5, 4, 40], quick=[1], in_ci=ALL)
def test_matchas_bound_for_large_networks_holds(values, monkeypatch, total):
    plan = result("lollipop", 4, 3, objective="fastest_mixing", budget={"total": total})
    best = values(plan, "matcha")
    monkeypatch.setattr("planner.formats.gossip_rates.gossip.activation.DENSE_SOLVE_NODES", 0)
    found = values(plan, "matcha")
    reached = sampled_contraction(sampled_laplacians(found, 20_000), found["neighbor_weight"])
    assert best["contraction"] < found["contraction"] < 1
    assert reached <= found["contraction"] + 1.5e-3


@repeated("format", ["mixing-matrix", "bluefog"], quick=["mixing-matrix"], in_ci=ALL)
def test_rates_as_weights_warn_with_both_convergence_factors(format, tmp_path, caplog):
    """On a ring of six, lambda_2 is the weight: 1/4 at the default step, 1/3 for Metropolis."""
    pl.export(result("cycle", 6), format, tmp_path / "out")
    assert "factor 0.75 (23 rounds to 1e-6 MSE)" in caplog.text
    assert "Metropolis weights have 0.666667 (16 rounds to 1e-6 MSE)" in caplog.text
    assert "`algorithm`" in caplog.text
    pl.export(result("cycle", 6), format, tmp_path / "out", options={"step": 1})
    assert "factor 1 (no convergence)" in caplog.text
    caplog.clear()
    pl.export(result("cycle", 6, objective="fdla"), format, tmp_path / "out")
    assert not caplog.text


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "fields",
    [{}, {"objective": "fdla"}, {"objective": "fastest_mixing", "budget": {"matching": True}}],
)
def test_schedule_states_the_error_after_each_slot(values, fields):
    found = values(result("lollipop", 4, 3, method="auto", **fields), "gossip-schedule")
    state, errors = np.eye(7), []
    for pairs, weights in zip(found["slots"], found["weights"], strict=True):
        before = state.copy()
        for pair, weight in zip(pairs, weights, strict=True):
            a, b = map(found["nodes"].index, pair)
            state[a] += weight * (before[b] - before[a])
            state[b] += weight * (before[a] - before[b])
        errors.append(((state - 1 / 7) ** 2).sum() / 6)
    assert found["error_after"] == pytest.approx(errors, abs=1e-14)


def test_a_fixed_matrix_is_one_slot(values, tmp_path):
    """The best weight on a ring of four is 1/3, which leaves eigenvalues of +-1/3."""
    plan = result("cycle", 4, objective="fdla")
    found = values(plan, "gossip-schedule")
    assert found["weights"] == [pytest.approx([1 / 3] * 4, abs=1e-5)]
    assert found["error_after"] == pytest.approx([1 / 9], abs=1e-5)
    assert found["lockstep_period"] == 2
    pl.export(plan, "gossip-schedule", tmp_path / "slots.csv")
    rows = list(csv.DictReader((tmp_path / "slots.csv").read_text("utf-8").splitlines()))
    assert [[[row["a"], row["b"]] for row in rows]] == found["slots"]
    assert [[float(row["weight"]) for row in rows]] == found["weights"]


def test_constants_of_a2cid2(lollipop, values):
    """The constants follow from chi1 and chi2 of the plan."""
    found = values(lollipop, "a2cid2")
    assert found["chi1"] == pytest.approx(lollipop.metrics["chi1"])
    assert found["chi2"] == pytest.approx(lollipop.metrics["chi2"])
    assert found["eta"] == pytest.approx(0.5 / np.sqrt(found["chi1"] * found["chi2"]))


@pytest.mark.parametrize("length", [8, 64])
def test_schedule_has_no_clash_and_keeps_shares(lollipop, values, length):
    """No worker meets two others in a slot; longer periods are closer to the rates."""
    found = values(lollipop, "gossip-schedule", length=length)
    for pairs in found["slots"]:
        assert len({node for pair in pairs for node in pair}) == 2 * len(pairs)
    assert sum(map(len, found["slots"])) == sum(found["times"])
    assert found["largest_error"] < 1 / length
    assert min(found["times"]) >= 1


def test_rounds_become_slots_by_share(values):
    """Three colours with equal shares take turns."""
    budget = {"budget": {"matching": True}, "objective": "fastest_mixing"}
    found = values(result("cycle", 5, method="uniform", **budget), "gossip-schedule", length=30)
    assert len(found["slots"]) == 30
    assert found["times"] == [10] * 5
    assert all(found["slots"][k] == found["slots"][k + 3] for k in range(27))


def test_simulation_is_reproducible_and_its_confidence_band_contains_the_exact_rate(
    lollipop, values
):
    found = values(lollipop, "gossip-simulation", replicas=500, seed=1, events=300)
    low, high = found["drawn_band_95"]
    assert low <= found["mean_square_rate"] <= high
    assert found["guaranteed_rate"] <= found["mean_square_rate"]
    lost, waiting = found["blocking"]
    assert lost["lost"] > 0 == waiting["lost"]
    assert lost["achieved_share"] < 1
    assert found == values(lollipop, "gossip-simulation", replicas=500, seed=1, events=300)
    with pytest.raises(InputError):
        values(lollipop, "gossip-simulation", replicas=1)


def test_nothing_to_export_without_a_plan(tmp_path):
    edges = [{"a": "node0", "b": "node1", "max_rate": 0}]
    data = {**HEAD, "topology": {"kind": "graph", "nodes": 2, "edges": edges}}
    found = pl.solve(data, "uniform")
    assert found.status == "infeasible"
    with pytest.raises(CapabilityError):
        pl.export(found, "gossip-rates", tmp_path / "x.csv")


def test_a_schedule_warns_when_lockstep_slows_it_down(tmp_path, caplog):
    """Fast edges can run many exchanges during a slow one, but not within its slot."""
    edges = [
        {"a": a, "b": b, "latency": "1 s" if a == "a" else "0.1 s"}
        for a, b in ("ab", "bc", "cd", "de")
    ]
    topology = {"kind": "graph", "bandwidth": "1 GB/s", "edges": edges}
    data = {"problem": "gossip_rates", "topology": topology, "message_size": "1 kB"}
    rates = pl.solve(data | {"objective": "fastest_mixing", "budget": {"node": 1}})
    pl.export(rates, "gossip-schedule", tmp_path / "out.csv")
    assert "In lockstep the algebraic connectivity is" in caplog.text
    caplog.clear()
    rounds = pl.solve(data | {"objective": "fastest_mixing", "budget": {"matching": True}})
    pl.export(rounds, "gossip-schedule", tmp_path / "out.csv")
    assert not caplog.text


@pytest.mark.parametrize(("name", "warns"), [("W.npz", False), ("W.csv", True)])
def test_a_mixing_matrix_under_another_suffix_says_its_format(name, warns, tmp_path, caplog):
    result = pl.solve({"problem": "gossip_rates", "topology": nx.cycle_graph(4)})
    pl.export(result, "mixing-matrix", tmp_path / name)
    assert ("numpy's .npz format" in caplog.text) == warns
