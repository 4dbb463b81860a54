"""Seconds of ring collectives (Thakur et al. 2005)."""

from planner.models.costs.layout import Values


def ring_seconds(size: Values, members: Values, rate: Values, latency: Values = 0.0) -> Values:
    """Return the seconds of one reduce-scatter or all-gather; an all-reduce is two of them.

    Parameters
    ----------
    size
        Bytes of the whole buffer.
    members
        GPUs of the ring.
    rate
        Bytes per second of its slowest hop.
    latency
        Seconds of one hop.
    """
    steps = members - 1
    chunk = size / members
    return steps * (latency + chunk / rate)
