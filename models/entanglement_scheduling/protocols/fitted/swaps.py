"""Swap-only protocols with the shortest generations for a given success probability.

These protocols generate one entangled pair on each of the h links of a repeater chain, and then
swap at all repeaters at once. A link of rate r that tries for the time d succeeds with probability
1 - exp(-r d). Longer generations thus succeed more often, but hold their qubits longer.

A *layout* fixes everything but the durations d, and gives each link a weight w. `layouts` lists V
of them. `fit` then minimises the sum of d / w over the links, such that all links succeed with a
given joint probability. It does so for all V layouts and N probabilities at once.

The quality of a pair is measured by its Werner parameter (4 F - 1) / 3, for the fidelity F. A swap
multiplies the parameters of its inputs.
"""

import itertools
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.entanglement_scheduling.protocols.chain import Chain
from planner.models.entanglement_scheduling.protocols.physics import ROUNDING, parameter

# Tuning values. Stored bounds are verified against the protocols that they give.
LATE_WEIGHTS = (1.0, 0.5, 0.2, 0.05)
"""Weights w that are tried for the links that run last. A lower weight shortens these links, so
the pairs of the earlier links wait less."""
RATE_POWERS = (0, 2)
"""Powers of a link's rate by which its weight is multiplied. With 0, the rate does not count. With
2, fast links run for longer, so that the slow ones, which decide the length, can be shorter."""
UPGRADES = sorted({round(1.25**power) - 1 for power in range(30)})
"""Numbers of setting upgrades that are tried beyond those that the noiseless fidelity needs."""
LOG_ODDS = np.arange(-9, 4.1, 0.25)
"""The joint success probabilities p at which `survey_swaps` samples, as ln(p / (1 - p))."""
NEWTON_STEPS = 7

LEFT, RIGHT = 0, 1
"""The two ends of a link, on the last axis of arrays of the shape (..., h, 2)."""


class Target(NamedTuple):
    """A fidelity to reach, and whether it must hold after decoherence and gate noise."""

    fidelity: float
    decoheres: bool

    @property
    def werner(self) -> float:
        """The lowest Werner parameter that the evaluator surely accepts."""
        return parameter(self.fidelity - ROUNDING / 2)


class Layouts(NamedTuple):
    """V ways to generate the h links of a chain, as late as possible before one round of swaps.

    A node generates pairs with its communication qubits, and may move a finished pair to a storage
    qubit. Two links can thus take turns on a repeater's communication qubit. A link that goes first
    at one of its ends is *early*. All other links are *late*, and end just as the swaps start.
    """

    setting: IntArray
    """(V, h): index of each link's setting, which is a fidelity and the rate r that it allows."""
    weight: FloatArray
    """(V, h): the weight w; a link with a higher weight gets a longer generation."""
    precedes: BoolArray
    """(V, h, 2): whether a link ends before its left or right neighbour begins."""
    stored: BoolArray
    """(V, h, 2): whether its left or right qubit moves to storage."""
    lanes: IntArray
    """(V,): parallel copies of the protocol that the qubits can hold."""


class Fit(NamedTuple):
    """The protocols of V layouts at N success probabilities; times are in slots."""

    start: IntArray
    """(N, V, h): first slot of each generation."""
    duration: IntArray
    """(N, V, h): slots of each generation."""
    load: FloatArray
    """(N, V, h + 1): busy slots per communication qubit of each node."""
    length: IntArray
    """(N, V): slots of the whole protocol."""
    success: FloatArray
    """(N, V): probability that all generations and swaps succeed."""
    werner: FloatArray
    """(N, V): Werner parameter of the end-to-end pair."""


class Survey(NamedTuple):
    """A sample of protocols that reach a fidelity; each array has one entry per protocol."""

    success: FloatArray
    """Probability of delivering a pair."""
    length: FloatArray
    """Seconds."""
    load: FloatArray
    """Busy seconds per qubit of the busiest pool: a node's communication or storage qubits."""
    lanes: FloatArray
    """Parallel copies that the qubits can hold."""


def _upgraded_settings(chain: Chain, weight: FloatArray, target: Target) -> list[tuple[int, ...]]:
    """Return choices of one setting per link, by greedy upgrades from the fastest settings.

    An upgrade gives one link a setting of higher fidelity. The result begins with the first choice
    that would reach the target without noise. Noise may call for more, so it also has the choices
    after 1, 2, 3, ... further upgrades (`UPGRADES`), and ends with the highest fidelities.
    """
    chosen = [
        max(settings, key=lambda setting: (setting.rate, setting.fidelity))
        for settings in chain.settings
    ]
    sufficient = []  # The choices that reach the target without noise.
    while True:
        indices = tuple(chain.settings[link].index(setting) for link, setting in enumerate(chosen))
        if np.prod([parameter(setting.fidelity) for setting in chosen]) >= target.werner:
            sufficient.append(indices)

        # Rank the upgrades by their cost per gain. The links' Werner parameters multiply, so the
        # gain is proportional to the relative rise of this link's parameter.
        cost_per_gain = {}
        for link, old in enumerate(chosen):
            for new in chain.settings[link]:
                if new.fidelity > old.fidelity:
                    added_time_per_pair = 1 / new.rate - 1 / old.rate
                    gain = (new.fidelity - old.fidelity) / parameter(new.fidelity)
                    cost_per_gain[link, new] = added_time_per_pair / weight[link] / gain
        if not cost_per_gain:  # Every link has its highest fidelity.
            return [sufficient[count] for count in UPGRADES if count < len(sufficient)] + [indices]

        link, new = min(cost_per_gain, key=cost_per_gain.__getitem__)
        chosen[link] = new


def _at_nodes(ends: BoolArray | IntArray) -> IntArray:
    """Sum values at the ends of links, (..., h, 2), by node, (..., h + 1)."""
    *leading, hops, _ = ends.shape
    total = np.zeros((*leading, hops + 1), dtype=np.int64)
    total[..., :-1] = ends[..., LEFT]
    total[..., 1:] += ends[..., RIGHT]
    return total


def _link_ends(chain: Chain) -> tuple[IntArray, BoolArray]:
    """Return the node at both ends of each link, and whether it is a repeater; both (h, 2)."""
    node = np.arange(chain.hops)[:, None] + np.array([LEFT, RIGHT])
    return node, (node > 0) & (node < chain.hops)


def _generation_orders(chain: Chain) -> list[BoolArray]:
    """Return the distinct values of `Layouts.precedes`, (h, 2): odd or even links run first."""
    node, is_repeater = _link_ends(chain)
    link = np.arange(chain.hops)[:, None]

    # A repeater with storage may generate its two links one after the other. It has to if it has
    # only one communication qubit.
    may_be_sequential = np.array(chain.storage) > 0
    must_be_sequential = may_be_sequential & (np.array(chain.communication) == 1)

    orders: dict[bytes, BoolArray] = {}
    for early_parity in (1, 0):
        for is_sequential in (must_be_sequential, may_be_sequential):
            precedes = (link % 2 == early_parity) & is_repeater & is_sequential[node]
            orders[precedes.tobytes()] = precedes
    return list(orders.values())


def _storage_choices(chain: Chain, precedes: BoolArray, rate: FloatArray) -> list[BoolArray]:
    """Return three values of `Layouts.stored`, (h, 2), for one order of the links.

    The first stores only the qubits that must make way for a late link. The second also stores
    the other qubit of each early link, where storage allows. The third stores as many qubits as
    possible. `rate` is the highest rate of each link.
    """
    node, is_repeater = _link_ends(chain)
    storage = np.array(chain.storage)
    has_storage_for_all = storage[node] >= np.where(is_repeater, 2, 1)

    # A repeater's only storage qubit goes to its early link if it has one, or else to its slower.
    unclaimed_storage = storage - _at_nodes(precedes)  # (h + 1,)
    is_unclaimed = unclaimed_storage[node] > 0
    can_store = has_storage_for_all | (is_unclaimed & _is_slower_than_neighbour(rate))

    is_early = precedes.any(axis=1, keepdims=True)
    return [precedes, precedes | (can_store & is_early), precedes | can_store]


def _is_slower_than_neighbour(rate: FloatArray) -> BoolArray:
    """Return whether each link is slower than its left and its right neighbour, (h, 2).

    In a tie, the left link counts as the slower. The two entries at the chain's ends mean nothing.
    """
    left_rate, right_rate = np.roll(rate, 1), np.roll(rate, -1)
    return np.stack([rate < left_rate, rate <= right_rate], axis=1)


def _max_lanes(chain: Chain, precedes: BoolArray, stored: BoolArray) -> int:
    """Return how many copies of a layout the qubits of a chain can hold."""
    # Both arrays are (2, h + 1), for communication and storage qubits. Each end of a link needs a
    # communication qubit, unless it precedes the neighbour there, with which it then shares one.
    available = np.array([chain.communication, chain.storage])
    needed = _at_nodes(np.array([~precedes, stored]))
    return int((available[needed > 0] // needed[needed > 0]).min())


@lru_cache(maxsize=2048)
def layouts(chain: Chain, target: Target) -> Layouts:
    """Return the distinct combinations of link order, weights, storage and settings."""
    rate = np.array([max(setting.rate for setting in settings) for settings in chain.settings])

    distinct: dict[object, tuple[object, ...]] = {}
    for precedes in _generation_orders(chain):
        is_early = precedes.any(axis=1)
        late_weights = LATE_WEIGHTS if is_early.any() else (1.0,)
        storage_choices = _storage_choices(chain, precedes, rate)

        for late_weight, power in itertools.product(late_weights, RATE_POWERS):
            weight = np.where(is_early, 1, late_weight) * (rate / rate.min()) ** power
            setting_choices = _upgraded_settings(chain, weight, target)
            for stored in storage_choices:
                lanes = _max_lanes(chain, precedes, stored)
                key = weight.tobytes(), precedes.tobytes(), stored.tobytes()
                for setting in setting_choices:
                    distinct[setting, key] = (setting, weight, precedes, stored, lanes)

    columns = zip(*distinct.values(), strict=True)
    return Layouts(*(np.array(column) for column in columns))


def _loss_of(mean_pairs: FloatArray) -> FloatArray:
    """Return the loss -ln(1 - exp(-r d)) of a generation, given its mean number of pairs r d.

    The function is its own inverse: applied to a loss, it returns the r d that has this loss.
    """
    return np.asarray(-np.log(-np.expm1(-np.maximum(mean_pairs, 1e-300))))


def _durations(
    rate: FloatArray, weight: FloatArray, min_slots: FloatArray, success: FloatArray
) -> IntArray:
    """Return the slots (N, V, h) in which all links succeed with the joint probability `success`.

    `rate` (pairs per slot), `weight` and `min_slots` are (V, h). The *loss* of a link is -ln of its
    success probability, so the losses of all links must add up to at most -ln(success).
    """
    allowed_loss = -np.log(success) * (1 - 1e-9)  # Rounding errors must not miss the success.
    slots = np.maximum(np.ceil(_optimal_durations(rate, weight, allowed_loss)), min_slots)

    # Rounding up to slots leaves some loss unused. Spend it on shortening one link after another.
    loss = _loss_of(rate * slots)
    for link in range(rate.shape[1]):
        unused_loss = allowed_loss - loss.sum(axis=2)
        needed_mean_pairs = _loss_of(loss[..., link] + unused_loss)  # From a loss back to r d.
        enough = np.ceil(needed_mean_pairs / rate[:, link])
        slots[..., link] = np.maximum(np.minimum(slots[..., link], enough), min_slots[:, link])
        loss[..., link] = _loss_of(rate[:, link] * slots[..., link])

    return np.asarray(np.minimum(slots, 2**53), dtype=np.int64)  # The cap prevents an overflow.


def _optimal_durations(
    rate: FloatArray, weight: FloatArray, allowed_loss: FloatArray
) -> FloatArray:
    """Return the fractional durations d, (N, V, h), with the least sum of d / w within the loss.

    1. A link's loss, -ln(1 - exp(-r d)), falls with d at the slope r / (exp(r d) - 1).
    2. At the optimum, that slope is u / w for every link, with a common Lagrange multiplier u.
    3. Solving for d gives d = ln(1 + r w / u) / r, at which the loss is ln(1 + u / (r w)).
    4. Newton's method finds the u at which these losses add up to `allowed_loss`.

    For two links with r = w = 1 and a success of 1/4, u = 1. Each then tries for d = ln 2, and
    succeeds with probability 1/2.
    """
    weighted_rate = rate * weight
    # NumPy sums over a short first axis several times as fast as over a short last one.
    weighted_rate_by_link = np.ascontiguousarray(weighted_rate.T)[:, None]  # (h, 1, V)

    # The first u gives all the allowed loss to the link of least r w, so it is too large. The steps
    # are taken in ln u, in which the total loss is convex, so they approach the root from above.
    multiplier = np.expm1(allowed_loss) * weighted_rate.min(axis=1)  # u, (N, V)
    for _ in range(NEWTON_STEPS):
        failure_odds = multiplier / weighted_rate_by_link  # u / (r w), (h, N, V)
        excess_loss = np.log1p(failure_odds).sum(axis=0) - allowed_loss
        derivative = (failure_odds / (1 + failure_odds)).sum(axis=0)
        multiplier *= np.exp(-excess_loss / derivative)
    return np.asarray(np.log1p(weighted_rate / multiplier[..., None]) / rate)


def _link_parameters(chain: Chain, setting: IntArray) -> tuple[FloatArray, FloatArray, FloatArray]:
    """Return pairs per slot, Werner parameter and fewest slots of the settings (V, h) of links."""
    slot = chain.physics.slot
    by_link = []
    for link, offered in enumerate(chain.settings):
        table = np.array([(s.rate * slot, parameter(s.fidelity), s.slots) for s in offered])
        by_link.append(table[setting[:, link]])
    rate, werner, min_slots = np.array(by_link).T  # From (h, V, 3) to (3, V, h).
    return rate, werner, min_slots


def fit(chain: Chain, target: Target, success: FloatArray) -> Fit:
    """Return the protocols of all layouts whose generations jointly succeed with `success`.

    `success` is (N, V) or (N, 1), in (0, 1). The protocols may miss the target, so the caller
    compares their `werner` with it.
    """
    layout = layouts(chain, target)
    physics = chain.physics
    swaps = chain.hops - 1
    swap_slots = physics.swap_slots if swaps else 0

    rate, fresh_werner, min_slots = _link_parameters(chain, layout.setting)
    duration = _durations(rate, layout.weight, min_slots, success)
    link_success = -np.expm1(-rate * duration)

    # A late link ends just as the swaps start. The pair of an early link waits for the generations
    # of the neighbours that it precedes.
    wait_for_left = np.where(layout.precedes[..., LEFT], np.roll(duration, 1, axis=2), 0)
    wait_for_right = np.where(layout.precedes[..., RIGHT], np.roll(duration, -1, axis=2), 0)
    wait = np.maximum(wait_for_left, wait_for_right)
    swap_start = (duration + wait).max(axis=2)

    # The Werner parameter is multiplied by exp(-noise), where a qubit that waits for the time t
    # adds t / lifetime. Both qubits of a pair decay while it waits, but only the qubits at the two
    # ends of the chain decay during the swaps.
    lifetime = np.where(layout.stored, physics.storage_time, physics.communication_time)
    qubit_decay = physics.slot / lifetime  # (V, h, 2), per slot.
    pair_decay = qubit_decay.sum(axis=2)  # (V, h)
    end_decay = qubit_decay[:, 0, LEFT] + qubit_decay[:, -1, RIGHT]  # (V,)
    waiting_noise = (pair_decay * wait).sum(axis=2)  # (N, V)
    noise = waiting_noise + end_decay * swap_slots + physics.swap_noise * swaps
    if physics.herald_wait:  # A pair decays from the moment at which it is made.
        noise += _generation_noise(rate, pair_decay, duration, link_success).sum(axis=2)
    if not target.decoheres:
        noise = np.zeros_like(noise)

    # A qubit that is not stored keeps its communication qubit busy until the swaps end.
    holding = np.where(layout.stored, 0, (wait + swap_slots)[..., None])
    busy = duration[..., None] + holding
    return Fit(
        start=swap_start[..., None] - wait - duration,
        duration=duration,
        load=_at_nodes(busy) / np.array(chain.communication),
        length=swap_start + swap_slots,
        success=link_success.prod(axis=2) * physics.swap_success**swaps,
        werner=fresh_werner.prod(axis=1) * np.exp(-noise),
    )


def _generation_noise(
    rate: FloatArray, pair_decay: FloatArray, duration: IntArray, link_success: FloatArray
) -> FloatArray:
    """Return the noise (N, V, h) that a pair gathers before the end d of its generation.

    1. Given a success, the time t at which the pair is made has the density
       r exp(-r t) / (1 - exp(-r d)).
    2. It then decays at the rate c = `pair_decay`, by the factor exp(-c (d - t)).
    3. With g(x) = (1 - exp(-x)) / x, integration over t gives the mean factor
       exp(-min(r, c) d) g(|r - c| d) / g(r d). The noise is -ln of that.
    """
    gap = np.maximum(abs(rate - pair_decay) * duration, 1e-12)  # |r - c| d
    g_of_gap = -np.expm1(-gap) / gap
    g_quotient = g_of_gap * rate * duration / link_success  # g(r d) is `link_success` / (r d).
    return np.asarray(np.minimum(rate, pair_decay) * duration - np.log(g_quotient))


@lru_cache(maxsize=1024)
def survey_swaps(chain: Chain, target: Target) -> Survey:
    """Return a sample of the swap-only protocols that reach a target, for all layouts."""
    grid_success = 1 / (1 + np.exp(-LOG_ODDS[:, None]))  # (N, 1)
    on_grid = fit(chain, target, grid_success)

    # A higher success needs longer generations, and so lowers the fidelity. Add for each layout the
    # success that just meets the target. `interp` needs rising values, hence the minus signs.
    limits = [np.interp(-target.werner, -werner, LOG_ODDS) for werner in on_grid.werner.T]
    limit_success = 1 / (1 + np.exp(-np.array([limits])))  # (1, V), from log odds.
    at_limit = fit(chain, target, limit_success)
    samples = Fit._make(np.concatenate(both) for both in zip(on_grid, at_limit, strict=True))

    lanes = np.broadcast_to(layouts(chain, target).lanes, samples.length.shape)
    is_usable = (samples.werner >= target.werner) & (lanes > 0) & (samples.success > 0)
    slot = chain.physics.slot
    return Survey(
        success=samples.success[is_usable],
        length=np.asarray(samples.length[is_usable] * slot, dtype=np.float64),
        load=samples.load[is_usable].max(axis=1) * slot,
        lanes=lanes[is_usable].astype(np.float64),
    )
