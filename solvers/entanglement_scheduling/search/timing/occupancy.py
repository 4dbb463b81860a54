"""First-fit placement of periodic protocols on bitsets: bit t of an integer stands for slot t."""

from collections import defaultdict
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.protocols.fitted.options import Option


class Hold(NamedTuple):
    """Qubits of a pool that a repetition holds in the slots [begin, end) after its start."""

    pool: int
    qubits: int
    begin: int
    end: int


def holds_of(option: Option) -> list[Hold]:
    """Return the resource profile of all lanes, as disjoint intervals on each pool."""
    shape = option.shape
    change: dict[tuple[int, int], int] = defaultdict(int)
    for pool, begin, end in zip(
        shape.pool.tolist(), shape.begin.tolist(), shape.end.tolist(), strict=True
    ):
        change[pool, begin] += option.lanes
        change[pool, end] -= option.lanes
    holds, qubits = [], 0
    for (pool, begin), (_, end) in pairwise(sorted(event for event in change if change[event])):
        qubits += change[pool, begin]
        if qubits:
            holds.append(Hold(pool, qubits, begin, end))
    return holds


@lru_cache(maxsize=256)
def _multiples(period: int, cycle: int) -> int:
    return int("1".zfill(period) * (cycle // period), 2)


def _any_of_next(slots: int, count: int, stride: int = 1) -> int:
    """Return the slots t for which one of t, t + stride, ... (`count` in all) is set."""
    covered = 1
    while 2 * covered < count:
        slots |= slots >> (covered * stride)
        covered *= 2
    return slots | slots >> ((count - covered) * stride)


class Occupancy:
    """The busy qubits over a cycle. A qubit budget is spent where a placement needs it."""

    def __init__(self, network: Network, cycle: int) -> None:
        self.cycle, self.spare = cycle, network.spare
        self.minimum: list[int] = network.with_qubits(network.minimum).capacity.tolist()
        self.levels: list[list[int]] = [[] for _ in self.minimum]
        """Entry k of a pool has the slots in which more than k of its qubits are busy."""

    def free_starts(
        self, option: Option, holds: list[Hold], *, is_strict: bool, may_spend: bool
    ) -> int:
        """Return all slots in which a repetition can start; none unless every period has one."""
        period = option.period
        firsts = 1 if is_strict else _multiples(period, self.cycle)
        lasts = firsts << (period - 1)
        starts = (firsts << (period - option.shape.length + 1)) - firsts
        spare = self._unspent() if may_spend else 0
        sizes: dict[int, int] = {}
        for pool, qubits, begin, end in holds:
            levels = self.levels[pool]
            size = sizes.get(pool) or max(self.minimum[pool], len(levels))
            while size < len(levels) + qubits:
                if size >= qubits:
                    blocked = _any_of_next(levels[size - qubits], end - begin) >> begin
                    if is_strict:
                        blocked = _any_of_next(blocked, self.cycle // period, period)
                    left = starts ^ (starts & blocked)
                    # The subtraction borrows a period's last bit only if it has no other.
                    if (((left | lasts) - firsts) | left) & lasts == lasts:
                        starts = left
                        break
                if not spare or pool % 2:  # The budget has only communication qubits.
                    return 0
                size, spare = size + 1, spare - 1
            sizes[pool] = size
        return self.tiled(starts, period) if is_strict else starts

    def tiled(self, starts: int, period: int) -> int:
        """Repeat the starts of one period over the cycle."""
        return starts * _multiples(period, self.cycle)

    def _unspent(self) -> int:
        pools = zip(self.levels, self.minimum, strict=True)
        return self.spare - sum(max(0, len(levels) - least) for levels, least in pools)

    def one_per_period(self, free: int, period: int, *, alternates: bool) -> int:
        """Return the earliest starts; taking the latest in every other period joins their gaps."""
        if not alternates:
            return free & ~(free - _multiples(period, self.cycle))
        starts, window = 0, (1 << period) - 1
        for index, first in enumerate(range(0, self.cycle, period)):
            own = (free >> first) & window
            starts |= (1 << (own.bit_length() - 1) if index % 2 else own & -own) << first
        return starts

    def reserve(self, holds: list[Hold], starts: int) -> None:
        """Add the repetitions that begin in the given slots."""
        for pool, qubits, begin, end in holds:
            slots = (starts << end) - (starts << begin)
            old = self.levels[pool]
            if qubits == 1 and old and not old[0] & slots:  # The usual case changes one level.
                self.levels[pool] = [old[0] | slots, *old[1:]]
                continue
            pairs = zip(old + [0] * qubits, [slots] * qubits + old, strict=True)
            self.levels[pool] = [new for same, lower in pairs if (new := same | (lower & slots))]

    def release(self, holds: list[Hold], starts: int) -> None:
        """Undo `reserve`."""
        for pool, qubits, begin, end in holds:
            slots = (starts << end) - (starts << begin)
            old = self.levels[pool]
            if len(old) == 1:
                self.levels[pool] = [] if old[0] == slots else [old[0] ^ slots]
                continue
            pairs = zip(old, old[qubits:] + [0] * qubits, strict=True)
            self.levels[pool] = [new for same, higher in pairs if (new := (same & ~slots) | higher)]
