"""Centring and scaling of certificate data, to prevent underflow and overflow of squares.

Subnormal squares have few significant digits, and could appear to prove any bound. The bounds are
scale-invariant, so embeddings and multipliers are first divided by their largest magnitude. An
embedding has one point for each of the n nodes, shape (n, r).
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.proofs.certificate import GossipCertificate

SMALLEST_NORMAL = float(np.finfo(np.float64).tiny)


class Normalised(NamedTuple):
    """Centred embeddings, and the common `scale` by which they were divided."""

    embeddings: list[FloatArray]
    scale: float


def _subtract_mean(points: FloatArray) -> FloatArray:
    """Return the centred points, shape (n, r).

    The first point is subtracted beforehand. Otherwise rounding the mean would leave part of a
    large common offset, which would overstate the variance.
    """
    shifted = points - points[:1]
    result: FloatArray = shifted - shifted.mean(axis=0)
    return result


def max_magnitude(*tables: FloatArray) -> float | None:
    """Return the largest absolute value in some tables.

    `None` if it is zero, has lost digits (it is subnormal) or is not finite.
    """
    size = max(float(np.abs(table).max(initial=0.0)) for table in tables)
    return size if SMALLEST_NORMAL <= size < np.inf else None


def centred(*embeddings: FloatArray) -> Normalised | None:
    """Return the embeddings centred and divided by their largest magnitude.

    `None` if all points coincide, or if the magnitude is subnormal or infinite.
    """
    shifted = [_subtract_mean(points) for points in embeddings]
    scale = max_magnitude(*shifted)
    if scale is None:
        return None
    return Normalised([points / scale for points in shifted], scale)


def is_off_scale(nodes: int, proof: GossipCertificate) -> bool:
    """Return whether an embedding, reference or multiplier cannot be normalised."""
    with np.errstate(all="ignore"):
        return _is_off_scale(nodes, proof)


def _is_off_scale(nodes: int, proof: GossipCertificate) -> bool:
    # Each kind of certificate has only some of these fields. `reference` holds a rate for each
    # edge, and `theta` the multiplier of each edge's resistance constraint.
    fields = dict(proof)
    by_edge = [fields[name] for name in ("reference", "theta") if name in fields]
    if any(len(values) and max_magnitude(values) is None for values in by_edge):
        return True

    # The two embeddings of a radius certificate are normalised together.
    sides = [fields[name] for name in ("positive", "negative") if name in fields]
    if any(side.size for side in sides):
        return centred(*(side for side in sides if side.size)) is None

    # `points` may stack several embeddings, each of which is normalised alone. If its rows do
    # not form whole embeddings, the defect is one of shape, and not of scale.
    points = fields.get("points", np.zeros((0, 0)))
    if not points.size or len(points) % nodes:
        return False
    embeddings = points.reshape(-1, nodes, points.shape[-1])
    return any(centred(embedding) is None for embedding in embeddings)
