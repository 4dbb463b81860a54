"""Link loads, and the bottleneck link: the one with the largest load / rate (theta).

The links of a leaf-spine fabric are indexed [leaf, spine, lane] in each direction.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.costs.cuts import load_over_rate
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.network.routes import Routes
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric


@dataclass(frozen=True, eq=False, slots=True)
class Loads:
    """Bytes (or the normalised unit) on every link of a fabric."""

    up: FloatArray
    """Load[leaf, spine, lane] of the uplinks."""
    down: FloatArray
    """Load[leaf, spine, lane] of the downlinks."""


@dataclass(frozen=True, slots=True)
class BusiestLink:
    """The link that finishes last."""

    theta: float | None
    """Its load / rate; `None` if a failed or missing link carries traffic."""
    link: str | None
    """Its name; `None` if `theta` is 0 or `None`."""
    load: float
    """The highest load of a link, whatever its rate."""
    all_loads: Loads | FloatArray | None = None
    """The loads of all links or arcs; `None` if no link is the busiest."""


def subflow_loads(
    fabric: Fabric,
    leaves: tuple[IntArray, IntArray],
    spine: IntArray,
    lanes: tuple[IntArray, IntArray],
    size: FloatArray,
) -> Loads:
    """Sum subflows into link loads; `leaves` is (source, target) and `lanes` is (up, down)."""
    sums = []
    for leaf, lane in zip(leaves, lanes, strict=True):
        link = leaf * fabric.spines  # Becomes the flat index of [leaf, spine, lane].
        link += spine
        if fabric.lanes > 1:  # With a single lane, the index is complete already.
            link = link * fabric.lanes + lane
        sums.append(sum_by(link, size, *fabric.up.shape))  # By [leaf, spine, lane].
    up, down = sums
    return Loads(up, down)


def shared_loads(fabric: Fabric, up: FloatArray, down: FloatArray) -> Loads:
    """Return the loads where parallel links share load[leaf, spine] by their rates.

    If all of them are down, the traffic is put on the first, so that `busiest_link` detects it.
    """
    return Loads(
        up=up[:, :, None] * _shares(fabric.up, fabric.up_bundle_rate),
        down=down[:, :, None] * _shares(fabric.down, fabric.down_bundle_rate),
    )


def _shares(rate: FloatArray, total: FloatArray) -> FloatArray:
    """Return each lane's share[leaf, spine, lane] of the `total` rate[leaf, spine]."""
    shares = rate / np.where(total > 0, total, 1.0)[:, :, None]
    shares[total <= 0, 0] = 1.0  # Lane 0 of each [leaf, spine] without a working link.
    return shares


def busiest_link(fabric: Fabric, loads: Loads, labels: Labels) -> BusiestLink:
    """Return the fabric link with the highest load over rate, the first of equal ones."""
    max_load = float(max(loads.up.max(initial=0.0), loads.down.max(initial=0.0)))
    uses_failed_link = loads.up[fabric.up == 0].any() or loads.down[fabric.down == 0].any()
    if uses_failed_link:
        return BusiestLink(theta=None, link=None, load=max_load)

    up_times = load_over_rate(loads.up, fabric.up)
    down_times = load_over_rate(loads.down, fabric.down)
    theta = float(max(up_times.max(initial=0.0), down_times.max(initial=0.0)))
    if theta == 0:
        return BusiestLink(theta=0.0, link=None, load=max_load)

    if up_times.max() == theta:
        name = labels.uplink(*_argmax_link(up_times))
    else:
        name = labels.downlink(*_argmax_link(down_times))
    return BusiestLink(theta=theta, link=name, load=max_load, all_loads=loads)


def busiest_route_link(routes: Routes, load: FloatArray, labels: Labels) -> BusiestLink:
    """Return the same for load[link] as `routes` numbers the links, in any tier."""
    times = routes.times(load)  # Infinite for a failed link that has a load.
    max_load = float(load.max())
    if np.isinf(times).any():
        return BusiestLink(theta=None, link=None, load=max_load)
    if not times.any():
        return BusiestLink(theta=0.0, link=None, load=max_load)

    name = labels.link(routes, int(times.argmax())).text
    return BusiestLink(theta=float(times.max()), link=name, load=max_load, all_loads=load)


def _argmax_link(times: FloatArray) -> tuple[int, int, int]:
    leaf, spine, lane = np.unravel_index(int(times.argmax()), times.shape)
    return int(leaf), int(spine), int(lane)


def busiest_arc(network: ArcNetwork, load: FloatArray, labels: Labels) -> BusiestLink:
    """Return the arc with the highest load over rate, the first of equal ones."""
    times = load_over_rate(load, network.rate)
    theta = float(times.max(initial=0.0))
    if theta == 0:
        return BusiestLink(theta=0.0, link=None, load=0.0)

    arc = int(times.argmax())
    ends = labels.ends[int(network.tail[arc])], labels.ends[int(network.head[arc])]
    return BusiestLink(theta=theta, link=" -> ".join(ends), load=float(load.max()), all_loads=load)
