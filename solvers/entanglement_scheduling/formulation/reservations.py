"""Standing reservations as a multiple-choice, multidimensional knapsack: an ILP in PuLP.

A candidate is a set of reservations that together meet one demand's rate and fidelity. The
candidates are enumerated beforehand, and the program only chooses among them.

Sets and data
    j          demands, with value v_j
    k          candidates of j, which hold h_jkn memories at node n
    n          nodes, each with at least C_n qubits (`network.minimum`)
    b          shared bursts of at most L_b memories. A candidate has m_jkb memories in b, and
               tolerates t_jk others there.
    S          spare qubits, which may go to any node; 0 without a `qubit_budget`

Variables
    admitted   a_j in {0, 1}, and 1 for a mandatory demand
    candidate  x_jk in {0, 1}
    qubits     q_n >= C_n, an integer
    load       l_b >= 0

Objective
    maximise sum_j v_j a_j

Constraints
    1. admission  a_j = sum_k x_jk
    2. memories   sum_jk h_jkn x_jk <= q_n
    3. budget     sum_n q_n <= sum_n C_n + S
    4. bursts     l_b = sum_jk m_jkb x_jk, and l_b <= L_b - sum_k max(0, L_b - m_jkb - t_jk) x_jk
                  for each j, so that a chosen candidate has at most t_jk other memories beside it
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.costs.bursts import largest_burst
from planner.models.entanglement_scheduling.costs.reservations import Candidate, candidates_of
from planner.models.entanglement_scheduling.view import View
from planner.solvers.engines.names import name_variables


@dataclass(frozen=True, slots=True)
class ReservationModel:
    """The ILP with its variables, whose keys are the names of demands and nodes."""

    model: Any
    admitted: dict[str, Any] = field(default_factory=dict)
    candidate: dict[tuple[str, int], Any] = field(default_factory=dict)
    """The variables x_jk, by demand and position in that demand's `candidates`."""
    qubits: dict[str, Any] = field(default_factory=dict)
    candidates: dict[str, list[Candidate]] = field(default_factory=dict)
    """The data: each demand's candidates."""
    memories: dict[tuple[str, str], Any] = field(default_factory=dict)
    """Per demand and node, the expression sum_k h_jkn x_jk."""
    constraints: dict[str, dict[str, Any]] = field(default_factory=dict)
    """Name of a constraint family -> its row for each demand or node."""


def build_model(view: View, value: FloatArray) -> ReservationModel:
    """Return the ILP for the objective coefficients `value`, (demands,)."""
    from planner.solvers.engines.pulp_model import Problem, pulp

    ilp = ReservationModel(Problem("reservations", pulp.LpMaximize))
    _add_variables(ilp, view)

    add_admission(ilp)
    add_memories(ilp)
    add_budget(ilp, view.network)
    add_bursts(ilp, view)

    ilp.model.setObjective(pulp.lpDot(value.tolist(), list(ilp.admitted.values())))
    return ilp


def add_admission(ilp: ReservationModel) -> None:
    """(1) An admitted demand takes exactly one of its candidates."""
    import pulp

    rows = {}
    for j, candidates in ilp.candidates.items():
        chosen = pulp.lpSum(ilp.candidate[j, k] for k in range(len(candidates)))
        rows[j] = chosen == ilp.admitted[j]
    _add_rows(ilp, "admission", rows)


def add_memories(ilp: ReservationModel) -> None:
    """(2) The chosen candidates hold no more memories at a node than it has qubits."""
    import pulp

    rows = {}
    for node, qubits in ilp.qubits.items():
        rows[node] = pulp.lpSum(ilp.memories[j, node] for j in ilp.admitted) <= qubits
    _add_rows(ilp, "memories", rows)


def add_budget(ilp: ReservationModel, network: Network) -> None:
    """(3) All nodes together have no more qubits than the budget."""
    import pulp

    budget = int(network.minimum.sum()) + network.spare_qubits
    ilp.model.addConstraint(pulp.lpSum(ilp.qubits.values()) <= budget, "budget")


def add_bursts(ilp: ReservationModel, view: View) -> None:
    """(4) A burst has no more other memories than each of its candidates tolerates."""
    from planner.solvers.engines.pulp_model import weighted_sum

    memories = defaultdict(list)
    excluded: defaultdict[Any, dict[str, list[Any]]] = defaultdict(dict)  # By burst and demand.
    for (j, k), chosen in ilp.candidate.items():
        claim = ilp.candidates[j][k].claim
        for burst, own in claim.memories.items():
            memories[burst].append((chosen, own))
            too_many = largest_burst(view, burst) - own - claim.tolerated
            if too_many > 0:
                excluded[burst].setdefault(j, []).append((chosen, too_many))

    for b, burst in enumerate(sorted(excluded)):
        load = ilp.model.add_variable(f"l{b}", lowBound=0)
        ilp.model.addConstraint(weighted_sum(memories[burst]) == load, f"burst{b}")
        for number, terms in enumerate(excluded[burst].values()):
            row = load + weighted_sum(terms) <= largest_burst(view, burst)
            ilp.model.addConstraint(row, f"burst{b}_{number}")


def _add_variables(ilp: ReservationModel, view: View) -> None:
    from planner.solvers.engines.pulp_model import weighted_sum

    model, network = ilp.model, view.network
    for j, demand in enumerate(view.demands):
        candidates = list(candidates_of(view, j))
        ilp.candidates[demand.name] = candidates
        chosen = [model.add_variable(f"x{j}_{k}", cat="Binary") for k in range(len(candidates))]
        ilp.candidate.update({(demand.name, k): x for k, x in enumerate(chosen)})
        ilp.admitted[demand.name] = model.add_variable(
            f"a{j}", lowBound=int(demand.mandatory), upBound=1, cat="Integer"
        )

        for node, node_name in enumerate(network.names):
            terms = [
                (x, int(candidate.held[node]))
                for x, candidate in zip(chosen, candidates, strict=True)
                if candidate.held[node]
            ]
            ilp.memories[demand.name, node_name] = weighted_sum(terms)

    for node, node_name in enumerate(network.names):
        minimum = int(network.minimum[node])
        ilp.qubits[node_name] = model.add_variable(f"q{node}", lowBound=minimum, cat="Integer")


def _add_rows(ilp: ReservationModel, name: str, rows: dict[str, Any]) -> None:
    """Add a family of constraints to the model, each named after the family and its key."""
    ilp.constraints[name] = {key: ilp.model.addConstraint(row) for key, row in rows.items()}
    name_variables({name: ilp.constraints[name]})  # It names constraints as well as variables.
