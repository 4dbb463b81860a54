"""Lower bounds on the iteration time under the 1F1B schedule, for the pooled relaxation.

An iteration takes at least as long as any chain of dependent passes and transfers. A labelling
algorithm builds pipelines from the last stage backwards, and `ScheduleBounds` keeps track of the
longest chains through each pipeline suffix.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.gradient_sync import exposed_sync
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.pooled.options import (
    Boxes,
    StageOptions,
    geometric_edges,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.prefixes import PrefixBounds
from planner.models.heterogeneous_training.proofs.profiles.pooled.transfers import PoolTransfers
from planner.models.heterogeneous_training.view import Configuration

_TAIL_INTERVALS = 12
"""The number of intervals into which `ScheduleBounds._split` divides a range."""
_TINY = 1e-300
"""The smallest divisor, which avoids divisions by zero."""


class _SuffixTimes(NamedTuple):
    """The *label* of a pipeline suffix: lower bounds in seconds, counted from its first pass."""

    front_time: FloatArray
    """The time for which each micro-batch occupies the suffix's first stage."""
    round_trip: FloatArray
    """The time until the first micro-batch is back from the end of the pipeline."""
    passes_end: FloatArray
    """The time until that first stage ends its last pass."""
    end: FloatArray
    """The time until all stages of the suffix have closed."""


class _StageTimes(NamedTuple):
    """The seconds that one micro-batch takes on a stage."""

    forward: FloatArray
    backward: FloatArray
    work: FloatArray
    """Both passes."""
    load: FloatArray
    """Both passes, and a send to the next stage and back."""


class ScheduleBounds(PrefixBounds):
    """The bounds under 1F1B for one *family*: configurations that differ in their DP degree.

    These degrees are `data_degrees`, and `family` is the configuration with the smallest.

    This class bounds the chains through a suffix. The base class bounds the *prefix*, the stages
    before the suffix, from the costs that `_with_costs` gives to each possible stage.
    """

    def __init__(
        self,
        transfers: PoolTransfers,
        family: Configuration,
        data_degrees: list[int],
        effort: Effort,
    ) -> None:
        pools = transfers.pools
        effort.spend(300 + 60 * len(pools.pools) ** 2)  # An estimate of the microseconds.

        # A send has arrived after `_send` seconds. Both arrays are
        # `[sending kind, receiving kind, layer whose output is sent]`.
        self._link_time, self._send = transfers.sends(family.micro_batch, family.data)
        self._ring_per_byte = transfers.rings(family.data)
        """For each kind, a bound on the seconds per byte of the ring that reduces its gradients."""
        self._blocks_sends = pools.view.blocks_sends(interleave=1)
        """Whether both stages wait for each send; otherwise sends overlap with compute."""

        # These two minima over all possible stages are placeholders until the base constructor has
        # listed the stages. It passes them to `_with_costs`, which sets both.
        self._forward_share = 0.0
        """A lower bound on the share of any stage's load that lies in the forward direction."""
        self._first_closing = 0.0
        """A lower bound on the closing time of the pipeline's first stage."""
        super().__init__(pools, family, data_degrees, effort)

    def _closing(self, kind: IntArray, start: IntArray, end: IntArray) -> FloatArray:
        """Return the closing time of some stages; infinite if their replicas share no fabric."""
        tables = self.tables
        is_sharded = self.family.sharded  # Whether the replicas divide the optimizer step.
        per_byte = self._ring_per_byte[kind]

        # Bound the part of the synchronisation that no pass hides. At best, the `ring` (latency,
        # seconds per byte) has no latency, and passes of unlimited length to overlap with.
        sync = exposed_sync(
            self.pools.view.training,
            is_sharded,
            ring=(0, np.nan_to_num(per_byte, posinf=0)),
            parameters=tables.parameters[kind, start, end],
            layers=end - start,
            forward=np.inf,
            window=np.inf,
        )
        update = tables.update[kind, start, end] / (max(self.data_degrees) if is_sharded else 1)
        return np.where(np.isfinite(per_byte), sync + update, np.inf)

    def _with_costs(
        self, kind: IntArray, start: IntArray, end: IntArray, allowed_kinds: IntArray
    ) -> StageOptions:
        """Return all possible stages with two costs each, and record two minima over them.

        - The *load* is the stage's part of one micro-batch's round trip, with a send each way.
        - The *tail* is the bound on the whole iteration that follows from this stage alone.
        """
        tables = self.tables
        work = tables.work[kind, start, end]
        closing = self._closing(kind, start, end)
        fastest_send = self._send[:, allowed_kinds].min(axis=1, initial=np.inf)  # [kind, layer]
        to_next = fastest_send[kind, end - 1]
        to_next[end == self.pools.view.layers] = 0  # The last stage sends nothing.

        # A load consists of passes and sends. The forward share of the passes is forward / work,
        # and that of the sends is 1/2. The smallest of these shares holds for every load.
        forward_shares = tables.forward[kind, start, end] / np.maximum(work, _TINY)
        self._forward_share = forward_shares[work > 0].min(initial=0.5)
        self._first_closing = closing[start == 0].min(initial=np.inf)

        passes = self.batches * (work + to_next if self._blocks_sends else work)
        earlier_work = self._min_work_before_each_layer(allowed_kinds)[start]
        tail = passes + self._time_around_passes(earlier_work, closing)
        return StageOptions(kind, start, end, load=work + 2 * to_next, tail=tail)

    def _time_around_passes(self, earlier_work: FloatArray, closing: FloatArray) -> FloatArray:
        """Return the least time of an iteration before a stage's first pass and after its last.

        `earlier_work` is the time of both passes through the earlier layers. There are two chains:

        1. earlier layers forward -> (the stage) -> earlier layers backward -> first stage closes
        2. earlier layers forward -> (the stage) -> the stage itself closes
        """
        via_first_closing = earlier_work + self._first_closing
        earlier_forward = self._forward_share * earlier_work
        via_own_closing = earlier_forward + closing
        return np.asarray(np.maximum(via_first_closing, via_own_closing))

    def _min_work_before_each_layer(self, allowed_kinds: IntArray) -> FloatArray:
        """Return the time of both passes through all earlier layers, each on its fastest kind."""
        # `work[kind, i, i + 1]` is the time of layer i alone.
        single_layers = self.tables.work[allowed_kinds].diagonal(offset=1, axis1=1, axis2=2)
        fastest_layers = np.nan_to_num(single_layers.min(axis=0, initial=np.inf), posinf=0)
        return np.append(0, fastest_layers.cumsum())

    def _first_box(self) -> tuple[float, Boxes]:
        """Return a bound on all plans, and one box that contains them.

        A *box* holds the plans whose largest tail lies in a range. Narrow ranges tighten the bound:
        the lower end is itself a bound, and the upper end rules out stages for the prefix.
        """
        min_tail = self._min_largest_tail()
        box = _boxes_by_tail(np.array([min_tail, self.options.tail.max()]))

        # An iteration also lasts at least one round trip, which is the sum of the loads.
        return max(min_tail, self.min_load_sum), box

    def _min_largest_tail(self) -> float:
        """Return a lower bound on the largest tail of any plan.

        1. Weight each stage by its share of all GPUs. A plan's weights add up to at most 1.
        2. So the weighted sum of its tails is at most the largest: 0.5 x 4 s + 0.5 x 6 s <= 6 s.
        3. The least such sum over all plans, a shortest path, is therefore a bound.
        """
        weighted_tails = self.shares * self.options.tail  # One for each possible stage.
        (least_sum,) = self.min_sums(weighted_tails[None])
        return float(least_sum)

    def _split(self, hull: Boxes, cutoff: float) -> Boxes:
        """Divide the single box `hull` by the largest tail, leaving out tails beyond `cutoff`."""
        tails = geometric_edges(hull.low_tail[0], min(hull.high_tail[0], cutoff), _TAIL_INTERVALS)
        return _boxes_by_tail(tails)

    def empty_label(self) -> FloatArray:
        """Return the label of the empty suffix."""
        return np.zeros((len(_SuffixTimes._fields), 1))

    def extend_labels(
        self, times: FloatArray, next_kind: IntArray, stages: StageOptions, stage_count: int
    ) -> FloatArray:
        """Prepend one of `stages` to each suffix, and return the new labels.

        `times` holds the labels as `[field of _SuffixTimes, suffix]`. Each suffix begins with a
        stage of its `next_kind`, and has `stage_count` stages afterwards.
        """
        suffix = _SuffixTimes(*times)
        tables = self.tables
        table_index = stages.kind, stages.start, stages.end
        work = tables.work[table_index]
        forward = tables.forward[table_index]
        backward = tables.backward[table_index]

        # The last stage has no send, and no extra warm-up (forward passes beyond plain 1F1B).
        link_time = send = np.zeros(len(next_kind))
        extra_warmup = 0
        if stage_count > 1:
            link_time = self._link_time[stages.kind, next_kind, stages.end - 1]
            send = self._send[stages.kind, next_kind, stages.end - 1]
            extra_warmup = self.pools.view.search.extra_warmup

        # Infinite sends are set aside until the end, because 0 times infinity is NaN.
        is_disconnected = np.isinf(send)
        link_time = np.where(is_disconnected, 0, link_time)
        send = np.where(is_disconnected, 0, send)

        stage = _StageTimes(forward, backward, work, load=work + 2 * send)
        round_trip = suffix.round_trip + stage.load
        front_time = work + send if self._blocks_sends else work

        # Each possible bottleneck gives a chain.
        chains = [
            self.batches * front_time,  # This stage.
            stage.load + suffix.passes_end,  # A later stage.
            round_trip + (self.batches - 1) * link_time,  # The link to the next stage.
            # The waits for micro-batches to return.
            *self._round_trip_chains(stage, round_trip, depth=stage_count + extra_warmup),
        ]
        if self._blocks_sends:
            chains.append(self._blocked_neighbour_chain(stage, send, suffix))
        elif extra_warmup == 0 and self.batches > stage_count:  # There are steady micro-batches.
            chains.append(self._zigzag_chain(stage, round_trip, suffix, depth=stage_count))
        passes_end = np.max(chains, axis=0)

        # Either this stage closes last, or one of the later stages does.
        end = np.maximum(passes_end + self._closing(*table_index), forward + send + suffix.end)
        end = np.where(is_disconnected, np.inf, end)
        return np.array(_SuffixTimes(front_time, round_trip, passes_end, end))

    def _blocked_neighbour_chain(
        self, stage: _StageTimes, send: FloatArray, suffix: _SuffixTimes
    ) -> FloatArray:
        """Return the chain through all passes of the next stage, which waits for each send.

        The first micro-batch must reach the next stage, and the last must return from it. Between
        them, that stage handles every micro-batch, with an exchange between each two.
        """
        there_and_back = stage.load
        exchanges = (self.batches - 1) * send
        next_stage_time = self.batches * suffix.front_time
        return there_and_back + exchanges + next_stage_time

    def _round_trip_chains(
        self, stage: _StageTimes, round_trip: FloatArray, depth: int
    ) -> list[FloatArray]:
        """Return the chains that follow the first or last micro-batch to the pipeline's end.

        A stage runs `depth` forward passes (F), and then alternates with backward passes (B). With
        5 micro-batches and a depth of 2, its order is F1 F2 B1 F3 B2 F4 B3 F5 B4 B5. The *steady*
        micro-batches are those that start after B1, here 3 to 5. There are three chains:

        1. The round trip F1 to B1, and all later passes: `steady` pairs, and `depth` - 1 more B.
        2. The round trip F5 to B5, and all earlier passes: `steady` pairs, and `depth` - 1 more F.
        3. Both round trips, and the `steady` - 1 pairs between B1 and F5.
        """
        depth = min(depth, self.batches)
        steady = self.batches - depth

        # Chains 1 and 2 differ only in their unpaired passes, so the longer stands for both.
        unpaired_passes = (depth - 1) * np.maximum(stage.forward, stage.backward)
        one_trip = round_trip + steady * stage.work + unpaired_passes
        if steady == 0:
            return [one_trip]

        both_trips = 2 * round_trip + (steady - 1) * stage.work
        return [one_trip, both_trips]

    def _zigzag_chain(
        self, stage: _StageTimes, round_trip: FloatArray, suffix: _SuffixTimes, depth: int
    ) -> FloatArray:
        """Return chain 3 above, with detours to the next stage between its two round trips.

        In that example, there are two ways from the start of F3 to the end of B3:

        - Chain 3 stays on this stage, for the two pairs F3 B2 and F4 B3.
        - A *detour* runs F3, a send, both passes on the next stage, a send back, and B3. That is
          this stage's load plus the next stage's `front_time`.

        This chain takes a detour for every two pairs.
        """
        pairs_between_trips = self.batches - depth - 1
        detours, leftover_pairs = divmod(pairs_between_trips, 2)
        detour_time = detours * (stage.load + suffix.front_time)
        return 2 * round_trip + detour_time + leftover_pairs * stage.work

    def seconds(self, times: FloatArray, prefix_loads: FloatArray, boxes: Boxes) -> FloatArray:
        """Return a bound as `[box, label]`, given the sum of the loads before each suffix."""
        suffix = _SuffixTimes(*times)

        # A chain reaches the suffix through the prefix. It then returns through the prefix and ends
        # with the first stage's closing, or it ends with a closing in the suffix.
        ending_at_first_stage = prefix_loads + suffix.passes_end + self._first_closing
        ending_in_suffix = self._forward_share * prefix_loads + suffix.end
        longest_chain = np.maximum(ending_at_first_stage, ending_in_suffix)

        # A tail is itself a bound on the iteration time, and each plan of a box reaches `low_tail`.
        low_tail = boxes.low_tail[:, None]
        return np.asarray(np.maximum(longest_chain, low_tail))

    def dominates(self, times: FloatArray, others: FloatArray) -> NDArray[np.bool_]:
        """Return where none of the lengths in `times` exceeds that in `others`."""
        return np.asarray((times <= others).all(axis=0))


def _boxes_by_tail(edges: FloatArray) -> Boxes:
    """Return a box between each two consecutive `edges` of the tail, with no limit on the loads."""
    return Boxes.grid(peaks=np.array([0, np.inf]), tails=edges)
