"""Groups of pools of qubits for the Lagrangian relaxation, which has one subproblem per group.

A larger group sees more of the collisions between protocols, but has a larger automaton. Groups are
therefore made as large as the limit `windows.max_edges` on the automata's edges allows.

`windows.table` lists the A alternatives.
"""

import numpy as np

from planner.models.entanglement_scheduling.proofs.automaton import Automaton, build_automaton
from planner.models.entanglement_scheduling.proofs.sequences import WindowModel
from planner.solvers.contract import Run

MAX_GROUPS = 8
"""Most groups of pools."""


def pool_groups(windows: WindowModel, run: Run) -> dict[tuple[int, ...], Automaton]:
    """Return groups of pools whose automata are small enough, with these automata.

    A group's collision automaton has a path for each sequence of starts that do not collide on its
    pools. One group of all pools is preferred, then one of all communication qubits. Otherwise
    groups are grown greedily around the busiest pools.
    """
    view, table = windows.view, windows.table
    used = np.unique(table.pools).tolist()
    # Communication qubits are named `<node>-C...`.
    communication = [pool for pool in used if view.pools[pool].rpartition("-")[2].startswith("C")]
    for pools in (used, communication):
        if automaton := build_automaton(windows.shapes, windows.collide, pools, windows.max_edges):
            return {tuple(pools): automaton}
    return _grow_groups(windows, communication, run)


def _grow_groups(
    windows: WindowModel, pools: list[int], run: Run
) -> dict[tuple[int, ...], Automaton]:
    """Return groups of the given pools, each grown from the busiest pool that is in none yet."""
    view, table = windows.view, windows.table

    # (A, pools): the mean number of qubits that each alternative holds.
    use = np.zeros((len(table.demand), len(view.pools)))
    np.add.at(use, (table.owner, table.pools), table.share)
    load = use.sum(axis=0)
    max_edges = windows.max_edges // MAX_GROUPS

    groups: dict[tuple[int, ...], Automaton] = {}
    for seed in sorted(pools, key=lambda pool: -load[pool]):
        if len(groups) == MAX_GROUPS or run.stopping() is not None:
            break
        if any(seed in group for group in groups):
            continue

        # A pool is near the seed if much of the seed's load comes from alternatives that use both.
        # `shared_load` is that load, per pool. The seed itself sorts first.
        shared_load = use[:, seed] @ (use > 0)
        nearest = sorted(pools, key=lambda pool: (pool != seed, -shared_load[pool]))

        # Add the nearest pools for as long as the automaton stays small enough.
        largest = {}
        for size in range(1, np.count_nonzero(shared_load[pools]) + 1):
            grown = build_automaton(windows.shapes, windows.collide, nearest[:size], max_edges)
            if grown is None or run.stopping() is not None:
                break
            largest = {tuple(nearest[:size]): grown}
        groups |= largest
    return groups
