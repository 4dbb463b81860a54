"""Centring and scaling of certificate data, to prevent underflow and overflow of squares.

Subnormal squares have few significant digits, and could appear to prove any bound. The bounds are
scale-invariant, so embeddings and multipliers are first divided by their largest magnitude.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.proofs.certificate import GossipCertificate

SMALLEST_NORMAL = float(np.finfo(np.float64).tiny)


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


def centred(*tables: FloatArray) -> tuple[list[FloatArray], float] | None:
    """Return the embeddings centred and divided by their largest magnitude, and that magnitude.

    `None` if all points coincide, or if the magnitude is subnormal or infinite.
    """
    shifted = [_subtract_mean(table) for table in tables]
    size = max_magnitude(*shifted)
    return None if size is None else ([table / size for table in shifted], size)


def is_off_scale(nodes: int, proof: GossipCertificate) -> bool:
    """Return whether an embedding, reference or multiplier cannot be normalised."""
    with np.errstate(all="ignore"):
        return _is_off_scale(nodes, proof)


def _is_off_scale(nodes: int, proof: GossipCertificate) -> bool:
    values = dict(proof)
    rows = [values[name] for name in ("reference", "theta") if name in values]
    if any(len(column) and max_magnitude(column) is None for column in rows):
        return True
    sides = [values[name] for name in ("positive", "negative") if name in values]
    if any(side.size for side in sides):
        return centred(*(side for side in sides if side.size)) is None
    points = values.get("points", np.zeros((0, 0)))
    if not points.size or len(points) % nodes:
        return False
    tables = points.reshape(-1, nodes, points.shape[-1])
    return any(centred(table) is None for table in tables)
