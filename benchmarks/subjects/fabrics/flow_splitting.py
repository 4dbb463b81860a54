"""Flow splitting: completion time on synthetic fabrics, peak link load on SNDlib networks.

ECMP, WCMP and Ethereal are our implementations. The LP (HiGHS, interior point) and the CP-SAT
models are our own formulations. CP-SAT runs on fat-trees with one thread and no presolve, and for
routes per target with 8 workers and its defaults. [`external_tools`](external_tools.md) compares
with NetGraph.
"""

from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import yaml

import planner as pl
from benchmarks.support.driver import ROOT
from benchmarks.support.timing import Case, Figure
from planner.models.flow_splitting.network.traffic import nic_load

INSTANCES = ROOT / "instances" / "flow_splitting"
RATE = "400 Gbit/s"


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    sizes = [(64, 64, 32)] if quick else [(16, 16, 16), (64, 64, 32), (1024, 64, 64)]
    for leaves, hosts, spines in sizes:
        yield _collective("all_to_all", "direct", leaves, hosts, spines)
        yield _collective("all_reduce", "halving_doubling", leaves, hosts, spines)
    for leaves, spines in [(16, 16), (32, 32)] if quick else [(16, 16), (32, 32), (64, 32)]:
        yield _irregular(leaves, spines)
    for radix in [8] if quick else [8, 16, 32]:
        yield _fat_tree(radix, "whole", 0.0)
        yield _fat_tree(radix, "free", 0.01)
    for leaves in [8] if quick else [8, 32]:
        yield _clos_as_graph(leaves, "free")
        yield _clos_as_graph(leaves, "whole")
    for leaves in [16] if quick else [16, 128]:
        yield _per_target(leaves)
    yield _fluid(4 if quick else 20)
    for name in ["a2av_1024", "uniform_2048x64_failures"]:
        yield Case("shipped", name, {"topoplan": partial(solve, INSTANCES / f"{name}.yaml")})
    for name in (
        ["abilene", "germany50"] if quick else ["abilene", "polska", "nobel_us", "germany50"]
    ):
        yield _backbone(name)


def solve(data: dict[str, Any] | Path, method: str = "auto") -> Figure:
    """Return what one of our methods reaches."""
    result = pl.solve(data, method)
    subflows = result.metrics.get("parts")
    note = result.method if subflows is None else f"{result.method}, {subflows} subflows"
    return Figure.of(result, note)


def fabric(leaves: int, hosts: int, spines: int, **more: Any) -> dict[str, Any]:
    """Return the topology of a fabric with one rate throughout."""
    shape = {"leaves": leaves, "spines": spines, "hosts_per_leaf": hosts}
    return {"kind": "leaf_spine", **shape, "link_rate": RATE, **more}


def instance(name: str, topology: dict[str, Any], **workload: Any) -> dict[str, Any]:
    """Return the data of an instance."""
    head = {"problem": "flow_splitting", "schema_version": 1, "name": name}
    return {**head, "topology": topology, "workload": workload}


def _collective(operation: str, algorithm: str, leaves: int, hosts: int, spines: int) -> Case:
    collective = {"operation": operation, "algorithm": algorithm, "size": "64 MB"}
    topology = fabric(leaves, hosts, spines, nic_rate=RATE)
    data = instance(f"{operation} {algorithm}", topology, collective=collective)
    contenders = {"topoplan": partial(solve, data)}
    if leaves * hosts <= 4096 and algorithm != "direct":
        contenders["ECMP"] = partial(solve, data, "ecmp")
        contenders["Ethereal (reimplemented)"] = partial(solve, data, "ethereal")
    return Case(f"{operation}, {algorithm}", f"{leaves * hosts} hosts", contenders)


def _irregular(leaves: int, spines: int) -> Case:
    """A step of a mixture of experts: skewed demand between all leaves, a few links down."""
    rng = np.random.default_rng(2024)
    demand = rng.gamma(0.5, 1.0, (leaves, leaves))
    np.fill_diagonal(demand, 0.0)
    down = {(int(a), int(b)) for a, b in rng.integers(0, (leaves, spines), (leaves // 4, 2))}
    failed = [{"leaf": f"leaf{a}", "spine": f"spine{b}"} for a, b in sorted(down)]
    topology = {**fabric(leaves, 0, spines), "link_rate": 1, "failed_links": failed}
    del topology["hosts_per_leaf"]
    data = instance("irregular", topology, demands={"matrix": demand.tolist()})
    data["units"] = "normalised"
    contenders = {
        "topoplan": partial(solve, data),
        "Ethereal (reimplemented)": partial(solve, data, "ethereal"),
    }
    contenders["WCMP, 4,096 entries"] = partial(solve, data, "wcmp")
    if leaves <= 32:
        contenders["plain LP (scipy, HiGHS)"] = partial(_plain_lp, demand, down, spines)
    return Case("irregular demand, failed links", f"{leaves} x {spines}", contenders)


def _plain_lp(demand: np.ndarray, down: set[tuple[int, int]], spines: int) -> Figure:
    """Solve the flow LP with one variable per pair and spine."""
    from scipy.optimize import linprog
    from scipy.sparse import coo_array, hstack

    leaves = len(demand)
    up = np.ones((leaves, spines))
    for leaf, spine in down:
        up[leaf, spine] = 0.0
    source, target = np.nonzero(demand)
    pair = np.repeat(np.arange(len(source)), spines)
    spine = np.tile(np.arange(spines), len(source))
    usable = (up[source[pair], spine] > 0) & (up[target[pair], spine] > 0)
    pair, spine = pair[usable], spine[usable]
    column = np.arange(len(pair))
    links = leaves * spines
    row = np.concatenate([source[pair] * spines + spine, links + target[pair] * spines + spine])
    load = coo_array((np.ones(2 * len(pair)), (row, np.tile(column, 2))), (2 * links, len(pair)))
    theta = coo_array(-np.tile(up.ravel(), 2)[:, None])
    serve = coo_array((np.ones(len(pair)), (pair, column)), (len(source), len(pair) + 1))
    cost = np.zeros(len(pair) + 1)
    cost[-1] = 1.0
    solved = linprog(
        cost,
        A_ub=hstack([load, theta]),
        b_ub=np.zeros(2 * links),
        A_eq=serve,
        b_eq=demand[source, target],
        method="highs-ipm",
    )
    return Figure(float(solved.fun), note=f"{len(pair)} variables", word=solved.fun)


def _fat_tree(radix: int, splitting: str, share: float) -> Case:
    """A random ring through all hosts of a full fat-tree, a share of whose uplinks is down."""
    rng, half = np.random.default_rng(2024), radix // 2
    down = rng.choice(radix * half**2, int(share * radix * half**2), replace=False)
    failed = [{"leaf": f"leaf{at // half}", "spine": f"spine{at % half}"} for at in down]
    core = {"kind": "fat_tree", "pods": radix, "cores_per_spine": half, "core_rate": RATE}
    topology = fabric(radix * half, half, half, nic_rate=RATE, failed_links=failed, **core)
    ranks = [f"host{at}" for at in rng.permutation(radix * half**2)]
    # A message takes a link for a second.
    ring = {"algorithm": "ring", "ranks": ranks, "size": f"{50 * len(ranks)} GB", "step": 0}
    data = instance(
        "tree", topology, splitting=splitting, collective={"operation": "all_gather", **ring}
    )
    contenders = {"topoplan": partial(solve, data), "ECMP": partial(solve, data, "ecmp")}
    if radix <= 16:
        name = "CP-SAT" if splitting == "whole" else "plain LP (scipy, HiGHS)"
        contenders[name] = partial(_all_paths, pl.load(data).view)
    return Case(f"fat-tree, {splitting}, {len(down)} links down", f"{len(ranks)} hosts", contenders)


def _all_paths(view: Any) -> Figure:
    """Minimise the flows on a link with one variable per flow and path, for 20 s at most."""
    from ortools.sat.python import cp_model
    from scipy.optimize import linprog
    from scipy.sparse import csr_array, hstack

    from planner.models.flow_splitting.network.routes import Routes

    routes = Routes(view.fabric, view.steps[0].flows)
    links = routes.every(routes.flows_to_route)
    flow, route = np.nonzero(routes.rate[links].min(axis=0))
    path, links = np.arange(len(flow)), links[:, flow, route].ravel()
    load = csr_array((np.ones(len(links)), (links, np.tile(path, 4))))[2:]
    serve = csr_array((np.ones(len(path)), (flow, path)), (flow[-1] + 1, len(path) + 1))
    if view.splitting == "free":
        rows = (
            hstack([load, -np.ones((load.shape[0], 1))]),
            np.zeros(load.shape[0]),
            serve,
            np.ones(serve.shape[0]),
        )
        found = linprog(
            np.append(0 * path, 1), *rows, method="highs-ipm", options={"time_limit": 20}
        )
        if not found.success:
            return Figure(None, note="no plan")
        return Figure(found.fun, note=f"{(found.x[:-1] > 1e-9).sum()} subflows", word=found.fun)
    model, solver = cp_model.CpModel(), cp_model.CpSolver()
    taken, most = [model.new_bool_var("") for _ in path], model.new_int_var(1, len(path), "")
    for row in serve.tolil().rows:
        model.add_exactly_one(taken[at] for at in row)
    for row in load.tolil().rows:
        model.add(sum(taken[at] for at in row) <= most)
    model.minimize(most)
    solver.parameters.max_time_in_seconds, solver.parameters.num_workers = 20, 1
    solver.parameters.linearization_level = solver.parameters.symmetry_level = 0
    solver.parameters.cp_model_presolve = False
    is_found = solver.solve(model) in (cp_model.OPTIMAL, cp_model.FEASIBLE)
    return Figure(solver.objective_value if is_found else None, word=solver.best_objective_bound)


def _per_target(leaves: int) -> Case:
    """A training job on shuffled servers with 8 NICs and some links down, as routes per target."""
    rng, hosts, spines = np.random.default_rng(2024), 32, 16
    down = rng.choice(leaves * spines, leaves // 8, replace=False)
    failed = [{"leaf": f"leaf{at // spines}", "spine": f"spine{at % spines}"} for at in down]
    ports = np.arange(leaves * hosts).reshape(-1, 8)
    servers = {f"node{at}": [f"host{port}" for port in own] for at, own in enumerate(ports)}
    topology = fabric(leaves, hosts, spines, nic_rate=RATE, failed_links=failed, servers=servers)
    sizes = {"data_size": "10 GB", "pipeline_size": "2 GB", "expert_size": "4 GB"}
    job = {"hosts": rng.permutation(list(servers)).tolist(), "pipeline": 8, "expert_group": 8}
    data = instance("job", topology, routes="per_target", training=job | sizes)
    contenders = {"topoplan": partial(solve, data), "CP-SAT": partial(_plain_routes, data)}
    return Case("routes per target, training job", f"{ports.size} hosts", contenders)


def _plain_routes(data: dict[str, Any]) -> Figure:
    """Choose a spine per leaf and target with one Boolean each, for 20 s at most."""
    from ortools.sat.python import cp_model

    view, model, solver = pl.load(data).view, cp_model.CpModel(), cp_model.CpSolver()
    assert view.fabric is not None
    works, rate = view.fabric.up[:, :, 0] > 0, view.fabric.up.max()
    routes: dict[tuple[int, int], dict[int, Any]] = {}
    times, unit = [], 1e9 / 7  # Every flow is a whole number of these bytes.
    for step in view.steps:
        flows, loads = step.flows, defaultdict(list)
        for flow in flows.crossing_ids:
            a, b = flows.source[flow], flows.target[flow]
            if (key := (a, flows.target_host[flow])) not in routes:
                routes[key] = {
                    at: model.new_bool_var("") for at in np.flatnonzero(works[a] & works[b])
                }
                model.add_exactly_one(routes[key].values())
            for spine, taken in routes[key].items():
                for link in (("up", a, spine), ("down", b, spine)):
                    loads[link].append(round(flows.size[flow] / unit) * taken)
        nic = round(nic_load(flows) / unit)
        times.append(model.new_int_var(nic, 10**6, ""))
        for load in loads.values():
            model.add(sum(load) <= times[-1])
    model.minimize(sum(times))
    solver.parameters.max_time_in_seconds, solver.parameters.num_workers = 20, 8
    if solver.solve(model) not in (cp_model.OPTIMAL, cp_model.FEASIBLE):
        return Figure(None, note="no plan")
    seconds = unit / rate
    return Figure(solver.objective_value * seconds, word=solver.best_objective_bound * seconds)


def _clos_as_graph(leaves: int, splitting: str) -> Case:
    """A shift on a leaf-spine fabric with a link down, and the same network as a graph."""
    spines = 16
    hosts = range(leaves * spines)
    flows = [
        {"from": f"host{host}", "to": f"host{(host + 24) % len(hosts)}", "size": "1 GB"}
        for host in hosts
    ]
    down = [{"leaf": "leaf0", "spine": "spine0"}]
    cables = [(f"leaf{a}", f"spine{b}") for a in range(leaves) for b in range(spines) if a or b]
    cables += [(f"host{host}", f"leaf{host // spines}") for host in hosts]
    topologies = {
        "topoplan": {
            "kind": "graph",
            "link_rate": RATE,
            "nodes": sorted({node for cable in cables for node in cable}),
            "links": [{"a": a, "b": b} for a, b in cables],
        },
        "topoplan, as leaf_spine": fabric(leaves, spines, spines, nic_rate=RATE, failed_links=down),
    }
    contenders = {
        name: partial(solve, instance("clos", topology, splitting=splitting, flows=flows))
        for name, topology in topologies.items()
    }
    return Case(f"Clos network as a graph, {splitting}", f"{len(hosts)} hosts", contenders)


def _fluid(leaves: int) -> Case:
    """Hashed flows of different sizes between all hosts, followed to their ends."""
    rng, hosts = np.random.default_rng(2024), range(16 * leaves)
    pairs = [(f"host{a}", f"host{b}") for a in hosts for b in hosts if a != b]
    flows = [{"from": a, "to": b, "size": f"{rng.integers(1, 10**6)} B"} for a, b in pairs]
    loaded = pl.load(
        instance("fluid", fabric(leaves, 16, 16, nic_rate=RATE), flows=flows, fluid=True)
    )

    def follow() -> Figure:
        metrics = pl.solve(loaded, "ecmp", options={"draws": 1}).metrics
        return Figure(metrics["fluid_time"], None, metrics["fluid_rates"])

    return Case("fluid times", f"{len(flows)} flows", {"topoplan": follow})


def _backbone(name: str) -> Case:
    data = yaml.safe_load((INSTANCES / f"sndlib_{name}.yaml").read_text(encoding="utf-8"))
    contenders = {"topoplan": partial(solve, data), "ECMP": partial(solve, data, "ecmp")}
    return Case("SNDlib", name, contenders)
