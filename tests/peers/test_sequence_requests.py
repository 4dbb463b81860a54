"""SeQUeNCe's random applications run on exported allocations; only admission is simulated."""

import json
import statistics
import warnings
from pathlib import Path

import pytest
from random_requests import requests

import planner as pl

with warnings.catch_warnings(action="ignore"):  # 1.3.1 has invalid escapes in its docstrings.
    pytest.importorskip("sequence")
    from sequence.app.random_request import RandomRequestApp
    from sequence.topology.router_net_topo import RouterNetTopo

# RandomRequestApp itself calls this method.
pytestmark = pytest.mark.filterwarnings("ignore:get_throughput is deprecated")
EXAMPLE = Path(__file__).parents[2] / "instances/entanglement_scheduling/random_requests.yaml"
SECOND = 10**12
PAPER = {
    "NU": 25, "StarLight": 91, "UChicago_PME": 67, "UChicago_HC": 24, "Fermilab_1": 67,
    "Fermilab_2": 24, "Argonne_1": 103, "Argonne_2": 25, "Argonne_3": 24,
}  # fmt: skip
"""`uneven_memory.json` of sequence-toolbox/Chicago-metropolitan-quantum-network."""


def run(result, folder, seed, seconds=1000):
    """Return the application of each router after a run."""
    pl.export(result, "sequence", folder / "export.json")
    network = RouterNetTopo(json.loads((folder / "export.json").read_text())["topology"])
    timeline, routers = network.get_timeline(), network.get_nodes_by_type("QuantumRouter")
    timeline.stop_time = seconds * SECOND
    timeline.init()
    apps = []
    for index, router in enumerate(routers):
        others = [other.name for other in routers if other is not router]
        durations = 10 * SECOND, 20 * SECOND
        app = RandomRequestApp(router, others, index + 10 * seed, *durations, 10, 25, 0.8, 1)
        app.schedule_reservation = lambda granted, app=app: app.routes.add(tuple(granted.path))
        app.routes = set()
        router.resource_manager.generate_load_rules = lambda *_, **__: None
        app.start()
        apps.append(app)
    timeline.run()
    return apps


def test_our_allocation_grants_at_least_as_many_as_the_papers(tmp_path, record_figures):
    results = {
        "ours": pl.solve(EXAMPLE),
        "paper": pl.solve(EXAMPLE, overrides={"topology.communication_qubits": PAPER}),
        "even": pl.solve(EXAMPLE, method="even"),
    }
    figures = {}
    for name, result in results.items():
        counts = [sum(len(app.reserves) for app in run(result, tmp_path, s)) for s in range(5)]
        figures |= {name: statistics.mean(counts), f"{name}_predicted": result.value / 3.6}
        assert figures[name] == pytest.approx(figures[f"{name}_predicted"], rel=0.08)
    record_figures(**figures)
    assert figures["ours"] >= figures["paper"] > 1.25 * figures["even"]


def test_equally_long_routes_are_chosen_as_in_sequence(tmp_path):
    grid = ["eb", "ba", "fc", "cd", "ad", "ef", "bc"]
    instance = pl.load(requests(grid, communication_qubits=200))
    taken = {route for app in run(pl.solve(instance), tmp_path, 0) for route in app.routes}
    assert taken == set(map(tuple, instance.view.traffic.routes))
