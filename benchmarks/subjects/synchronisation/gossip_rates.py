"""Gossip rates: the objective that each case names, on SNDlib and synthetic graphs.

On Markov chains mixingmatrix 0.2.0 solves the same problem. On Delaunay graphs its weights are
converted to rates and scored by an objective that it does not optimise. Both tools get 20 s, or
4 s with `--quick`. The CVXPY model is our own formulation, and `matcha` our reimplementation.

The training cases count steps on least squares with 8 features and 20 Gaussian samples per worker,
whose labels follow a different model on each worker. Gradient tracking (DIGing) runs to a relative
squared error of 1e-6, and decentralised SGD, with batches of 5, to 1e-2. The value is the mean of
five seeds, each at the best of 60 learning rates. Our weights come from the `mixing-matrix` export;
Metropolis weights are 1 / (1 + max(d_i, d_j)).
"""

import json
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import yaml
from scipy import sparse
from scipy.linalg import khatri_rao

import planner as pl
from benchmarks.support.driver import ROOT
from benchmarks.support.timing import Case, Figure
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.solvers.gossip_rates.common.limits import scale_to_limits

INSTANCES = ROOT / "instances" / "gossip_rates"
HEAD = {"problem": "gossip_rates", "schema_version": 1}
LARGEST_DENSE = 60
"""Workers up to which the plain programs of CVXPY are tried."""
LIMIT = 20.0
"""Seconds for each contender."""
TREE_LIMIT = 5.0
SHORT = 4.0
"""Seconds for Markov chains and large networks in a quick run."""
SAMPLES, FEATURES, BATCH = 20, 8, 5
LEARNING_RATES = np.geomspace(0.001, 0.5, 60)
MAX_STEPS = 5_000


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    networks = ["germany50"] if quick else ["abilene", "polska", "nobel_us", "geant", "germany50"]
    for name in networks:
        data = yaml.safe_load((INSTANCES / f"{name}.yaml").read_text(encoding="utf-8"))
        yield _mixing(name, data)
        yield _messages(name, data)
    yield from training_cases(quick=quick)
    for nodes in [50, 100] if quick else [10, 50, 100, 200, 400]:
        yield _chain(nodes, SHORT if quick else LIMIT)
    for side in [30] if quick else [30, 100, 316]:
        yield _large(f"grid {side} x {side}", _family("grid", [side, side]))
    if not quick:
        yield _large("random 4-regular", _family("random_regular", [2000, 4]))
        yield _backbone()
    with tempfile.TemporaryDirectory() as folder:
        for nodes in [1_000] if quick else [1_000, 10_000, 100_000]:
            for objective in ("fastest_mixing", "total_resistance", "fewest_messages"):
                yield _delaunay(Path(folder), nodes, objective, SHORT if quick else LIMIT)
        for nodes in [200] if quick else [25, 200, 1_000]:
            yield _tree(Path(folder), nodes)
    for sides in [[40, 65]] if quick else [[40, 65], [250, 400]]:
        asked = {**_family("torus", sides), "objective": "fewest_messages"}
        both = {"topoplan": partial(solve, asked), "uniform": partial(solve, asked, "uniform")}
        yield Case("fewest messages, torus of two classes", _size(asked), both)


def solve(data: dict[str, Any] | Path, method: str = "auto", limit: float = LIMIT) -> Figure:
    """Return what one of our methods reaches."""
    try:
        result = pl.solve(data, method, time_limit=limit)
    except pl.CapabilityError as refusal:
        return Figure(None, None, str(refusal)[:60])
    return Figure.of(result, result.method)


def _family(name: str, size: list[int]) -> dict[str, Any]:
    topology = {"kind": "family", "family": name, "size": size}
    return {**HEAD, "name": name, "topology": topology}


def _mixing(name: str, data: dict[str, Any]) -> Case:
    asked = {**data, "algorithm": None, "objective": "fastest_mixing"}
    contenders = {"topoplan": partial(solve, asked), "uniform": partial(solve, asked, "uniform")}
    contenders["MATCHA (reimplemented)"] = partial(solve, asked, "matcha")
    for backend in ("CLARABEL", "SCS"):
        contenders[f"CVXPY, {backend}"] = partial(_cvxpy, asked, backend)
    return Case(f"fastest mixing, {name}", _size(asked), contenders)


def _messages(name: str, data: dict[str, Any]) -> Case:
    asked = {**data, "objective": "fewest_messages"}
    contenders = {"topoplan": partial(solve, asked)}
    for method in ("uniform", "lambda2_only", "matcha", "tree"):
        contenders[method] = partial(solve, asked, method)
    return Case(f"fewest messages, {name}", _size(asked), contenders)


def training_cases(*, quick: bool) -> Iterator[Case]:
    """Yield the training runs with our weights and with Metropolis weights."""
    for algorithm, title in (("gradient_tracking", "gradient tracking"), ("dsgd", "SGD")):
        for name in ["geant"] if quick else ["geant", "karate", "germany50"]:
            instance = pl.load(INSTANCES / f"{name}.yaml", overrides={"algorithm": algorithm})
            contenders = {
                "topoplan": partial(_train, _exported_matrix(instance), algorithm),
                "Metropolis": partial(_train, _metropolis_matrix(instance), algorithm),
            }
            yield Case(f"steps of {title}, {name}", _size(instance.data()), contenders)


def _exported_matrix(instance: Any) -> Any:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "weights.npz"
        pl.export(pl.solve(instance), "mixing-matrix", path)
        with np.load(path) as arrays:
            return arrays["matrix"]


def _metropolis_matrix(instance: Any) -> Any:
    a, b = instance.view.ends.T
    degree = np.bincount(np.concatenate([a, b]))
    matrix = np.zeros((len(degree), len(degree)))
    matrix[a, b] = matrix[b, a] = 1 / (1 + np.maximum(degree[a], degree[b]))
    return matrix + np.diag(1 - matrix.sum(axis=1))


def _train(matrix: Any, algorithm: str) -> Figure:
    steps = [_steps(matrix, algorithm, seed) for seed in range(5)]
    if None in steps:
        return Figure(None, note="misses the target", is_timed=False)
    return Figure(float(np.mean(steps)), note=", ".join(map(str, steps)), is_timed=False)


def _steps(matrix: Any, algorithm: str, seed: int) -> int | None:
    """Return the first step at which any learning rate reaches the target; all run at once."""
    rng, workers = np.random.default_rng(seed), len(matrix)
    inputs = rng.standard_normal((workers, SAMPLES, FEATURES))
    models = rng.standard_normal((FEATURES, 1)) + rng.standard_normal((workers, FEATURES, 1))
    labels = inputs @ models
    optimum = np.linalg.lstsq(inputs.reshape(-1, FEATURES), labels.reshape(-1, 1))[0]
    is_tracking = algorithm == "gradient_tracking"
    target = (1e-6 if is_tracking else 1e-2) * (optimum**2).sum()

    def gradient(x: Any) -> Any:
        rows = np.arange(SAMPLES) if is_tracking else rng.permutation(SAMPLES)[:BATCH]
        return inputs[:, rows].swapaxes(1, 2) @ (inputs[:, rows] @ x - labels[:, rows]) / len(rows)

    x = np.zeros((workers, FEATURES, len(LEARNING_RATES)))
    direction = local = gradient(x)
    with np.errstate(over="ignore", invalid="ignore"):  # Large learning rates diverge.
        for step in range(1, MAX_STEPS + 1):
            x = np.tensordot(matrix, x, 1) - LEARNING_RATES * direction
            if (((x - optimum) ** 2).sum(axis=1).mean(axis=0) <= target).any():
                return step
            previous, local = local, gradient(x)
            tracked = np.tensordot(matrix, direction, 1) - previous if is_tracking else 0
            direction = tracked + local
    return None


def _chain(nodes: int, limit: float) -> Case:
    """Fastest mixing Markov chains on random 4-regular graphs, as mixingmatrix publishes them."""
    asked = {**_family("random_regular", [nodes, 4]), "objective": "fmmc"}
    contenders = {
        "topoplan": partial(solve, asked, "auto", limit),
        **{
            f"mixingmatrix, {x}": partial(_mixingmatrix, asked, x, limit)
            for x in ("auto", "smoothing")
        },
        "Metropolis": partial(solve, asked, "metropolis"),
    }
    return Case("Markov chain, random 4-regular", f"{nodes} workers", contenders)


def _large(name: str, data: dict[str, Any]) -> Case:
    asked = {**data, "objective": "fastest_mixing"}
    contenders = {"topoplan": partial(solve, asked), "uniform": partial(solve, asked, "uniform")}
    if name.startswith("grid"):
        # The optimum of a grid is known; this is what the method for any large network makes of it.
        contenders["topoplan, unfolding"] = partial(solve, asked, "unfolding")
    return Case(f"fastest mixing, {name}", _size(asked), contenders)


def _written(folder: Path, columns: dict[str, Any], **fields: Any) -> Path:
    """Return the file of an instance whose edges stand in a side-car."""
    np.savez(folder / "edges.npz", **columns)
    nodes, path = int(columns["b"].max()) + 1, folder / "instance.json"
    topology = {"kind": "graph", "nodes": nodes, "edge_table": {"file": "edges.npz"}}
    path.write_text(json.dumps({**HEAD, "name": "large", "topology": topology, **fields}))
    return path


def _delaunay(folder: Path, nodes: int, objective: str, limit: float) -> Case:
    """The triangulation of uniform random points, one exchange per worker where that counts."""
    from scipy.spatial import Delaunay

    corners = Delaunay(np.random.default_rng(0).random((nodes, 2))).simplices
    a, b = np.unique(np.sort(corners[:, [0, 1, 1, 2, 0, 2]].reshape(-1, 2)), axis=0).T
    budget = {} if objective == "fewest_messages" else {"node": 1}
    path = _written(folder, {"a": a, "b": b}, objective=objective, budget=budget)
    contenders = {"topoplan": partial(solve, path, "auto", limit)}
    contenders |= {rule: partial(solve, path, rule) for rule in ("uniform", "metropolis")}
    if objective == "fastest_mixing" and nodes <= 10_000:
        contenders["mixingmatrix"] = partial(_chain_as_rates, path, limit)
    return Case(f"{objective.replace('_', ' ')}, Delaunay", f"{nodes:,} workers", contenders)


def _chain_as_rates(path: Path, limit: float) -> Figure:
    """The weights of mixingmatrix's Markov chain are rates of one exchange per worker."""
    import mixingmatrix
    import networkx as nx

    view = pl.load(path).view  # type: ignore[attr-defined]
    graph = nx.empty_graph(view.nodes)
    graph.add_edges_from(view.ends.tolist())
    found = mixingmatrix.solve(graph, time_limit=limit)
    rate = np.maximum(np.asarray(found.weights.tocsr()[tuple(view.ends.T)]).ravel(), 0.0)
    return Figure(
        fiedler(view.nodes, view.ends, scale_to_limits(view, rate))[0], None, found.status
    )


def _tree(folder: Path, nodes: int) -> Case:
    """The best spanning tree of a complete network with rates between 1 and 100."""
    a, b = np.triu_indices(nodes, 1)
    columns = {"a": a, "b": b, "max_rate": np.random.default_rng(0).uniform(1, 100, len(a))}
    path = _written(folder, columns, objective="edge_selection", budget={"edges": nodes - 1})
    view = pl.load(path).view  # type: ignore[attr-defined]
    contenders: dict[str, Callable[[], Figure]] = {
        "topoplan": partial(solve, path, "auto", TREE_LIMIT),
        "greedy star": lambda: Figure(greedy_star(view)),
    }
    return Case("best tree, complete network", f"{nodes:,} workers", contenders)


def greedy_star(view: Any, tried: int = 4) -> float:
    """Return lambda_2 of the best star after its slowest leaf has been moved as long as that helps.

    The leaf tries the other leaves of the centre that give it the way of least resistance.
    """
    nodes = np.arange(view.nodes)
    rate = np.full((view.nodes, view.nodes), np.inf)
    rate[tuple(view.ends.T)] = rate[tuple(view.ends.T[::-1])] = view.max_rate
    centre = int(rate.min(axis=1).argmax())

    def judged(parent: Any) -> tuple[float, Any, Any]:
        ends = np.stack([nodes, parent], axis=1)[nodes != centre]
        return *fiedler(view.nodes, ends, rate[tuple(ends.T)]), parent

    value, vector, parent = judged(np.full(view.nodes, centre))
    while True:
        is_leaf = ~np.isin(nodes, parent)
        leaf = int((abs(vector) * is_leaf).argmax())
        free = np.flatnonzero(is_leaf & (parent == centre) & (nodes != leaf))
        # The edge to the centre then carries two workers.
        near = free[np.argsort(1 / rate[leaf, free] + 2 / rate[centre, free])[:tried]]
        moves = (judged(np.where(nodes == leaf, peer, parent)) for peer in [*near, centre])
        best = max(moves, key=lambda move: move[0])
        if best[0] <= value * (1 + 1e-9):
            return value
        value, vector, parent = best


def _backbone() -> Case:
    """The backbone of the world with 3,815 nodes, from the package topohub (extra `benchmarks`)."""
    contenders = {"topoplan": partial(_world, "auto"), "uniform": partial(_world, "uniform")}
    return Case("fastest mixing, topohub backbone", "3,815 workers", contenders)


def _world(method: str) -> Figure:
    import topohub  # noqa: F401  # A missing package is told by the driver.

    options = {"problem": "gossip_rates", "objective": "fastest_mixing"}
    return solve(dict(pl.import_("topohub", "backbone/world", options)), method)


def _size(data: dict[str, Any]) -> str:
    return f"{pl.load(data).view.nodes:,} workers"  # type: ignore[attr-defined]


def _cvxpy(data: dict[str, Any], backend: str) -> Figure:
    """Solve max s, L(p) >= s on the space orthogonal to 1, p >= 0, sum p = 1."""
    import cvxpy as cp

    view = pl.load(data).view  # type: ignore[attr-defined]
    if view.nodes > LARGEST_DENSE:
        return Figure(None, None, "too large")
    columns = np.zeros((view.nodes, view.edges))
    place = np.arange(view.edges)
    columns[view.ends[:, 0], place], columns[view.ends[:, 1], place] = 1, -1
    laplacian = sparse.csc_array(khatri_rao(columns, columns))
    centring = np.eye(view.nodes) - 1 / view.nodes
    rate, level = cp.Variable(view.edges, nonneg=True), cp.Variable()
    matrix = cp.reshape(laplacian @ rate, centring.shape, order="F")
    cone = matrix + 1 / view.nodes - level * centring >> 0
    # Rates near 1 suit the solvers; SCS would by default stop short of the digits that count.
    problem = cp.Problem(cp.Maximize(level), [cone, cp.sum(rate) == view.edges])
    problem.solve(solver=backend, **({"eps": 1e-8} if backend == "SCS" else {}))
    plan = np.maximum(rate.value, 0)
    value = np.linalg.eigvalsh(columns * (plan / plan.sum()) @ columns.T)[1]
    values, vectors = np.linalg.eigh(cone.dual_value)
    points = centring @ (vectors * np.sqrt(np.maximum(values, 0)))
    ends = points[view.ends[:, 0]] - points[view.ends[:, 1]]
    bound = (ends**2).sum(axis=1).max() / (points**2).sum()
    return Figure(float(value), float(bound), "bound from its dual")


def _mixingmatrix(data: dict[str, Any], method: str, limit: float) -> Figure:
    view = pl.load(data).view  # type: ignore[attr-defined]
    return mixingmatrix_chain(view, method, limit)


def mixingmatrix_chain(view: Any, method: str, limit: float | None) -> Figure:
    """Run a method of mixingmatrix on a loaded graph; recompute the radius from its weights."""
    import mixingmatrix
    import networkx as nx

    graph = nx.Graph(view.ends.tolist())
    found = mixingmatrix.solve(graph, method, time_limit=limit)
    matrix = found.weights.toarray()
    radius = abs(np.linalg.eigvalsh(matrix - 1 / view.nodes)).max()
    return Figure(float(radius), note=found.status, word=float(radius - found.certified_gap))
