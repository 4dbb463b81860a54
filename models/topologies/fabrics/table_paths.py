"""Follows the forwarding tables of a fabric hop by hop, to find the links of each path.

A `Cabling` numbers the switches, links and hosts. For each switch and target host, a `Forwarding`
gives the next switch and the *lane*: which of the parallel links to that switch is taken.
"""

import numpy as np

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.topologies.fabrics.cabling import Cabling
from planner.models.topologies.fabrics.forwarding import Forwarding


def table_paths(
    cabling: Cabling, forwarding: Forwarding, source_switch: IntArray, target_host: IntArray
) -> IntArray:
    """Return link[path, hop] from each switch to the switch of its target, padded with -1.

    All paths advance by one hop at a time. A switch that is its own next hop delivers the traffic.
    Raises `CapabilityError` where a path meets a missing entry, a loop or a link that is down.
    """
    # The tables have a row per switch and a column per target, in an order of their own. These four
    # arrays translate between that order and the cabling's numbers; -1 marks what the other lacks.
    switch_of_row = cabling.switches.positions(np.array(forwarding.switches))
    row_of_switch = _inverse(switch_of_row, len(cabling.switches))
    host_of_column = cabling.hosts.positions(np.array(forwarding.targets))
    column_of_host = _inverse(host_of_column, len(cabling.hosts))

    # Both are [row, column]. `next_hop` holds the row of the next switch, or -1 without an entry.
    next_hop = forwarding.matrix("next_hop")
    lanes = forwarding.matrix("lane")

    # The paths that have not arrived, the switch that each has reached, and its target.
    path = np.arange(len(source_switch))
    switch = source_switch
    target = target_host

    def refuse(is_bad: BoolArray, what: str, next_switch: IntArray | None = None) -> None:
        """Raise an error about the first unfinished path that `is_bad` marks, if there is one.

        In the text `what`, {target} stands for its target, and {over} for " to" its next switch.
        """
        if not is_bad.any():
            return
        first = int(is_bad.argmax())
        over = "" if next_switch is None else f" to `{cabling.switches[next_switch[first]]}`"
        raise CapabilityError(
            f"the forwarding table of `{cabling.switches[switch[first]]}` "
            + what.format(target=f"`{cabling.hosts[target[first]]}`", over=over)
            + ". Tables are valid only for the cabling with which they were dumped."
        )

    # `host_switch` is the switch to which each host is cabled, or -1 if the cable does not work.
    if (switch < 0).any() or (cabling.host_switch[target] < 0).any():
        raise CapabilityError("a host that sends or receives has no working cable.")

    hops: list[IntArray] = []  # For each hop so far, link[path].
    checkpoint = np.full(len(path), -1)
    while True:
        # Brent's cycle detection: each path's switch is saved after 0, 1, 2, 4, ... hops. A path
        # that loops eventually returns to the saved switch.
        refuse(switch == checkpoint[path], "sends traffic for {target} around a loop")
        is_checkpoint_due = len(hops).bit_count() <= 1
        if is_checkpoint_due:
            checkpoint[path] = switch

        row = row_of_switch[switch]
        column = column_of_host[target]
        next_row = next_hop[row, column]
        refuse((row < 0) | (column < 0) | (next_row < 0), "has no entry for {target}")

        next_switch = switch_of_row[next_row]
        goes_on = next_switch != switch
        is_elsewhere = cabling.host_switch[target] != switch
        refuse(~goes_on & is_elsewhere, "delivers to {target}, which is cabled to another switch")

        # The link is -1 where there is none, as for a path that has just arrived.
        link = cabling.find_links(switch, next_switch, lanes[row, column].astype(np.int64))
        link_is_down = "sends traffic for {target} over a link{over} that is down or absent"
        refuse(goes_on & (link < 0), link_is_down, next_switch)

        if not goes_on.any():
            return np.array(hops, dtype=np.int64).reshape(len(hops), len(source_switch)).T
        hops.append(np.full(len(source_switch), -1))
        hops[-1][path] = link

        path = path[goes_on]
        switch = next_switch[goes_on]
        target = target[goes_on]


def _inverse(positions: IntArray, size: int) -> IntArray:
    """Return where each of `size` numbers stands in `positions`; -1 for those that are absent."""
    inverse = np.full(size, -1)
    inverse[positions[positions >= 0]] = np.flatnonzero(positions >= 0)
    return inverse
