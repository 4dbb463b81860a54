"""Lagrange multipliers (duals) of the pools of qubits, which say how scarce each pool is.

The relaxation ignores start times, and limits only the mean use of each pool. A demand j may take
one of its *options*, a protocol with a period, and pays the multipliers for the qubits it holds.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS
from planner.solvers.entanglement_scheduling.search.timing.option_table import OptionTable

DUAL_STEPS = 40
"""Subgradient steps on the multipliers."""
FULL_LOAD = 0.9
"""The utilisation at which these steps count a pool as full."""
MIN_DUAL_SHARE = 0.02
"""Share of the largest multiplier that is added for all communication qubits."""


def pool_duals(table: OptionTable) -> FloatArray:
    """Return the value of one qubit of each pool, by exponentiated subgradient steps."""
    total_value = sum(table.value[j] for j in table.options)
    duals = np.full(len(table.pool_size), total_value / table.pool_size.sum())

    for step in range(1, DUAL_STEPS + 1):
        # Each demand takes its cheapest option if that costs less than the demand is worth.
        busy = np.zeros(len(duals))
        for j, pools in table.pools.items():
            cost = table.option_use[j] @ duals[pools]
            cheapest = cost.argmin()
            if cost[cheapest] < table.value[j] or table.view.demands[j].mandatory:
                busy[pools] += table.option_use[j][cheapest]

        # Overfull pools become more expensive, and the others cheaper.
        excess = np.minimum(busy / table.pool_size - FULL_LOAD, 1)
        duals *= np.exp(excess / math.sqrt(step))

    # Every option uses communication qubits, so this surcharge keeps all costs positive.
    duals[COMMUNICATION_POOLS] += MIN_DUAL_SHARE * duals.max()
    return duals
