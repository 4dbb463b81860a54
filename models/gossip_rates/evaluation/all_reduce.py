"""Times of a ring and a binomial-tree all-reduce, which a complete network can run instead.

These times are baselines for gossip among n workers. A transfer lasts latency + size / bandwidth,
and a step as long as its slowest transfer. The ring has 2 (n - 1) steps, each of which sends a
chunk of 1 / n of the message. The tree reduces the whole message to one worker, and broadcasts it
back in the same time. The order of the ring and the pairs of the tree are chosen heuristically.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.input.columns import NO_LIMIT, by_worker
from planner.models.gossip_rates.instance import GossipRates


def all_reduce_times(instance: GossipRates) -> dict[str, float]:
    """Return the metrics `ring_all_reduce` and `tree_all_reduce`, in seconds.

    Both are left out without a message size, if the plan selects a limited number of edges, or if
    some pair has no edge. An all-reduce is also left out if it would use a forbidden edge, which is
    one whose maximum rate is zero.
    """
    view = instance.view
    size = instance.message_size
    n = view.nodes
    selects_edges = view.max_edges is not None
    if size is None or selects_edges or view.edges < n * (n - 1) // 2:
        return {}

    # Each edge is limited by the slower NIC of its two workers, which are `view.ends[edge]`.
    nic_rate = by_worker(instance.topology, "nic_rate", NO_LIMIT)[view.ends].min(axis=1)

    # In a ring a NIC sends and receives at once, which halves its rate under half duplex. The same
    # goes for a link only if the ring uses it in both directions, as a ring of two workers does.
    nic_sharing = 2 if instance.duplex == "half" else 1
    link_sharing = nic_sharing if n == 2 else 1
    ring_bandwidth = np.minimum(view.bandwidth / link_sharing, nic_rate / nic_sharing)
    tree_bandwidth = np.minimum(view.bandwidth, nic_rate)

    # The time to send a chunk, and a whole message, between any two workers.
    chunk_time = np.zeros((n, n))
    message_time = np.zeros((n, n))
    i, j = view.ends.T
    chunk_time[i, j] = chunk_time[j, i] = view.latency + size / n / ring_bandwidth
    message_time[i, j] = message_time[j, i] = view.latency + size / tree_bandwidth

    # A forbidden edge takes longer than any all-reduce that avoids it, since that has at most
    # 2 (n - 1) steps.
    too_long = 4 * n * float(max(chunk_time.max(), message_time.max()))
    a, b = view.ends[~view.usable].T  # The two workers of each forbidden edge.
    chunk_time[a, b] = chunk_time[b, a] = too_long
    message_time[a, b] = message_time[b, a] = too_long

    ring = _ring_order(chunk_time)
    slowest_hop = float(chunk_time[ring, np.roll(ring, -1)].max())
    times = {
        "ring_all_reduce": 2 * (n - 1) * slowest_hop,
        "tree_all_reduce": 2 * _reduce_time(message_time),
    }
    return {name: seconds for name, seconds in times.items() if seconds < too_long}


def _ring_order(seconds: FloatArray) -> IntArray:
    """Return an order of the workers whose slowest hop is short, by 2-opt on the times (n, n)."""
    ring = np.arange(len(seconds))
    is_improved = True
    while is_improved:
        is_improved = False
        for i in range(len(ring)):
            # A move replaces the hops (i, i + 1) and (k, k + 1) by (i, k) and (i + 1, k + 1).
            # Its gain, computed for all k at once, is the reduction of the slower of the two.
            successor = np.roll(ring, -1)
            hop = seconds[ring, successor]
            slower_new_hop = np.maximum(seconds[ring[i], ring], seconds[successor[i], successor])
            gain = np.maximum(hop[i], hop) - slower_new_hop
            gain[i] = 0

            if gain.max() > 0:
                first, last = sorted((i, int(gain.argmax())))
                ring[first + 1 : last + 1] = ring[last:first:-1]
                is_improved = True
    return ring


def _reduce_time(seconds: FloatArray) -> float:
    """Return the time of a binomial reduce with greedy pairs, given the transfer times (n, n)."""
    active = np.arange(len(seconds))
    total = 0.0
    while len(active) > 1:
        # In each step, the most remote unpaired worker sends to its nearest unpaired peer.
        remoteness = seconds[np.ix_(active, active)].sum(axis=1)
        unpaired = active[np.argsort(-remoteness, kind="stable")]
        receivers = []
        step_time = 0.0
        while len(unpaired) > 1:
            sender = unpaired[0]
            nearest = 1 + seconds[sender, unpaired[1:]].argmin()
            receivers.append(unpaired[nearest])
            step_time = max(step_time, float(seconds[sender, unpaired[nearest]]))
            unpaired = np.delete(unpaired, [0, nearest])

        # The senders are done. The receivers go on, and so does a worker without a peer.
        active = np.array([*receivers, *unpaired])
        total += step_time
    return total
