"""The split with the highest throughput, by an integer program.

Device, uplink, cloud and downlink form a pipeline, whose *period* T is the longest of their times.
Minimising T is NP-hard: if tensors cost nothing to send, parallel layers pose the partition
problem. With x_v = 1 for a node on the device, and s_v = 1 if its output is sent, the program is

    minimise T subject to
        sum of device_v x_v              <= T
        sum of output_v s_v / bandwidth  <= T
        sum of cloud_v (1 - x_v)         <= T
        sum of download_v (1 - x_v)      <= T    (in seconds on the downlink)
        0 <= x_u - x_v <= s_u               for each layer v that reads the output of u.

The solver's own bound cannot be verified, so the certificate is computed separately.
"""

from dataclasses import replace

import numpy as np
from scipy import sparse

from planner.models.base.arrays import FloatArray
from planner.models.network_split.certificate import EnumerationCertificate, FlowCertificate
from planner.models.network_split.enumeration import optimum
from planner.models.network_split.instance import NetworkSplit
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.highs import solve_linear
from planner.solvers.engines.linear import Linear, make_linear
from planner.solvers.network_split.baselines import answer, best_prefix
from planner.solvers.network_split.min_cut import minimum_cut


def solve(instance: NetworkSplit, run: Run) -> Answer:
    """Return the best split, proved by enumeration or, for large graphs, bounded by a flow."""
    # The best prefix of the layers is the first candidate, and its period scales the program.
    splits = [best_prefix(instance)]
    time_unit = answer(instance, *splits).objective or 1.0
    program = build_program(instance, time_unit)

    proof: EnumerationCertificate | FlowCertificate
    enumerated_optimum = optimum(instance)
    if enumerated_optimum is not None:
        proof = EnumerationCertificate(value=enumerated_optimum)
    else:
        # The period is at least any weighted mean of the four times, and a minimum cut minimises
        # such a mean. `pace` converts their loads into seconds.
        weights = _best_weights(program, run)
        local, flow = minimum_cut(instance.view, instance.must_stay, weights * instance.pace)
        proof = FlowCertificate(flow=flow, weights=tuple(weights.tolist()))
        splits.append(local)
    run.report("bound", answer=replace(answer(instance, *splits), certificate=proof))

    outcome = solve_linear(program, run=run)
    if outcome.values is not None:
        on_device = outcome.values[program.integral]
        splits.append(on_device > 0.5)

    solver_bound = None
    if outcome.bound and enumerated_optimum is None:
        solver_bound = outcome.bound * time_unit
    return replace(
        answer(instance, *splits),
        certificate=proof,
        solver_bound=solver_bound,
        solver=f"{outcome.backend} {outcome.version}",
        stopped_by=outcome.stopped_by,
        backends=outcome.backends,
    )


def _best_weights(program: Linear, run: Run) -> FloatArray:
    """Return positive weights [4] of the times: the duals of their rows in the LP relaxation."""
    relaxation = replace(program, integral=np.zeros_like(program.integral))
    duals = solve_linear(relaxation, run=run).duals
    if duals is None:
        return np.ones(4)
    return (-duals[:4]).clip(1e-12)


def build_program(instance: NetworkSplit, time_unit: float) -> Linear:
    """Return the program with the columns x [n], s [n] and T, in multiples of `time_unit`."""
    view = instance.view
    n = len(view.names)
    _, seconds_per_byte, _, seconds_per_downloaded_byte = instance.pace
    download = view.download * seconds_per_downloaded_byte / time_unit

    # Row e of `crosses` is x_u - x_v for the edge e from u to v.
    identity = sparse.identity(n, format="csr")
    crosses = identity[view.tail] - identity[view.head]
    minus_period = -np.ones((1, 1))
    blocks = [
        [view.device[None] / time_unit, None, minus_period],
        [None, view.output[None] * seconds_per_byte / time_unit, minus_period],
        [-view.cloud[None] / time_unit, None, minus_period],
        [-download[None], None, minus_period],
        [-crosses, None, None],  # No layer on the device reads from the cloud.
        [crosses, -identity[view.tail], None],  # A tensor that crosses is sent.
    ]
    row_upper = np.zeros(4 + 2 * len(view.tail))
    row_upper[2:4] = -view.cloud.sum() / time_unit, -download.sum()

    return make_linear(
        cost=np.r_[np.zeros(2 * n), 1],
        matrix=sparse.bmat(blocks),
        row_lower=np.full(len(row_upper), -np.inf),
        row_upper=row_upper,
        col_lower=np.r_[instance.must_stay, np.zeros(n + 1)],  # x = 1 if the node must stay.
        col_upper=np.r_[np.ones(2 * n), np.inf],
        integrality=np.arange(2 * n + 1) < n,
    )
