"""The share of a flow that ECMP sends on each route of a fat-tree, with and without weights.

Plain ECMP divides equally among a switch's next hops that lead on. Weighted ECMP gives each next
hop the number of working paths behind it. A path counts in proportion to the rates of its leaves'
links, so that one link equals two parallel ones of half its rate.

The lanes of the fabric must be parallel links, not planes. Results have a row for each `flow`.
"""

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routes


def plain_shares(routes: Routes, flow: IntArray) -> FloatArray:
    """Return share[flow, route] under plain ECMP."""
    lanes, spines, _, down_lanes = routes.shape
    hops = (lanes * spines, -1, routes.fabric.core_lanes, down_lanes)  # The choices, in order.
    works = _works(routes, flow).reshape(len(flow), *hops)

    share = np.ones(len(flow))
    for hop in range(1, works.ndim):
        leads_on = works.reshape(*works.shape[: hop + 1], -1).any(axis=-1)
        share = share[..., None] * leads_on / leads_on.sum(axis=-1, keepdims=True).clip(min=1)
    return share.reshape(len(flow), -1)


def spine_weights(routes: Routes, flow: IntArray) -> FloatArray:
    """Return weight[flow, spine]: the working paths over each spine of the source's pod."""
    fabric = routes.fabric
    source, target = routes.flows.source[flow], routes.flows.target[flow]

    core_links = np.count_nonzero(fabric.core_bundles, axis=3)  # By [pod, spine, core switch].
    core_paths = np.einsum("asc,bsc->abs", core_links, core_links)  # By [pod, pod, spine].
    pods = np.arange(len(core_paths))
    core_paths[pods, pods] = 1  # A path within a pod skips the core.

    leaf_paths = fabric.up_bundle_rate[source] * fabric.down_bundle_rate[target]
    return np.asarray(leaf_paths * core_paths[fabric.pod(source), fabric.pod(target)])


def weighted_shares(routes: Routes, flow: IntArray, spine_weight: FloatArray) -> FloatArray:
    """Return share[flow, route], if the working routes over a spine divide its weight equally."""
    lanes, spines, _, _ = routes.shape
    works = _works(routes, flow).reshape(len(flow), lanes, spines, -1)
    spine_share = spine_weight / spine_weight.sum(axis=1, keepdims=True)
    share_per_route = spine_share / works.sum(axis=(1, 3)).clip(min=1)
    share = works * share_per_route[:, None, :, None]
    return np.asarray(share).reshape(len(flow), -1)


def _works(routes: Routes, flow: IntArray) -> BoolArray:
    is_up = routes.rate > 0
    return np.concatenate([is_up[links].all(axis=0) for links in routes.blocks(flow)])
