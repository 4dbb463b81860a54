"""Swap-only protocols with the shortest generations for a given success probability.

Links of rates r that last d = ln(1 + r w / u) / r minimise the sum of d / w at their joint success.
Newton's method finds the Lagrange multiplier u, for V layouts of h links and N successes at once.
"""

import itertools
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.entanglement_scheduling.protocols.chain import Chain
from planner.models.entanglement_scheduling.protocols.physics import ROUNDING, parameter

LATE_WEIGHTS = (1.0, 0.5, 0.2, 0.05)
"""Weights w of the links that run last; shortening them spares the pairs that wait."""
UPGRADES = sorted({round(1.25**power) - 1 for power in range(30)})
"""Numbers of setting upgrades that are tried beyond those that the ideal fidelity needs."""
LOG_ODDS = np.arange(-9, 4.1, 0.25)
"""Joint successes of the generations at which a chain is surveyed."""
NEWTON_STEPS = 7


class Target(NamedTuple):
    """A fidelity to reach, and whether it must hold after decoherence and gate noise."""

    fidelity: float
    decoheres: bool

    @property
    def werner(self) -> float:
        """The lowest Werner parameter that the evaluator surely accepts."""
        return parameter(self.fidelity - ROUNDING / 2)


class Layouts(NamedTuple):
    """Ways to generate the links of a chain, as late as possible before one round of swaps."""

    setting: IntArray
    """(V, h)."""
    weight: FloatArray
    """(V, h)."""
    precedes: BoolArray
    """(V, h, 2): whether a link ends before its left or right neighbour begins."""
    stored: BoolArray
    """(V, h, 2): whether its left or right qubit moves to storage."""
    lanes: IntArray
    """(V,): parallel copies that the qubits can hold."""


class Fit(NamedTuple):
    """The layouts at N successes. Times are in slots, and other arrays are (N, V)."""

    start: IntArray
    """(N, V, h)."""
    duration: IntArray
    """(N, V, h)."""
    load: FloatArray
    """(N, V, h + 1): busy slots per communication qubit of each node."""
    length: IntArray
    success: FloatArray
    werner: FloatArray


class Survey(NamedTuple):
    """Sampled protocols that reach a target, with one entry for each."""

    success: FloatArray
    length: FloatArray
    """Seconds."""
    load: FloatArray
    """Busy seconds per qubit of the busiest pool."""
    lanes: FloatArray


def _settings(chain: Chain, weight: FloatArray, target: Target) -> list[tuple[int, ...]]:
    """Return settings of the links by greedy upgrades, from the fastest to the cleanest."""
    links = chain.settings
    chosen = [max(own, key=lambda each: (each.rate, each.fidelity)) for own in links]
    sufficient = []
    while True:
        indices = tuple(own.index(each) for own, each in zip(links, chosen, strict=True))
        if np.prod([parameter(each.fidelity) for each in chosen]) >= target.werner:
            sufficient.append(indices)
        time_per_gain = {}
        for link, old in enumerate(chosen):
            for new in (each for each in links[link] if each.fidelity > old.fidelity):
                gain = (new.fidelity - old.fidelity) / parameter(new.fidelity)
                time_per_gain[link, new] = (1 / new.rate - 1 / old.rate) / weight[link] / gain
        if not time_per_gain:
            return [sufficient[count] for count in UPGRADES if count < len(sufficient)] + [indices]
        link, new = min(time_per_gain, key=time_per_gain.__getitem__)
        chosen[link] = new


def _at_nodes(ends: BoolArray | IntArray) -> IntArray:
    """Sum values at the ends of links, (..., h, 2), by node."""
    total = np.zeros((*ends.shape[:-2], ends.shape[-2] + 1), dtype=np.int64)
    total[..., :-1] = ends[..., 0]
    total[..., 1:] += ends[..., 1]
    return total


@lru_cache(maxsize=2048)
def layouts(chain: Chain, target: Target) -> Layouts:
    """Return the distinct combinations of order, storage, weights and settings."""
    qubits, storage = pools = np.array([chain.communication, chain.storage])
    link = np.arange(chain.hops)[:, None]
    node = link + np.array([0, 1])
    is_repeater = (node > 0) & (node < chain.hops)
    rate = np.array([max(each.rate for each in own) for own in chain.settings])
    is_slower = np.stack([rate < np.roll(rate, 1), rate <= np.roll(rate, -1)], axis=1)
    # A repeater with storage may generate its links in turn, and must if it has only one qubit.
    orders = [
        (link % 2 == parity) & is_repeater & ((storage > 0) & is_sequential)[node]
        for parity, is_sequential in itertools.product((1, 0), (qubits == 1, True))
    ]
    rows: dict[object, tuple[object, ...]] = {}
    for precedes in {order.tobytes(): order for order in orders}.values():
        is_early = precedes.any(axis=1)
        # A repeater's only storage qubit goes to the earlier link, or else to the slower one.
        unclaimed = (storage - _at_nodes(precedes))[node]
        can_store = (storage[node] > is_repeater) | ((unclaimed > 0) & is_slower)
        # Equal weights minimise the qubit time; favouring slow links shortens the protocol.
        for late, power in itertools.product(LATE_WEIGHTS if is_early.any() else (1.0,), (0, 2)):
            weight = np.where(is_early, 1, late) * (rate / rate.min()) ** power
            settings = _settings(chain, weight, target)
            for prefers_storage in (False, is_early[:, None], True):
                stored = precedes | (can_store & prefers_storage)
                held = _at_nodes(np.array([~precedes, stored]))
                lanes = (pools[held > 0] // held[held > 0]).min()
                key = weight.tobytes(), precedes.tobytes(), stored.tobytes()
                rows |= {(own, key): (own, weight, precedes, stored, lanes) for own in settings}
    return Layouts(*map(np.array, zip(*rows.values(), strict=True)))


def _durations(
    rate: FloatArray, weight: FloatArray, least: FloatArray, success: FloatArray
) -> IntArray:
    """Return the slots (N, V, h) in which all links succeed with a probability; rates per slot."""
    allowed_loss = -np.log(success) * (1 - 1e-9)  # Rounding errors must not miss the success.
    scale = rate * weight
    multiplier = np.expm1(allowed_loss) * scale.min(axis=1)
    # NumPy sums over a short first axis several times as fast as over a short last one.
    scale_by_link = np.ascontiguousarray(scale.T)[:, None]
    for _ in range(NEWTON_STEPS):  # The loss is convex in ln u, and the start is above the root.
        odds = multiplier / scale_by_link
        excess = np.log1p(odds).sum(axis=0) - allowed_loss
        multiplier *= np.exp(-excess / (odds / (1 + odds)).sum(axis=0))
    slots = np.maximum(np.ceil(np.log1p(scale / multiplier[..., None]) / rate), least)

    def loss_of(mean_pairs: FloatArray) -> FloatArray:
        """Return -ln(success) of a generation; the function is its own inverse."""
        return np.asarray(-np.log(-np.expm1(-np.maximum(mean_pairs, 1e-300))))

    loss = loss_of(rate * slots)
    for link in range(rate.shape[1]):  # Rounding all links up leaves enough to shorten some.
        spare = allowed_loss - loss.sum(axis=2)
        enough = np.ceil(loss_of(loss[..., link] + spare) / rate[:, link])
        slots[..., link] = np.maximum(np.minimum(slots[..., link], enough), least[:, link])
        loss[..., link] = loss_of(rate[:, link] * slots[..., link])
    return np.asarray(np.minimum(slots, 2**53), dtype=np.int64)


def fit(chain: Chain, target: Target, success: FloatArray) -> Fit:
    """Fit the layouts to joint successes of their generations in (0, 1), (N, V) or (N, 1)."""
    ways, physics = layouts(chain, target), chain.physics
    tables = (
        np.array([(each.rate * physics.slot, parameter(each.fidelity), each.slots) for each in own])
        for own in chain.settings
    )
    rate, fresh, least = np.array([own[ways.setting[:, i]] for i, own in enumerate(tables)]).T
    duration = _durations(rate, ways.weight, least, success)
    wait_for_left = np.roll(duration, 1, axis=2) * ways.precedes[..., 0]
    wait_for_right = np.roll(duration, -1, axis=2) * ways.precedes[..., 1]
    wait = np.maximum(wait_for_left, wait_for_right)
    swaps = chain.hops - 1
    swap_start, swap_slots = (duration + wait).max(axis=2), physics.swap_slots if swaps else 0
    link_success = -np.expm1(-rate * duration)

    lifetime = np.where(ways.stored, physics.storage_time, physics.communication_time)
    qubit_decay = physics.slot / lifetime
    decay, end_decay = qubit_decay.sum(axis=2), qubit_decay[:, 0, 0] + qubit_decay[:, -1, 1]
    noise = (decay * wait).sum(axis=2) + end_decay * swap_slots + physics.swap_noise * swaps
    if physics.herald_wait:  # The vectorised form of `physics.herald_loss`.
        spread = np.maximum(abs(rate - decay) * duration, 1e-12)
        mean = -np.expm1(-spread) / spread * rate * duration / link_success
        noise += (np.minimum(rate, decay) * duration - np.log(mean)).sum(axis=2)
    busy = duration[..., None] + ~ways.stored * (wait + swap_slots)[..., None]
    return Fit(
        start=swap_start[..., None] - wait - duration,
        duration=duration,
        load=_at_nodes(busy) / np.array(chain.communication),
        length=swap_start + swap_slots,
        success=link_success.prod(axis=2) * physics.swap_success**swaps,
        werner=fresh.prod(axis=1) * np.exp(-noise * target.decoheres),
    )


@lru_cache(maxsize=1024)
def survey_swaps(chain: Chain, target: Target) -> Survey:
    """Sample each layout on a grid of successes, and where decoherence just meets the target."""
    grid = fit(chain, target, 1 / (1 + np.exp(-LOG_ODDS[:, None])))
    limit = np.array([[np.interp(-target.werner, -own, LOG_ODDS) for own in grid.werner.T]])
    edge = fit(chain, target, 1 / (1 + np.exp(-limit)))
    found = Fit._make(map(np.concatenate, zip(grid, edge, strict=True)))
    lanes = np.broadcast_to(layouts(chain, target).lanes, found.length.shape)
    works, slot = (found.werner >= target.werner) & (lanes * found.success > 0), chain.physics.slot
    length, load = found.length[works] * slot, found.load[works].max(axis=1) * slot
    return Survey(*np.array([found.success[works], length, load, lanes[works]]))
