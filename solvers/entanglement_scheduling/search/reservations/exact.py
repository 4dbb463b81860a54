"""The ILP of standing reservations, and the LP-based branch and bound that certifies its bound."""

from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import PlanWarning
from planner.models.base.rounding import COMBINATORIAL
from planner.models.entanglement_scheduling.costs.reservations import (
    SCOPE,
    Candidate,
    candidates_of,
    nodes_of,
)
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.objective import UNITS
from planner.models.entanglement_scheduling.evaluation.reservations import evaluate_reservations
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import ReservationPlan
from planner.models.entanglement_scheduling.proofs.branching import Fixings
from planner.models.entanglement_scheduling.proofs.certificate import MemoryCertificate
from planner.models.entanglement_scheduling.proofs.diagnosis.reservations import mandatory_reasons
from planner.models.entanglement_scheduling.proofs.reservations import Knapsack
from planner.solvers.by_formulation import solve_model
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.highs import solve_lp
from planner.solvers.engines.names import name_variables
from planner.solvers.engines.pulp_arrays import put_values
from planner.solvers.entanglement_scheduling.common.answers import other_mode_warnings
from planner.solvers.entanglement_scheduling.common.sizes import refuses_reservations
from planner.solvers.entanglement_scheduling.search.bounds.branching import (
    INTEGRALITY_TOLERANCE,
    MAX_LEAVES,
)
from planner.solvers.entanglement_scheduling.search.reservations.greedy import (
    best_answer,
    initial_solution,
)
from planner.solvers.formulation import Builder, Formulation

ILP_SHARE, ILP_SECONDS = 0.7, 20.0
"""The ILP's share of a time limit, and its time without one."""
MAX_TREE_COLUMNS = 60_000
"""Most leaves times columns of a tree, which bounds the effort independently of the clock."""
_Key = tuple[str, int]


def _build(instance: EntanglementScheduling) -> Formulation:
    import pulp

    view, model = instance.view, pulp.LpProblem("reservations", pulp.LpMaximize)
    network, value = view.network, demand_values(view)
    admitted, chosen, candidates = {}, dict[_Key, Any](), dict[_Key, Candidate]()
    rows: dict[str, dict[str, Any]] = {"admission": {}, "memories": {}}
    memories, qubits = {}, {}
    for j, spec in enumerate(view.demands):
        own = {(spec.name, k): each for k, each in enumerate(candidates_of(view, j))}
        candidates |= own
        chosen |= {key: model.add_variable(f"x{j}_{key[1]}", cat="Binary") for key in own}
        admitted[spec.name] = model.add_variable(f"a{j}", int(spec.mandatory), 1, "Integer")
        rows["admission"][spec.name] = pulp.lpSum(chosen[key] for key in own) == admitted[spec.name]
        for node, name in enumerate(network.names):
            held = [(chosen[key], int(x.held[node])) for key, x in own.items() if x.held[node]]
            memories[spec.name, name] = pulp.LpAffineExpression(held)
    for node, name in enumerate(network.names):
        qubits[name] = model.add_variable(f"q{node}", int(network.minimum[node]), cat="Integer")
        rows["memories"][name] = pulp.lpSum(memories[j, name] for j in admitted) <= qubits[name]
    for family in name_variables(rows).values():
        model.extend(family.values())
    model += pulp.lpSum(qubits.values()) <= int(network.minimum.sum()) + network.spare, "budget"
    scale = float(value.max()) or 1.0
    model += pulp.lpDot((value / scale).tolist(), list(admitted.values()))

    def decode(values: FloatArray) -> ReservationPlan:
        put_values(model, values)
        taken = (each for key, each in candidates.items() if chosen[key].value() > 0.5)
        return ReservationPlan(reservations=tuple(x for each in taken for x in each.reservations))

    def route(candidate: Candidate) -> tuple[str, ...]:
        paths = (nodes_of(view, x)[:: -1 if x.reverse else 1] for x in candidate.reservations)
        return tuple(dict.fromkeys(network.names[node] for path in paths for node in path))

    variables = name_variables({"admitted": admitted, "candidate": chosen, "qubits": qubits})
    return Formulation(
        library="pulp",
        model=model,
        variables=variables | {"memories": memories},
        constraints=rows,
        data={"route": {key: route(each) for key, each in candidates.items()}},
        objective=instance.objective,
        unit=UNITS.get(instance.objective, "1"),
        scale=scale,
        accuracy="restriction",
        scope=SCOPE,
        bound_scope=SCOPE,
        decode=decode,
        warnings=partial(other_mode_warnings, instance, "standing reservations", "cp"),
        _fixed_choices=partial(_fixed_routes, instance),
    )


def _fixed_routes(
    instance: EntanglementScheduling, plan: ReservationPlan | None
) -> PlanWarning | None:
    """Warn that a rejected demand may need a route that `auto` has not selected."""
    rules = instance.protocols
    serves_all = plan is not None and len(plan.demand) == len(instance.view.demands)
    if serves_all or "auto" not in (rules.routes, rules.reservation_routes):
        return None
    message = (
        "The routes were chosen without the added constraints, and others may serve more. Set "
        "`protocols.routes` to a number, such as 20."
    )
    return PlanWarning(code="model-restricted", field="protocols.routes", message=message)


ILP = Builder(build=_build, refuses=refuses_reservations, takes_plan="mode")


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Improve the greedy plan by the ILP, and certify as much of its bound as a small tree can."""
    if (final := initial_solution(instance, run)) is not None:
        return final
    view, greedy = instance.view, run.incumbent or Answer()
    # The root's bound comes first, in case the ILP leaves no time.
    knapsack = Knapsack(view)
    root = _certify(knapsack, np.inf, run.part(0.5))
    run.report("solve", answer=replace(greedy, certificate=root))
    part = run.part(ILP_SHARE, ILP_SECONDS if run.remaining() is None else None)
    solved = solve_model(_build(instance), partial(evaluate_reservations, instance), part)
    best = best_answer(view, greedy.plan, solved.plan)
    reasons = mandatory_reasons(view) if solved.infeasible else ()
    answer = replace(solved, plan=best.plan, objective=best.objective, reasons=reasons, notes=())
    run.report("solve", answer=replace(answer, certificate=root), bound=answer.solver_bound)
    tree = _certify(knapsack, best.objective, run.part(0.5))
    return replace(answer, certificate=min(root, tree, key=lambda proof: proof.value))


class _Leaf(NamedTuple):
    bound: float
    fixings: Fixings
    duals: FloatArray
    branch: int | None
    """A column that is fractional in the leaf's LP."""


def _certify(knapsack: Knapsack, value: float | None, run: Run) -> MemoryCertificate:
    """Branch on the weakest leaf until none exceeds a plan's value, or all are infeasible."""
    from scipy import sparse

    network, (columns, nodes) = knapsack.network, knapsack.held.shape
    choice = sparse.coo_array((np.ones(columns), (knapsack.demand, np.arange(columns))))
    # Further variables: each node's spare qubits, and a penalised excess that keeps LPs feasible.
    blocks = [
        [knapsack.held.T, -sparse.eye_array(nodes), None],
        [None, np.ones((1, nodes)), -np.ones((1, 1))],
        [choice, None, None],
    ]
    matrix, once = sparse.block_array(blocks, format="csc"), np.ones(choice.shape[0])
    cost = np.r_[-knapsack.value, np.zeros(nodes), knapsack.penalty]
    unlimited = np.full(nodes + 1, np.inf)
    rows = np.r_[-unlimited, once], np.r_[network.minimum, network.spare, once]

    def relax(fixings: Fixings, duals: FloatArray) -> _Leaf:
        most, branch = np.r_[knapsack.allowed(fixings), unlimited], None
        lp = solve_lp(cost, matrix, *rows, np.zeros(len(cost)), most, run=run)
        if lp.duals is not None and lp.values is not None:
            duals, taken = np.maximum(0.0, -lp.duals[:nodes]), lp.values[:columns]
            fractional = np.flatnonzero(np.minimum(taken, 1 - taken) > INTEGRALITY_TOLERANCE)
            branch = next(iter(fractional.tolist()), None)  # Admissions come before routes.
        return _Leaf(knapsack.bound(fixings, duals), fixings, duals, branch)

    target = -knapsack.penalty if value is None else value * (1 + COMBINATORIAL)
    root = relax({}, np.zeros(nodes))
    leaves, most_leaves = [root], min(MAX_LEAVES, MAX_TREE_COLUMNS // columns)
    while leaves[-1].bound > target and len(leaves) < most_leaves and not run.stopping():
        _, fixings, duals, branch = leaves[-1]
        if branch is None:
            break
        leaves[-1:] = (relax(fixings | {branch: side}, duals) for side in (True, False))
        leaves.sort(key=lambda leaf: leaf.bound)
    leaves = leaves if leaves[-1].bound < root.bound else [root]
    return MemoryCertificate(
        value=leaves[-1].bound,
        admitted=tuple(tuple(k for k in leaf.fixings if leaf.fixings[k]) for leaf in leaves),
        left_out=tuple(tuple(k for k in leaf.fixings if not leaf.fixings[k]) for leaf in leaves),
        price=np.stack([leaf.duals for leaf in leaves]),
    )
