"""Converts the multipliers of a semidefinite program to the fields of a certificate."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.proofs.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    RadiusCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.view import NetworkView

RANK_TOLERANCE = 1e-12
"""Eigenvalues this much smaller than the largest are left out of stored points."""

Proof = EmbeddingCertificate | MessagesCertificate | RadiusCertificate | ReferenceCertificate


def dual_fields(
    view: NetworkView,
    names: Sequence[tuple[str, int]],
    dual: FloatArray,
    sets: tuple[IntArray, ...] = (),
) -> dict[str, Any]:
    """Return the multipliers of the shared limits as the fields of a certificate."""
    set_duals, chosen = [], []
    by_node = {
        "node_price": view.concurrency,
        "clock_price": view.clock,
        "nic_price": view.nic_time,
    }
    fields: dict[str, Any] = {
        name: np.zeros(view.nodes) for name, limit in by_node.items() if limit is not None
    }
    for (kind, index), multiplier in zip(names, np.maximum(dual, 0.0).tolist(), strict=True):
        if kind == "total" and view.total is not None:
            fields["total_price"] = multiplier / view.total
        elif kind == "node" and view.concurrency is not None:
            fields["node_price"][index] = multiplier / float(view.concurrency[index])
        elif kind == "clock" and view.clock is not None:
            fields["clock_price"][index] = multiplier / float(view.clock[index])
        elif kind == "nic":
            fields["nic_price"][index] = multiplier
        elif kind == "count" and view.max_edges:
            fields["count_price"] = multiplier / view.max_edges
        elif kind == "set":
            chosen.append(sets[index])
            set_duals.append(multiplier * 2 / (len(sets[index]) - 1))
    if chosen:
        fields["set_price"] = np.array(set_duals)
        fields["set_start"] = np.cumsum([0, *map(len, chosen)])
        fields["set_node"] = np.concatenate(chosen)
    return fields


def gram_factor(matrix: FloatArray) -> FloatArray:
    """Return X such that X X^T is the semidefinite matrix, without negligible eigenvalues."""
    values, vectors = np.linalg.eigh(matrix)
    significant = values > RANK_TOLERANCE * values[-1]
    points: FloatArray = vectors[:, significant][:, ::-1] * np.sqrt(values[significant][::-1])
    return points
