"""The semidefinite program (SDP) of gossip rates and mixing weights, in CVXPY.

Sets and data
    i, j          the n workers
    e = {i, j}    the usable edges, with incidence vector b_e, cost c_e and exchange time t_e
    P             I - 11^T / n, the projection onto the vectors with sum zero
    M             the message size, doubled for half duplex
    C, k_i, f_i   the budgets `total`, `node` (or a worker's `concurrency`) and `clock`
    N_i, mu       the `nic_rate` of a worker, and `min_eigenvalue`
    l_e, u_e      the least and the greatest rate of an edge

Variables
    w_e           `rate`, `relative_rate` or `weight` of an edge; L = sum_e w_e b_e b_e^T
    q_ij >= 0     `calls` of worker i to its peer j, if workers have clocks
    r             `radius`, at least the spectral radius of P - L
    s             `connectivity`, at most the algebraic connectivity lambda_2
    a             `conductance`, at most 1 / R, where R is the largest effective edge resistance

Objective                             subject to
    fdla              min r           1-3            Xiao and Boyd (2004)
    fmmc              min r           1-4, 13        Boyd, Diaconis and Xiao (2004)
    fastest_mixing    max s           5, 8-14        Sun, Boyd, Xiao and Diaconis (2006)
    gradient_rate     max sqrt(a s)   5, 6, 8-14     Nabli and Oyallon (2023)
    fewest_messages   min c^T w       5-7, 13        Nabli and Oyallon (2023)
    total_resistance  min n tr L^+    8-14           Ghosh, Boyd and Saberi (2008)

Constraints, where A >> B means that A - B is positive semidefinite
     1  radius_upper     r P >> P - L
     2  radius_lower     P - L >> -r P
     3  min_eigenvalue   P - L >> mu P
     4  self_weight      sum_{e at i} w_e <= 1           for every worker
     5  connectivity     L >> s P
     6  resistance       b_e^T L^+ b_e <= 1 / a          for every edge, as second-order cones
     7  gradient_round   sqrt(a s) >= 1
     8  total            c^T w <= C
     9  node             sum_{e at i} t_e w_e <= k_i     for every worker
    10  nic              M sum_{e at i} w_e <= N_i       for every worker
    11  calls            w_e = q_ij + q_ji               for every edge
    12  clock            sum_j q_ij <= f_i               for every worker
    13  min_rate         w_e >= l_e                      for every edge
    14  max_rate         w_e <= u_e                      for every edge

Constraints 3, 8 to 12 and 14 exist only where the instance has such a limit. `scaling` gives the
unit of the variables and the basis of the matrices; `decoding` reads the solution.

Long rings are ill-conditioned, so Clarabel may report no bound for them.
"""

from collections.abc import Iterable
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.input.fields import ACCELERATED, SYNCHRONOUS
from planner.models.gossip_rates.laplacian.matrices import (
    dense_laplacian,
    edge_gram,
    incidence,
    pseudo_inverse,
)
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.limits import (
    BudgetRow,
    clock_rows,
    nic_rows,
    node_rows,
    total_rows,
)
from planner.solvers.gossip_rates.formulation.scaling import typical_rate, zero_sum_basis

BUDGETS = ("total", "node", "nic", "clock")
"""The constraints that several edges share. Each row is divided by its limit."""


def build(view: NetworkView) -> "GossipSdp":
    """Return the program of the instance's objective."""
    import cvxpy as cp

    sdp = GossipSdp(view)
    if view.objective in SYNCHRONOUS:  # `fdla` and `fmmc`, which choose mixing weights.
        radius_upper(sdp)
        radius_lower(sdp)
        min_eigenvalue(sdp)
    elif view.objective == "fewest_messages":
        min_rate(sdp)
        gradient_round(sdp)
    else:
        total(sdp)
        node(sdp)
        nic(sdp)
        clock(sdp)
        min_rate(sdp)
        calls(sdp)
        max_rate(sdp)

    if view.objective == "fmmc":
        min_rate(sdp)
        self_weight(sdp)
    if view.objective in ("fastest_mixing", "gradient_rate", "fewest_messages"):
        connectivity(sdp)
    if view.objective in ("gradient_rate", "fewest_messages"):
        resistance(sdp)

    constraints: list[Any] = []
    for by_index in sdp.constraints.values():
        constraints.extend(by_index.values())
    sdp.problem = cp.Problem(objective(sdp), constraints)
    return sdp


class GossipSdp:
    """The variables of one instance, and its constraints by name."""

    problem: Any
    """The `cvxpy.Problem`, which `build` sets."""

    def __init__(self, view: NetworkView) -> None:
        """Create the variables: one rate for each usable edge (`used`).

        For good conditioning, they count in multiples of a typical rate: w = `unit` * `rate`.
        """
        import cvxpy as cp

        self.view = view
        self.used = np.flatnonzero(view.usable)
        self.unit = typical_rate(view)
        self.constraints: dict[str, dict[int, Any]] = {}
        """Keyed by name, then by worker or position in `used`; a single constraint has index 0."""

        self.rate = cp.Variable(len(self.used), name="scaled_rate")
        if view.clock is not None:
            # A worker with a clock wakes at a limited rate, and then calls one peer. The vector has
            # q_ij of each edge (i, j), followed by q_ji of each edge.
            self.calls = cp.Variable(2 * len(self.used), name="scaled_calls")
        self.radius = cp.Variable(name="radius")
        self.connectivity = cp.Variable(name="connectivity")
        self.conductance = cp.Variable(name="conductance")
        # Column e has the current between the ends of e, and its energy, on each edge f.
        self.current = cp.Variable((len(self.used), len(self.used)), name="current")
        self.energy = cp.Variable((len(self.used), len(self.used)), name="energy")

        # L and P are both singular along the constant vector. With B the (n, n - 1) basis of the
        # vectors with sum zero, they are replaced by B^T L B and B^T P B = B^T B, and b_e by B^T
        # b_e.
        self.basis = zero_sum_basis(view)
        self.incidence = incidence(view.nodes, view.ends[self.used])
        self.projected_incidence = self.basis.T @ self.incidence
        self.laplacian = self.projected_incidence @ cp.diag(self.rate) @ self.projected_incidence.T
        # Rounding errors in place of zeros would make the matrices dense.
        self.projection = (self.basis.T @ self.basis).round(12)

        # L itself, (n, n), serves constraints 2 and 3, with I in place of P. They limit its
        # eigenvalues from above, so the eigenvalue 0 of the constant vector does no harm.
        self.full_laplacian = self.incidence @ cp.diag(self.rate) @ self.incidence.T

    def add(self, name: str, constraint: Any, index: int = 0) -> None:
        """Add a constraint, whose label in CVXPY is its name."""
        self.constraints.setdefault(name, {})[index] = constraint.set_label(name)

    def add_budgets(self, rows: Iterable[BudgetRow]) -> None:
        """Add the constraint weight @ w <= 1 for each row.

        A row has a weight for every edge, usable or not. Its `name` is the kind of budget and the
        worker that it limits.
        """
        for row in rows:
            name, worker = row.name
            self.add(name, (row.weight[self.used] * self.unit) @ self.rate <= 1, worker)

    def named(self, name: str) -> dict[int, Any]:
        """Return the constraints of a name by their index; empty if the program has none."""
        return self.constraints.get(name, {})

    def put_rates(self, rate: FloatArray) -> None:
        """Store values of `rate`, and the best values of the auxiliary variables for them."""
        nodes, ends = self.view.nodes, self.view.ends[self.used]
        self.rate.value = rate

        # A Laplacian with negative weights need not have the constant vector's eigenvalue as its
        # smallest, so that is moved to 1, where it does not affect the radius.
        laplacian = dense_laplacian(nodes, ends, rate)
        self.radius.value = np.abs(1 - np.linalg.eigvalsh(laplacian + 1 / nodes)).max()
        self.connectivity.value = np.linalg.eigvalsh(laplacian)[1]

        if self.view.objective in ACCELERATED:
            # Entry (f, e) is the voltage across f under a unit current between the ends of e.
            unit_voltage = edge_gram(pseudo_inverse(nodes, ends, rate), ends)
            self.conductance.value = 1 / unit_voltage.diagonal().max()
            voltage = self.conductance.value * unit_voltage
            self.current.value = rate[:, None] * voltage
            self.energy.value = self.current.value * voltage


def objective(sdp: GossipSdp) -> Any:
    """Return the objective, up to a constant factor."""
    import cvxpy as cp

    view = sdp.view
    if view.objective in SYNCHRONOUS:
        return cp.Minimize(sdp.radius)
    if view.objective == "fastest_mixing":
        return cp.Maximize(sdp.connectivity)
    if view.objective == "gradient_rate":
        return cp.Maximize(_gradient_rate(sdp))
    if view.objective == "total_resistance":
        return cp.Minimize(cp.tr_inv(sdp.laplacian))

    # The remaining objective is `fewest_messages`.
    cost = view.cost[sdp.used] / float(view.cost.mean())
    return cp.Minimize(cost @ sdp.rate)


def radius_upper(sdp: GossipSdp) -> None:
    """(1) No eigenvalue of P - L is above the radius."""
    sdp.add("radius_upper", sdp.laplacian - (1 - sdp.radius) * sdp.projection >> 0)


def radius_lower(sdp: GossipSdp) -> None:
    """(2) No eigenvalue of P - L is below minus the radius."""
    identity = np.eye(sdp.view.nodes)
    sdp.add("radius_lower", (1 + sdp.radius) * identity - sdp.full_laplacian >> 0)


def min_eigenvalue(sdp: GossipSdp) -> None:
    """(3) No eigenvalue of the mixing matrix is below the instance's `min_eigenvalue`."""
    if sdp.view.min_eigenvalue is None:
        return
    identity = np.eye(sdp.view.nodes)
    sdp.add("min_eigenvalue", (1 - sdp.view.min_eigenvalue) * identity - sdp.full_laplacian >> 0)


def self_weight(sdp: GossipSdp) -> None:
    """(4) Each worker keeps a non-negative weight for its own state."""
    sdp.add("self_weight", abs(sdp.incidence) @ sdp.rate <= 1)


def connectivity(sdp: GossipSdp) -> None:
    """(5) The algebraic connectivity is at least s."""
    sdp.add("connectivity", sdp.laplacian - sdp.connectivity * sdp.projection >> 0)


def resistance(sdp: GossipSdp) -> None:
    """(6) The effective resistance of each edge is at most 1 / a.

    By Thomson's principle, R_e is the least energy sum_f g_f^2 / w_f of a unit current g between
    the ends of e. So a current of size a, with the energy a^2 R_e, must need at most a.
    """
    import cvxpy as cp

    edges = len(sdp.used)
    current, energy = sdp.current, sdp.energy

    # Kirchhoff's law at the first worker follows from that at the others.
    grounded = sdp.incidence[1:]
    sdp.add("resistance", grounded @ current == sdp.conductance * grounded.toarray(), index=1)

    # current^2 <= rate * energy is the cone |(2 current, rate - energy)| <= rate + energy.
    rate = cp.outer(sdp.rate, np.ones(edges))
    sides = cp.vstack([2 * current.flatten("F"), (rate - energy).flatten("F")])
    sdp.add("resistance", cp.SOC((rate + energy).flatten("F"), sides), index=2)
    sdp.add("resistance", cp.sum(energy, axis=0) <= sdp.conductance)


def gradient_round(sdp: GossipSdp) -> None:
    """(7) The exchanges keep up with one round of gradients per unit of time."""
    sdp.add("gradient_round", _gradient_rate(sdp) >= 1)


def total(sdp: GossipSdp) -> None:
    """(8) The cost of all exchanges is within `budget.total`."""
    sdp.add_budgets(total_rows(sdp.view))


def node(sdp: GossipSdp) -> None:
    """(9) The mean number of a worker's concurrent exchanges is within its limit."""
    sdp.add_budgets(node_rows(sdp.view))


def nic(sdp: GossipSdp) -> None:
    """(10) The traffic of a worker is within its `nic_rate`."""
    sdp.add_budgets(nic_rows(sdp.view))


def calls(sdp: GossipSdp) -> None:
    """(11) The calls of both ends of an edge make up its rate."""
    if sdp.view.clock is None:
        return
    edges = len(sdp.used)
    sdp.add("calls", sdp.rate == sdp.calls[:edges] + sdp.calls[edges:])
    sdp.add("calls", sdp.calls >= 0, index=1)


def clock(sdp: GossipSdp) -> None:
    """(12) A worker calls no more often than it wakes."""
    if sdp.view.clock is None:
        return
    edge_of_call = np.tile(sdp.used, 2)
    for worker, row in enumerate(clock_rows(sdp.view, edge_of_call)):
        sdp.add("clock", (row.weight * sdp.unit) @ sdp.calls <= 1, worker)


def min_rate(sdp: GossipSdp) -> None:
    """(13) Each edge has at least its `min_rate`; weights and relative rates are non-negative."""
    if sdp.view.objective in ("fmmc", "fewest_messages"):
        sdp.add("min_rate", sdp.rate >= 0)
    else:
        sdp.add("min_rate", sdp.rate >= sdp.view.min_rate[sdp.used] / sdp.unit)


def max_rate(sdp: GossipSdp) -> None:
    """(14) Each edge has at most the rate that its `max_rate` and its link allow."""
    limit = sdp.view.max_rate[sdp.used]
    for edge in np.flatnonzero(limit < NO_LIMIT).tolist():
        sdp.add("max_rate", sdp.rate[edge] <= limit[edge] / sdp.unit, edge)


def _gradient_rate(sdp: GossipSdp) -> Any:
    """Return sqrt(a s)."""
    import cvxpy as cp

    return cp.geo_mean(cp.hstack([sdp.conductance, sdp.connectivity]))
