"""The success of a finished timetable's generations, given their bursts and the rest before them.

`LinkSetting.success_in` both sizes and predicts. The search does not know the timetable yet, so it
sizes the lanes for memories that have not rested, in the largest burst that the qubits and
`limits.lanes` allow. On a link that several demands may cross, that burst does not shrink.

Predictions use what the timetable shows. Only generations that start in the same slot form a burst,
and memories that have rested need not recover first.
"""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from operator import attrgetter

import numpy as np

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.input.link_settings import (
    LinkSetting,
    settings_in_burst,
)
from planner.models.entanglement_scheduling.plan import Link, Protocol
from planner.models.entanglement_scheduling.view import View


class _Usage:
    """When the generations of a timetable start on each link, and end at each node."""

    def __init__(self, view: View, timetable: Timetable, protocols: Sequence[Protocol]) -> None:
        self.view = view
        self.timetable = timetable
        self.starting: Counter[tuple[int, int]] = Counter()
        """Memories, by link and slot."""

        ends: list[set[int]] = [set() for _ in view.network.names]
        for row, protocol in enumerate(protocols):
            for generation in generations_of(protocol):
                for slot in self.starts(row, generation).tolist():
                    self.starting[generation.link, slot] += timetable.shapes[row].lanes
                    for node in view.network.ends[generation.link]:
                        ends[node].add((slot + generation.duration) % view.hyperperiod)
        self.ends = [np.array(sorted(slots), dtype=np.int64) for slots in ends]

    def starts(self, row: int, generation: Link) -> IntArray:
        """Return the slots of the cycle in which a row starts one of its generations."""
        return (self.timetable.starts(row) + generation.start) % self.view.hyperperiod

    def is_rested(self, link: int, starts: IntArray) -> BoolArray:
        """Return for each start whether the link's nodes have been idle for their recovery."""
        view = self.view
        ends = np.union1d(*(self.ends[node] for node in view.network.ends[link]))
        # The index -1 selects the last end of the previous cycle.
        previous_end = ends[np.searchsorted(ends, starts, side="right") - 1]
        idle_time = (starts - previous_end) % view.hyperperiod * view.slot
        return np.asarray(idle_time >= view.network.attempts[link].recovery)

    def success(self, row: int, generation: Link) -> float:
        """Return the mean success probability of a generation over a row's repetitions."""
        starts = self.starts(row, generation)
        sizes = [self.starting[generation.link, slot] for slot in starts.tolist()]
        cases = Counter(zip(sizes, self.is_rested(generation.link, starts).tolist(), strict=True))
        total = math.fsum(
            count * generation_success(self.view, generation, size, is_rested=is_rested)
            for (size, is_rested), count in cases.items()
        )
        return total / len(starts)


def generations_of(protocol: Protocol) -> list[Link]:
    """Return the operations of a protocol that generate pairs."""
    return [operation for operation in protocol.operations if isinstance(operation, Link)]


def generation_success(view: View, generation: Link, memories: int, *, is_rested: bool) -> float:
    """Return the mean success probability of memories that start a generation together."""
    link = view.instance.topology.graph().links[generation.link]
    length = float(view.network.length[generation.link])
    setting = settings_in_burst(view.instance, link, length, memories)[generation.setting]

    saved_time = view.network.attempts[generation.link].recovery if is_rested else 0.0
    return setting.success_in(generation.duration + saved_time / view.slot, view.slot)


def row_networks(view: View, timetable: Timetable, protocols: Sequence[Protocol]) -> list[Network]:
    """Return for each row the network whose link rates give its generations their success."""
    network = view.network
    # A rate of attempts may enter the objective with its success as priced.
    if not network.attempts or not view.counts_pairs:
        return [network] * len(protocols)

    usage = _Usage(view, timetable, protocols)
    networks = []
    for row, protocol in enumerate(protocols):
        own: dict[tuple[int, int], LinkSetting] = {}  # By link and setting; the slowest counts.
        for generation in generations_of(protocol):
            if generation.link in network.attempts:
                priced = network.settings[generation.link][generation.setting]
                success = usage.success(row, generation)
                setting = priced.with_success(success, generation.duration, view.slot)
                key = generation.link, generation.setting
                own[key] = min(setting, own.get(key, setting), key=attrgetter("rate"))

        settings = list(network.settings)
        for (link, index), setting in own.items():
            offered = list(settings[link])
            offered[index] = setting
            settings[link] = tuple(offered)
        networks.append(replace(network, settings=tuple(settings)))
    return networks
