"""The optimal split by depth-first enumeration, in exact integer arithmetic.

A split puts each layer on the device or in the cloud. No layer on the device may read the output
of a layer in the cloud, so narrow graphs have few splits. The search starts with all nodes in the
cloud. A node is *ready* once all that it reads is on the device. Each step takes a ready node and
branches: the node either moves to the device or stays in the cloud for good.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.network_split.instance import NetworkSplit

MAX_WORK = 1_000_000
"""About half a second; enough for any chain."""
ALWAYS_ENUMERATED = 17
"""A graph of so many nodes, the input and 16 layers, is exempt from `MAX_WORK`."""


def _as_integers(values: FloatArray) -> tuple[list[int], int]:
    """Return finite floats as integers, whose sums are exact, and their common denominator."""
    ratios = [value.as_integer_ratio() for value in values.tolist()]
    # All denominators are powers of two, so the largest is a multiple of the others.
    scale = max(denominator for _, denominator in ratios)
    return [numerator * (scale // denominator) for numerator, denominator in ratios], scale


def _bit_mask(nodes: list[int]) -> int:
    return sum(1 << node for node in nodes)


def optimum(instance: NetworkSplit) -> float | None:
    """Return the best objective in seconds, or `None` if there are too many splits."""
    view = instance.view
    n = len(view.names)
    if instance.must_stay.all():  # No layer may leave the device.
        return math.fsum(view.device)

    # An output that no layer reads is never uploaded.
    _, seconds_per_byte, _, seconds_per_downloaded_byte = instance.pace
    is_read = np.isin(np.arange(n), view.tail)
    send_seconds = view.output * seconds_per_byte * is_read
    download_seconds = view.download * seconds_per_downloaded_byte
    times, scale = _as_integers(
        np.r_[view.device, send_seconds, view.cloud, download_seconds, instance.uplink.latency]
    )
    device_times, send_times, cloud_times, download_times = (
        times[start : start + n] for start in range(0, 4 * n, n)
    )
    link_latency = times[-1]

    inputs: list[list[int]] = [[] for _ in range(n)]
    readers: list[list[int]] = [[] for _ in range(n)]
    for tail, head in zip(view.tail.tolist(), view.head.tolist(), strict=True):
        inputs[head].append(tail)
        readers[tail].append(head)
    input_masks = [_bit_mask(nodes) for nodes in inputs]
    reader_masks = [_bit_mask(nodes) for nodes in readers]
    pinned_to_device = _bit_mask(np.flatnonzero(view.pinned).tolist())

    is_period = instance.objective_name == "period"
    best = sum(device_times)
    work = 0
    all_nodes = (1 << n) - 1
    # At first only node 0, the input, is ready.
    stack = [(all_nodes, [0], 0, 0, sum(cloud_times), sum(download_times))]
    while stack:
        in_cloud, ready, device_time, link_time, cloud_time, download_time = stack.pop()
        node, *ready = ready

        # The divisors estimate the work of operating on a bit mask and copying `ready`.
        work += 1 + n // 2048 + len(ready) // 16 + len(inputs[node]) + len(readers[node])
        if work > MAX_WORK and n > ALWAYS_ENUMERATED:
            return None

        # First branch: the node stays in the cloud.
        if ready:
            stack.append((in_cloud, ready, device_time, link_time, cloud_time, download_time))

        # Second branch: the node moves to the device. Its output is now sent, and its inputs are
        # no longer sent unless the cloud has another reader of them.
        in_cloud ^= 1 << node
        device_time += device_times[node]
        cloud_time -= cloud_times[node]
        download_time -= download_times[node]
        link_time += send_times[node]
        for tail in inputs[node]:
            if not reader_masks[tail] & in_cloud:
                link_time -= send_times[tail]

        if not pinned_to_device & in_cloud:
            if is_period:
                value = max(device_time, link_time, cloud_time, download_time)
            else:
                value = device_time + link_time + cloud_time + download_time + link_latency
            best = min(best, value)

        # Further moves only add to the device's time, which thus bounds the rest of this branch.
        ready = ready + [head for head in readers[node] if not input_masks[head] & in_cloud]
        if ready and device_time < best:
            stack.append((in_cloud, ready, device_time, link_time, cloud_time, download_time))
    return best / scale
