"""Maps of networks: a layout of the nodes, and links whose width and colour show a value.

`positions` [nodes, 2] are points in the unit square. `ends` [links, 2] has the two nodes of each
link, so `positions[ends]` gives the links' `segments` [links, 2, 2].
"""

from collections.abc import Sequence
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.collections import LineCollection
from scipy.sparse import coo_array
from scipy.sparse.csgraph import shortest_path

from planner.models.base.arrays import FloatArray, IntArray
from planner.pictures import charts
from planner.pictures.style import AMOUNTS, COLOURS, GREY, GROUND, INK, colour, short

MAX_NODES, MAX_LINKS = 500, 3_000
"""A larger map could not be read."""
MAX_NAMED_NODES = 100
"""A map with more nodes shows no names."""
MAX_NAMES = 40
"""The most names that any map shows."""
MAX_ROUTES = 2 * len(COLOURS)
"""Each colour serves one solid and one dashed route."""
LAYOUT_ITERATIONS = 60
STRAND_SPACING = 0.05
"""The inches between routes that share a link."""
UNUSED = {"color": GREY, "linewidth": 0.8, "linestyle": ":", "label": "unused"}


def has_map(nodes: int, links: int) -> bool:
    """Return whether a network has links, and is small enough to be drawn."""
    return nodes <= MAX_NODES and 0 < links <= MAX_LINKS


def layout(nodes: int, ends: IntArray) -> FloatArray:
    """Return positions whose distances are about proportional to the hops between the nodes.

    This is stress majorisation (Gansner, Koren and North 2004), started from classical scaling.
    """
    tails, heads = ends.T.astype(np.int32)
    adjacency = coo_array((np.ones(len(ends)), (tails, heads)), shape=(nodes, nodes))
    hops = shortest_path(adjacency.tocsr(), directed=False, unweighted=True)
    # Unconnected nodes count as one hop further apart than any connected ones.
    hops[np.isinf(hops)] = hops[np.isfinite(hops)].max() + 1

    # Without noise, nodes with the same neighbours would stay on one spot.
    noise = np.random.default_rng(0).normal(0, 0.05, (nodes, 2))
    positions = _minimise_stress(hops, _classical_scaling(hops) + noise)

    # Each axis is stretched to fill the square, but at most three times as much as the other.
    size = np.ptp(positions, axis=0)
    middle = positions.min(axis=0) + size / 2
    return np.asarray(0.5 + (positions - middle) / np.maximum(size, size.max() / 3)).round(4)


def _classical_scaling(distances: FloatArray) -> FloatArray:
    """Return points [n, 2] from the two leading eigenvectors of the centred squared distances."""
    centring = np.eye(len(distances)) - 1 / len(distances)
    eigenvalues, eigenvectors = np.linalg.eigh(-centring @ distances**2 @ centring / 2)
    two_largest = slice(None, -3, -1)  # `eigh` sorts in ascending order.
    return np.asarray(eigenvectors[:, two_largest] * np.sqrt(eigenvalues[two_largest].clip(0)))


def _minimise_stress(distances: FloatArray, start: FloatArray) -> FloatArray:
    """Return points z that reduce the stress, the sum of (|z_i - z_j| / d_ij - 1)^2.

    Each iteration solves L z = b, where L is the Laplacian with the weights 1 / d_ij^2, and b_i is
    the sum over j of the unit vector from z_j to z_i, divided by d_ij.
    """
    reciprocal = np.divide(1, distances, out=np.zeros_like(distances), where=distances > 0)
    laplacian = np.diag((reciprocal**2).sum(axis=1)) - reciprocal**2
    # L is singular. Adding 1 / n to each entry selects the solution that is centred on 0.
    inverse = np.linalg.inv(laplacian + 1 / len(distances))

    # Each point (x, y) becomes the complex number x + iy, of which `np.sign` gives the unit vector.
    points = start @ [1, 1j]
    for _ in range(LAYOUT_ITERATIONS):
        directions = np.sign(points[:, None] - points)  # [i, j], from z_j to z_i.
        points = inverse @ (reciprocal * directions).sum(axis=1)
    return np.asarray(np.c_[points.real, points.imag])


def links(
    axes: Axes, segments: FloatArray, value: FloatArray, width: FloatArray, amount: charts.Scale
) -> None:
    """Draw links with relative `width` [links], coloured by `value` [links]; dotted where it is 0.

    `amount` has the label and the unit of the colour bar.
    """
    is_unused = abs(value) <= 1e-6 * abs(value).max()
    mark(axes, segments[is_unused], **UNUSED)

    # The largest values are drawn last, and so lie on top. The more links, the thinner they are.
    used_links = np.flatnonzero(~is_unused)
    order = used_links[np.argsort(value[used_links], kind="stable")]
    max_width = np.clip(30 / np.sqrt(len(value)), 1, 5)
    widths = max_width * (0.25 + 0.75 * width[order] / (width.max() or 1))

    used = LineCollection(list(segments[order]), array=value[order], cmap=AMOUNTS, lw=widths)
    used.set_clim(min(value.min(), 0), value.max() or 1)
    axes.add_collection(used)
    charts.colour_key([axes], used, amount)


def routes(
    axes: Axes, positions: FloatArray, ends: IntArray, named: Sequence[tuple[str, list[int]]]
) -> None:
    """Draw routes, each a name and its links, as strands side by side; unused links are dotted."""
    segments = positions[ends]
    strand_count = np.bincount([link for _, route in named for link in route], minlength=len(ends))
    mark(axes, segments[strand_count == 0], **UNUSED)

    step = _step_between_strands(axes, segments)
    distinct_names = list(dict.fromkeys(name for name, _ in named))
    strands_drawn = np.zeros(len(ends))
    for name, route in named:
        steps_from_centre = strands_drawn - (strand_count - 1) / 2
        offset = steps_from_centre[:, None] * step  # [links, 2]
        shifted = segments + offset[:, None]  # Both ends of a link move alike.

        index = distinct_names.index(name)
        style = "-" if index < len(COLOURS) else "--"
        mark(axes, shifted[route], color=colour(index), lw=2, linestyle=style, label=name)
        strands_drawn[route] += 1


def _step_between_strands(axes: Axes, segments: FloatArray) -> FloatArray:
    """Return a vector [links, 2] at a right angle to each link, even in an oblong figure."""
    figure_inches = np.array(axes.figure.bbox.size) / axes.figure.dpi
    link_vectors = (segments[:, 1] - segments[:, 0]) * figure_inches
    # With (x, y) written as x + iy, `np.sign` gives the unit vector, and 1j turns it by 90 degrees.
    direction = np.sign(link_vectors @ [1, 1j])
    normal = 1j * direction
    return np.asarray(STRAND_SPACING * np.c_[normal.real, normal.imag] / figure_inches)


def mark(axes: Axes, segments: FloatArray, **look: Any) -> None:
    """Draw links that all have the same style, if there are any."""
    if len(segments):
        axes.add_collection(LineCollection(list(segments), **look))


def nodes(
    axes: Axes,
    positions: FloatArray,
    names: Sequence[str],
    priority: FloatArray,
    counts: IntArray | None = None,
) -> None:
    """Draw the nodes, and label those of the highest `priority` with their names and `counts`."""
    marker_size = np.clip(25 / np.sqrt(len(positions)), 1, 6)
    axes.plot(*positions.T, "o", color=INK, markersize=marker_size)
    axes.set(xlim=(-0.09, 1.09), ylim=(-0.08, 1.08))
    axes.set_axis_off()
    if len(positions) > MAX_NAMED_NODES:
        return

    # The boxes that a label must not overlap: the nodes, and the labels placed so far.
    box_centres = positions
    box_half_sizes = np.full_like(positions, 0.008)
    gap = 0.018 if len(positions) > 10 else 0.04
    background = {"facecolor": GROUND, "alpha": 0.7, "linewidth": 0, "pad": 0.5}

    for node in np.argsort(-priority, kind="stable")[:MAX_NAMES]:
        label = short(names[int(node)], 14)
        if counts is not None:
            label += f": {counts[node]}"
        # An estimate of half the label's width and height, in the units of `positions`.
        half_size = np.array([0.0095 * len(label) + 0.004, 0.023])

        # Try above and below the node, then beside it, each first away from the map's centre.
        outwards = np.where(positions[node] < 0.5, -1, 1)
        for side in ((0, 1), (0, -1), (1, 0), (-1, 0)):
            centre = positions[node] + outwards * side * (half_size + gap)
            # Two boxes are clear of each other if they are apart in x or in y.
            is_clear_of_box = (abs(box_centres - centre) >= box_half_sizes + half_size).any(axis=1)
            if is_clear_of_box.all():
                x, y = centre
                axes.text(x, y, label, ha="center", va="center", size=9, bbox=background)
                box_centres = np.vstack([box_centres, centre])
                box_half_sizes = np.vstack([box_half_sizes, half_size])
                break
