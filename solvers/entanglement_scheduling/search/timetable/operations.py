"""The method `operations`: schedules the single operations of entanglement protocols by CP-SAT.

A protocol generates an entangled pair on each link of a path, and joins these pairs by swaps.

Other methods choose among fixed candidate protocols. This one lets CP-SAT time every generation and
every swap on the k shortest paths of each demand, subject to the fidelity after decoherence. The
protocols have no distillation, and repeat strictly periodically. Since they need not be candidates,
the result is compared with the bound that holds for any protocol.
"""

import math
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    Link,
    Operation,
    Protocol,
    SchedulePlan,
    Swap,
)
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.models.entanglement_scheduling.protocols.physics import reaches
from planner.models.entanglement_scheduling.protocols.quality import Quality, assess
from planner.models.entanglement_scheduling.protocols.routes import routes_of
from planner.models.entanglement_scheduling.protocols.validity import length_of
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.common.answers import admits_mandatory
from planner.solvers.entanglement_scheduling.common.root_bounds import (
    CertifiedBound,
    any_protocol_bound,
)
from planner.solvers.entanglement_scheduling.formulation.operations import (
    OperationModel,
    RouteVariables,
    set_objective,
)

TimedProtocols = dict[int, tuple[Protocol, int]]
"""Demand -> protocol and slot of its first operation."""


def protocol_of(view: View, route: RouteVariables, values: FloatArray) -> tuple[Protocol, int]:
    """Return a route's protocol in a solution, and the slot of its first operation.

    `route` holds the CP-SAT variables of one path: `start`, `setting` and `halves` by link, and the
    start of the `swap` at each inner node. `values` is the solution, by the index of the variable.
    """

    def value(variable: Any) -> int:
        return round(float(values[variable.index]))

    # There is one generation per link, and times count from the earliest. Exactly one of a link's
    # settings is chosen, which gives the duration. Each half (end) of the generated pair may be
    # moved to a storage qubit.
    first = min(value(start) for start in route.start)
    operations: list[Operation] = []
    for index, link in enumerate(route.links):
        setting = [value(literal) for literal in route.setting[index]].index(1)
        is_stored_at = {half.node: bool(value(half.stored)) for half in route.halves[index]}
        node_a, node_b = view.network.ends[link].tolist()
        operations.append(
            Link(
                start=value(route.start[index]) - first,
                duration=view.network.settings[link][setting].slots,
                link=link,
                setting=setting,
                stored=(is_stored_at[node_a], is_stored_at[node_b]),
            )
        )

    # Each swap extends the pair from the source by one link. Inputs are indices of operations,
    # and operation k is the generation on the path's link k.
    swap_slots = view.network.physics_on(route.links).swap_slots
    pair_from_source = 0
    for next_link, variable in enumerate(route.swap, start=1):
        start = value(variable) - first
        inputs = (pair_from_source, next_link)
        operations.append(Swap(start=start, duration=swap_slots, inputs=inputs))
        pair_from_source = len(operations) - 1
    return Protocol(operations=tuple(operations)), first


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the best schedule of swap-only protocols with free operation times."""
    from planner.solvers.engines.cpsat import solve_cpsat

    view = instance.view
    proof = any_protocol_bound(view, run)

    # The most slots for which a qubit may wait for its next operation; `None` for no limit.
    max_wait = run.options.get("waiting")
    builder = OperationModel(view, None if max_wait is None else int(max_wait))
    for demand in range(len(view.demands)):
        if run.stopping() is not None:
            return Answer(certificate=proof.certificate, stopped_by=run.stopping())
        for links, nodes in _paths(view, demand):
            builder.add_route(demand, links, nodes)
    model = builder.finish()
    scale = set_objective(builder)  # The factor that makes the objective an integer.

    def on_solution(values: FloatArray, objective: float, bound: float | None) -> None:
        answer = _answer(view, _decode(builder, values), proof)
        run.report("operations", answer=answer, bound=proof.bound)

    outcome = solve_cpsat(model, run=run, scale=scale, on_solution=on_solution)

    fields: dict[str, Any] = {
        "backends": outcome.backends,
        "stopped_by": outcome.stopped_by,
        "deterministic": run.budget.workers == 1 and outcome.stopped_by is None,
        "notes": ("Every protocol meets its fidelity with decoherence; repetitions are periodic.",),
    }
    is_model_infeasible = outcome.values is None and outcome.stopped_by is None
    if is_model_infeasible:
        fields["notes"] = (
            "The mandatory demands cannot be served by swaps alone under decoherence; "
            "`windows` also tries protocols with distillation.",
        )
    protocols = None if outcome.values is None else _decode(builder, outcome.values)
    return _answer(view, protocols, proof, **fields)


def _paths(view: View, demand: int) -> list[tuple[tuple[int, ...], tuple[int, ...]]]:
    """Return links and nodes of the paths that a demand may take."""
    spec, network = view.demands[demand], view.network
    assert spec.source is not None
    assert spec.target is not None
    paths = routes_of(network, spec.source, spec.target, view.instance.protocols.routes)
    return [(path, tuple(nodes_on(network, list(path), spec.source))) for path in paths]


def _decode(builder: OperationModel, values: FloatArray) -> TimedProtocols:
    """Return the protocols of a solution whose fidelity the evaluator confirms."""
    view = builder.view
    protocols = {}
    for route in builder.routes:
        if values[route.used.index] > 0.5:
            protocol, first = protocol_of(view, route, values)
            source, target, min_fidelity = view.demands[route.demand].ends_and_fidelity
            # `assess` returns a `Quality` only for a valid protocol.
            quality = assess(view.network, protocol, source, target)
            if isinstance(quality, Quality) and reaches(quality.decohered, min_fidelity):
                protocols[route.demand] = (protocol, first)
    return protocols


def _answer(
    view: View, protocols: TimedProtocols | None, proof: CertifiedBound, **fields: Any
) -> Answer:
    """Return the answer that repeats each protocol strictly periodically.

    It has no plan if there is no solution, or if a mandatory demand is missing.
    """
    if protocols is None or not admits_mandatory(view, protocols):
        return Answer(certificate=proof.certificate, **fields)

    admitted = sorted(protocols)
    index_of: dict[Protocol, int] = {}
    protocol_indices = []
    starts = [np.zeros(0, np.int64)]
    for demand in admitted:
        protocol, first = protocols[demand]
        protocol_indices.append(index_of.setdefault(protocol, len(index_of)))
        # The plan lists each repetition in the hyperperiod, after which the whole schedule repeats.
        starts.append(np.arange(first, view.hyperperiod, view.period[demand]))

    plan = SchedulePlan(
        demand=np.array(admitted, dtype=np.int64),
        start=np.concatenate(starts),
        protocol=np.array(protocol_indices, dtype=np.int64),
        protocols=tuple(index_of),
    )
    return Answer(
        plan=plan, objective=_objective(view, protocols), certificate=proof.certificate, **fields
    )


def _objective(view: View, protocols: TimedProtocols) -> float:
    """Return the objective value of the admitted demands."""
    name = view.instance.objective
    if name == "latency":
        return float(sum(length_of(protocol) for protocol, _ in protocols.values()))
    if name == "demands":
        return float(len(protocols))

    demands = [view.demands[index] for index in sorted(protocols)]
    if name == "throughput":
        return math.fsum(demand.rate for demand in demands)
    return math.fsum(demand.weight for demand in demands)
