"""The manual's code runs gossip exports in torch.distributed, Bluefog and MATCHA."""

import json
import os
import re
import subprocess
from collections import Counter
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest

import planner as pl

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/tutorials/gossip_in_pytorch.md").read_text(encoding="utf-8")
FILES = dict(re.findall(r"^```\w+\n# (\S+)\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL))
GEANT = ROOT / "instances/gossip_rates/geant.yaml"
TARGET = 1e-6
WORKERS = """
problem: gossip_rates
schema_version: 2
name: workers
topology:
  kind: graph
  edges: [[ams, fra], [ams, lon], [ams, par], [fra, par], [lon, nyc], [par, mad]]
algorithm: dsgd
"""
WITH_BLUEFOG = """
import json
from pathlib import Path

import bluefog.torch as bf
import networkx as nx

data = json.loads(Path("bluefog.json").read_text(encoding="utf-8"))
graph = nx.node_link_graph(data["topology"])
bf.init(lambda size: graph, is_weighted=True)


def mix(tensor):
    return bf.neighbor_allreduce(tensor)


def mix_with_explicit_weights(tensor):
    peers = data["neighbour_weights"][str(bf.rank())]
    return bf.neighbor_allreduce(
        tensor,
        self_weight=data["self_weight"][bf.rank()],
        src_weights={int(peer): weight for peer, weight in peers.items()},  # JSON keys are text
    )
"""
"""The two ways to apply the export `bluefog` that its reference describes."""
ADAPTERS = {"bluefog": WITH_BLUEFOG, "matcha": FILES["with_matcha.py"]}


def solve(source, **overrides):
    return pl.solve(pl.load(source, overrides=overrides))


def exported(result, format, path, **options):
    pl.export(result, format, path, options=options)
    return json.loads(path.read_text(encoding="utf-8"))


def schedule_of(result, folder):
    return exported(result, "gossip-schedule", folder / "exported.json")


def with_metropolis_weights(schedule, result):
    names = schedule["nodes"]
    pairs = [(names[a], names[b]) for a, b in pl.load(dict(result.instance.data)).view.ends]
    degree = Counter(name for pair in pairs for name in pair)
    weights = [1 / (1 + max(degree[a], degree[b])) for a, b in pairs]
    return {"nodes": names, "slots": [pairs], "weights": [weights]}


def matrix_of(result, folder):
    pl.export(result, "mixing-matrix", folder / "matrix.npz")
    with np.load(folder / "matrix.npz") as arrays:
        return arrays["matrix"]


def errors_of_powers(matrix, rounds):
    """Return the error after each round, from the eigenvalues other than that of the average."""
    values = np.linalg.eigvalsh(matrix)[:-1]
    return [np.mean(values ** (2 * power)) for power in range(1, rounds + 1)]


def rounds_to_target(errors):
    return next(done for done, error in enumerate(errors, start=1) if error <= TARGET)


@pytest.fixture
def over_gloo(run_worker, tmp_path):
    """Return a function that runs schedules of the same workers, and returns the errors of each."""
    if find_spec("torch") is None:
        pytest.skip("needs torch")
    (tmp_path / "gossip.py").write_text(FILES["gossip.py"], encoding="utf-8")

    def run(*schedules):
        paths = [tmp_path / f"schedule{number}.json" for number in range(len(schedules))]
        for path, schedule in zip(paths, schedules, strict=True):
            path.write_text(json.dumps(schedule), encoding="utf-8")
        run_worker("gossip_ranks.py", *paths)
        return [json.loads(Path(f"{path}.report").read_text(encoding="utf-8")) for path in paths]

    return run


def test_six_ranks_have_the_stated_errors(over_gloo, tmp_path):
    fdla = solve(WORKERS)
    weights = schedule_of(fdla, tmp_path)
    rates = schedule_of(solve(WORKERS, algorithm="a2cid2"), tmp_path)
    assert len(weights["nodes"]) == 6
    assert min(map(len, rates["slots"])) < 3, "some ranks must be idle"
    mixing = solve(WORKERS, objective="fastest_mixing", budget={"node": 1})
    greedy = exported(mixing, "gossip-schedule", tmp_path / "greedy.json", pairs="greedy")
    assert greedy["slots"] != schedule_of(mixing, tmp_path)["slots"]
    of_weights, of_rates, of_greedy = over_gloo(weights, rates, greedy)
    for schedule, errors in ((weights, of_weights), (rates, of_rates), (greedy, of_greedy)):
        period = errors[: len(schedule["slots"])]
        assert period == pytest.approx(schedule["error_after"], abs=1e-12, rel=0)
        assert errors[-1] <= TARGET
    predicted = errors_of_powers(matrix_of(fdla, tmp_path), len(of_weights))
    assert of_weights == pytest.approx(predicted, abs=1e-12, rel=0)


def test_geant_averages_in_fewer_rounds_than_with_metropolis(over_gloo, tmp_path, record_figures):
    result = solve(GEANT, algorithm="dsgd")
    schedule = schedule_of(result, tmp_path)
    ours, metropolis = over_gloo(schedule, with_metropolis_weights(schedule, result))
    predicted = errors_of_powers(matrix_of(result, tmp_path), len(ours))
    assert ours == pytest.approx(predicted, abs=1e-12, rel=0)
    assert rounds_to_target(ours) == result.metrics["rounds_to_1e-6"]
    assert rounds_to_target(metropolis) == result.metrics["metropolis_rounds"]
    assert rounds_to_target(ours) < 0.65 * rounds_to_target(metropolis)
    record_figures(
        network="GEANT",
        ranks=len(schedule["nodes"]),
        predicted=result.metrics["rounds_to_1e-6"],
        measured=rounds_to_target(ours),
        metropolis=rounds_to_target(metropolis),
        largest_difference=float(np.abs(np.subtract(ours, predicted)).max()),
    )


def variable(name):
    return os.environ.get(name) or pytest.skip(f"needs {name}")


def matrices_under_mpi(folder, ranks, program, *arguments):
    """Run the adapter of a program; return the matrices that the ranks applied together."""
    programs = Path(variable("MPI_ENVIRONMENT")) / "bin"
    (folder / f"with_{program}.py").write_text(ADAPTERS[program], encoding="utf-8")
    mpirun = [programs / "mpirun", "--allow-run-as-root", "--oversubscribe", "-n", str(ranks)]
    # Ranks outnumber cores, so they must not spin.
    mpirun += ["--mca", "mpi_yield_when_idle", "1"]
    local = ["--mca", "btl", "self,vader", "--mca", "oob_tcp_if_include", "lo"]
    worker = [programs / "python", Path(__file__).parent / "workers/gossip_mpi.py"]
    subprocess.run(
        [*mpirun, *local, *worker, program, *arguments], cwd=folder, timeout=300, check=True
    )
    rows = [json.loads((folder / f"{rank}.json").read_text("utf-8")) for rank in range(ranks)]
    return np.stack(rows, axis=1)


@pytest.mark.parametrize("algorithm", ["dsgd", "a2cid2"])
def test_bluefog_applies_the_matrix(algorithm, tmp_path):
    result = solve(WORKERS, algorithm=algorithm)
    pl.export(result, "bluefog", tmp_path / "bluefog.json")
    matrix = matrix_of(result, tmp_path)
    assert (matrix.min() < -0.01) == (algorithm == "dsgd")
    from_topology, from_arguments = matrices_under_mpi(tmp_path, 6, "bluefog")
    assert from_topology == pytest.approx(matrix, abs=1e-12)
    assert from_arguments == pytest.approx(matrix, abs=1e-12)


def test_matchas_communicator_contracts_as_stated(tmp_path):
    result = solve(ROOT / "instances/gossip_rates/matcha_8.yaml", **{"budget.node": 0.5})
    stated = exported(result, "matcha", tmp_path / "matcha.json")
    applied = matrices_under_mpi(tmp_path, 8, "matcha", variable("MATCHA"), "4000")
    loads = (1 - applied.diagonal(axis1=1, axis2=2)).mean(axis=0) / stated["neighbor_weight"]
    # Three standard errors of 4,000 rounds.
    assert loads.sum() / 2 == pytest.approx(stated["exchanges_per_round"], abs=0.09)
    assert loads.max() == pytest.approx(0.5, abs=0.035)
    second_moment = (applied @ applied).mean(axis=0) - 1 / 8
    assert np.linalg.eigvalsh(second_moment)[-1] == pytest.approx(stated["contraction"], abs=0.005)
