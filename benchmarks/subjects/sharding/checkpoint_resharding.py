"""Checkpoint resharding: bytes moved, on synthetic layouts.

topoplan itself calls SciPy to solve the assignment. The SciPy baselines therefore have the same
value, and show what loading, the list of transfers and verification add to the time.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np
from scipy import sparse
from scipy.optimize import linear_sum_assignment
from scipy.sparse.csgraph import min_weight_full_bipartite_matching

import planner as pl
from benchmarks.support.timing import Case, Figure

BYTES_PER_PARAMETER = 12
PARAMETERS = 3 * 2**34
"""Every number of shards below divides it, so that no rule of padding matters."""


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    for devices in [64, 4096] if quick else [64, 512, 4096]:
        yield _case("50 % more devices", devices, 1, devices * 3 // 2)
        yield _case("25 % fewer devices", devices, 1, devices * 3 // 4)
        yield _case("hybrid to full sharding", devices // 8, 8, devices)


def _case(name: str, shards: int, replicas: int, new: int) -> Case:
    data = {
        "problem": "checkpoint_resharding",
        "schema_version": 1,
        "name": name,
        "state": {"parameters": PARAMETERS, "bytes_per_parameter": BYTES_PER_PARAMETER},
        "layout": {
            "old": {"kind": "flat", "shards": shards, "replicas": replicas},
            "new": {"kind": "flat", "shards": new},
        },
        "devices": {"old": shards * replicas, "new": new},
    }
    contenders = {
        "topoplan": partial(_solve, data, "auto"),
        "SciPy, dense": partial(_dense, shards, replicas, new),
        "SciPy, sparse": partial(_sparse, shards, replicas, new),
        "ranks in device order": partial(_solve, data, "in_place"),
    }
    return Case(name, f"{shards * replicas} to {new} devices", contenders)


def _solve(data: dict[str, Any], method: str) -> Figure:
    result = pl.solve(data, method)
    return Figure.of(result, f"{result.metrics['transfers']} transfers")


def _dense(shards: int, replicas: int, new: int) -> Figure:
    """Match new shards with the old devices that stay; the other devices hold nothing."""
    old_size, new_size = PARAMETERS // shards, PARAMETERS // new
    held = np.arange(min(shards * replicas, new)) % shards * old_size
    wanted = np.arange(new)[:, None] * new_size
    overlap = (np.minimum(held + old_size, wanted + new_size) - np.maximum(held, wanted)).clip(0)
    return _moved(overlap[linear_sum_assignment(overlap, maximize=True)].sum())


def _sparse(shards: int, replicas: int, new: int) -> Figure:
    """Match each old device with a shard that it overlaps, or with a column that means none."""
    old_size, new_size = PARAMETERS // shards, PARAMETERS // new
    held = np.arange(min(shards * replicas, new))[:, None] % shards * old_size
    shard = held // new_size + np.arange(old_size // new_size + 2)
    wanted = shard * new_size
    overlap = np.minimum(held + old_size, wanted + new_size) - np.maximum(held, wanted)
    at = np.nonzero(overlap > 0)
    # Every weight is one more, since zero would be no edge.
    edges = sparse.csr_array((overlap[at] + 1.0, (at[0], shard[at])), (len(held), new))
    edges = sparse.hstack([edges, sparse.eye_array(len(held))], format="csr")
    return _moved(edges[min_weight_full_bipartite_matching(edges, maximize=True)].sum() - len(held))


def _moved(kept: float) -> Figure:
    moved = float((PARAMETERS - kept) * BYTES_PER_PARAMETER)
    return Figure(moved, note="placement only", word=moved)
