"""The minimum-latency swap-only protocol of a chain, by bisection and dynamic programming.

The protocol generates an entangled pair on each link of a repeater chain, and swaps them into one.
Link i of its `hops` links joins the nodes i and i + 1. A link's settings trade fidelity F against
duration, and the swaps multiply the links' Werner parameters (4 F - 1) / 3. The task is to choose
settings that reach a fidelity in the shortest window, the number of time slots before the swaps.

A node with one communication qubit generates its two links in sequence, so links of durations d_i
need a window of max(d_i + d_{i+1}) slots. This bound is attained by generating odd and even links
in turn, and then running all swaps at once. A node with two communication qubits needs only
max(d_i, d_{i+1}).

Bisection finds the shortest window that reaches the fidelity. For each window, a dynamic program
along the chain chooses the link settings with the largest product of Werner parameters.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.protocols.chain import Chain, ProtocolBuilder
from planner.models.entanglement_scheduling.protocols.physics import (
    fidelity,
    reaches,
    werner_parameter,
)


@dataclass(frozen=True, slots=True)
class SwapChain:
    """A swap-only protocol, before its operations are placed."""

    settings: tuple[int, ...]
    """The index of each link's setting."""
    slots: int
    """The window plus the swaps."""


def swap_chain(chain: Chain, min_fidelity: float) -> SwapChain | None:
    """Return the shortest protocol without distillation; total generation time breaks ties.

    The result is `None` if no settings reach the fidelity, or a repeater has only one qubit.
    """
    if not _can_swap(chain):
        return None
    window = _shortest_window(chain, min_fidelity)
    if window is None:
        return None
    return SwapChain(_cheapest_settings(chain, min_fidelity, window), window + _swap_slots(chain))


def place_swap_chain(chain: Chain, solution: SwapChain) -> ProtocolBuilder:
    """Return the timed operations of a swap-only protocol: its generations, then its swaps."""
    durations = [
        chain.settings[link][setting].slots for link, setting in enumerate(solution.settings)
    ]
    window = solution.slots - _swap_slots(chain)

    # Either the even or the odd links run first. With later starts, the pairs wait less.
    even_first, odd_first = (_starts(chain, durations, window, parity) for parity in (0, 1))
    starts = max(even_first, odd_first, key=sum)
    earliest = min(starts)

    builder = ProtocolBuilder(chain)
    for link, (start, setting) in enumerate(zip(starts, solution.settings, strict=True)):
        left_node, right_node = link, link + 1
        stored = (
            _is_stored(chain, starts, link, left_node),
            _is_stored(chain, starts, link, right_node),
        )
        builder.link(link, setting, start - earliest, stored)

    # `builder.swap` joins the pairs of two operations, and returns its own operation's number.
    # Operation i is the generation on link i. Each swap extends the pair so far by the next link,
    # and all swaps start at the end of the window.
    left_pair = 0
    for link in range(1, chain.hops):
        left_pair = builder.swap(left_pair, link, window - earliest)
    return builder


def protocol_slots(chain: Chain, generations: Sequence[LinkSetting]) -> int:
    """Return the length of the swap-only protocol that has one given setting on each link."""
    node_times = (
        _node_time(chain, node, generations[node - 1].slots, generations[node].slots)
        for node in range(1, chain.hops)
    )
    return max(node_times, default=generations[0].slots) + _swap_slots(chain)


def _swap_slots(chain: Chain) -> int:
    return chain.physics.swap_slots if chain.hops > 1 else 0


def _can_swap(chain: Chain) -> bool:
    """Return whether every repeater has a qubit for each of its two links."""
    repeaters = range(1, chain.hops)
    return all(
        chain.communication_qubits[node] + chain.storage_qubits[node] >= 2 for node in repeaters
    )


def _node_time(chain: Chain, node: int, left_slots: int, right_slots: int) -> int:
    """Return the slots in which a node generates its two links, given their durations."""
    is_sequential = chain.communication_qubits[node] == 1
    return left_slots + right_slots if is_sequential else max(left_slots, right_slots)


def _shortest_window(chain: Chain, min_fidelity: float) -> int | None:
    """Return the fewest slots before the swaps in which some settings reach the fidelity."""
    # The shortest window equals the time that some repeater needs for some two settings.
    slots = [[setting.slots for setting in settings] for settings in chain.settings]
    if chain.hops == 1:
        windows = set(slots[0])
    else:
        windows = {
            _node_time(chain, node, left_slots, right_slots)
            for node in range(1, chain.hops)
            for left_slots in slots[node - 1]
            for right_slots in slots[node]
        }

    ordered = sorted(windows)
    if not reaches(fidelity(_best_product(chain, ordered[-1])), min_fidelity):
        return None

    # The window at `high` reaches the fidelity, and the one at `low` does not. The index -1 stands
    # for a window that is shorter than all.
    low, high = -1, len(ordered) - 1
    while high - low > 1:
        middle = (low + high) // 2
        if reaches(fidelity(_best_product(chain, ordered[middle])), min_fidelity):
            high = middle
        else:
            low = middle
    return ordered[high]


def _best_product(chain: Chain, window: int) -> float:
    """Return the largest product of Werner parameters that fits a window.

    If no settings fit, the result is -1/3, which stands for the fidelity 0.
    """
    # Setting of the latest link -> the best product over the links so far.
    best = {
        index: werner_parameter(setting.fidelity)
        for index, setting in _usable_settings(chain, 0, window)
    }
    for link in range(1, chain.hops):
        extended = {}
        for index, setting in _usable_settings(chain, link, window):
            compatible = [
                product
                for previous, product in best.items()
                if _pair_fits(chain, link, previous, index, window)
            ]
            if compatible:
                extended[index] = max(compatible) * werner_parameter(setting.fidelity)
        best = extended
    return max(best.values(), default=-1 / 3)


def _usable_settings(chain: Chain, link: int, window: int) -> list[tuple[int, LinkSetting]]:
    """Return the settings of a link that fit a window, with their indices.

    Where there are swaps, settings of fidelity 1/4 (pure noise) are left out.
    """
    return [
        (index, setting)
        for index, setting in enumerate(chain.settings[link])
        if setting.slots <= window and (setting.fidelity > 0.25 or chain.hops == 1)
    ]


def _pair_fits(chain: Chain, node: int, left_setting: int, right_setting: int, window: int) -> bool:
    """Return whether a node's two links fit a window; they are the links node - 1 and node."""
    left_slots = chain.settings[node - 1][left_setting].slots
    right_slots = chain.settings[node][right_setting].slots
    return _node_time(chain, node, left_slots, right_slots) <= window


def _cheapest_settings(chain: Chain, min_fidelity: float, window: int) -> tuple[int, ...]:
    """Return the settings that fit a window and reach the fidelity in the fewest total slots."""
    # (Setting of the latest link, total slots so far) -> (best product, the settings that give it).
    best: dict[tuple[int, int], tuple[float, tuple[int, ...]]] = {}
    for index, setting in _usable_settings(chain, 0, window):
        best[index, setting.slots] = (werner_parameter(setting.fidelity), (index,))

    for link in range(1, chain.hops):
        extended: dict[tuple[int, int], tuple[float, tuple[int, ...]]] = {}
        for (previous, total_slots), (product, settings) in best.items():
            for index, setting in _usable_settings(chain, link, window):
                if not _pair_fits(chain, link, previous, index, window):
                    continue
                key = (index, total_slots + setting.slots)
                new_product = product * werner_parameter(setting.fidelity)
                if key not in extended or new_product > extended[key][0]:
                    extended[key] = (new_product, (*settings, index))
        best = extended

    # The higher fidelity breaks a tie in total slots.
    sufficient = [
        (total_slots, -product, settings)
        for (_, total_slots), (product, settings) in best.items()
        if reaches(fidelity(product), min_fidelity)
    ]
    _, _, settings = min(sufficient)
    return settings


def _starts(chain: Chain, durations: list[int], window: int, early_parity: int) -> list[int]:
    """Return the latest start of each link, if those of `early_parity` run before the others."""
    starts = [window - duration for duration in durations]

    # An early link must end before a neighbour with which it shares a single communication qubit.
    for link in range(early_parity, chain.hops, 2):
        deadlines = [window]
        if link > 0 and chain.communication_qubits[link] == 1:
            deadlines.append(starts[link - 1])
        if link + 1 < chain.hops and chain.communication_qubits[link + 1] == 1:
            deadlines.append(starts[link + 1])
        starts[link] = min(deadlines) - durations[link]
    return starts


def _is_stored(chain: Chain, starts: list[int], link: int, node: int) -> bool:
    """Return whether a link's qubit at `node` moves to storage; the earlier link has precedence.

    A qubit moves whenever a storage qubit is free, which releases its communication qubit. Of a
    repeater's two links, the one that starts first takes the first storage qubit, so the other
    needs a second.
    """
    other_link = node - 1 if link == node else node
    is_end_node = other_link < 0 or other_link >= chain.hops
    if is_end_node:
        return chain.storage_qubits[node] >= 1

    is_first = (starts[link], link) < (starts[other_link], other_link)
    return chain.storage_qubits[node] >= (1 if is_first else 2)
