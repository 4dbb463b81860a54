"""Discrete-event simulation of one training iteration under the 1F1B pipeline schedule.

Each stage runs its forward and backward passes in a fixed order (Narayanan et al. 2021), and a pass
starts when the stage is free and its input has arrived. After its last pass, a stage synchronises
its gradients and runs the optimizer. The iteration ends when all stages have done so.

The model is cut into *chunks* of consecutive layers. With p stages, chunk c is on stage c mod p,
and is that stage's *turn* c div p. Without interleaving, each stage has one chunk. A *boundary* is
the connection between two consecutive chunks. A *trial* is a measured run from the instance's
`measurements`; trials correct the predicted times and memory limits. If the instance has a
`sailor_network` (`sailor_fits`), the closed form of the Sailor simulator replaces the simulation.

This is the evaluator's implementation; searches and bounds use `costs.recurrence`.
"""

import functools
import math
from statistics import median
from typing import NamedTuple

from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation import sailor
from planner.models.heterogeneous_training.simulation.layout_model import layout_stage
from planner.models.heterogeneous_training.simulation.per_layer_model import per_layer_stage
from planner.models.heterogeneous_training.simulation.placed_plan import (
    Pass,
    PlacedPlan,
)
from planner.models.heterogeneous_training.simulation.transports import Transports
from planner.models.heterogeneous_training.view import View

_PassId = tuple[int, int, bool]
"""The chunk and the micro-batch of a pass, and whether it is a forward pass."""


class Boundary(NamedTuple):
    """The transfer of one micro-batch from a chunk to the next, or back."""

    busy: float
    """Seconds for which the transfer occupies the link."""
    delay: float
    """Further seconds until the data arrives."""
    fabric: str


class Iteration(PlacedPlan):
    """The costs and the simulated schedule of a well-formed plan.

    Times are in seconds, and are infinite where GPUs cannot reach each other.

    Attributes
    ----------
    stages
        The time and memory of each stage, with its simulated passes.
    boundaries
        The transfer after each chunk but the last. Empty with a `sailor_network`.
    exchange
        The time of the all-reduce of a tied embedding between the first and the last stage.
    ratio
        The factor by which trials scale all predicted times; 1 without trials.
    is_measured
        Whether `time` was measured for this very plan.
    evidence
        The trials on which `time` is based.
    time
        The iteration time. NaN if the plan was neither simulated nor measured.
    """

    def __init__(self, view: View, plan: PipelinePlan, *, simulate: bool = True) -> None:
        super().__init__(view, plan)

        stage_costs = layout_stage if view.costs.prices_layouts else per_layer_stage
        self.stages = [stage_costs(self, index) for index in range(len(plan.stages))]
        self._correct_memory_limits()

        self.exchange = 0.0
        if view.costs.prices_layouts:
            self.exchange = view.prices.embedding_exchange(self.places)
        for index in view.shared_rings.waiting_for_exchange(self.places):
            self.stages[index].sync += self.exchange
        self.boundaries = [] if view.sailor_fits else self._boundaries()

        # Trials of this very plan take precedence over those of similar plans. A trial is current
        # if the instance still predicts the time that it predicted when the trial ran.
        self.ratio = self.scaling.factor(self.degrees)
        current_trials = []
        if self.trials:
            predicted = Iteration(view.uncorrected, plan).time
            current_trials = [trial for trial in self.trials if trial.is_current(predicted)]
            self.ratio = median(trial.ratio for trial in current_trials or self.trials)
        self.is_measured = bool(current_trials)
        self.evidence = current_trials or self.scaling.sample
        self._scale_times(self.ratio)

        self.time: float = self.simulate() if simulate else math.nan
        if current_trials:  # The scaled simulation gives the same time, up to rounding.
            self.time = median(trial.seconds for trial in current_trials)

    def simulate(self) -> float:
        """Return the iteration time under the schedule of the instance, and record the passes."""
        if self.view.sailor_fits:
            return self._sailor_time()
        if self.view.blocks_sends(self.plan.interleave):
            return self.simulate_blocking()
        return self._simulate_overlapping()

    @functools.cached_property
    def transports(self) -> Transports:
        """The NCCL networks that the plan's times assume."""
        return Transports(self.view, self.places, self.plan.interleave > 1)

    def binding_memory_limit(self, index: int) -> str:
        """Return the input field that limits the memory of stage `index`."""
        stage = self.stages[index]
        fits_only_with_even_routing = stage.memory_limit < stage.memory <= stage.whole_limit
        if fits_only_with_even_routing:
            return "training.expert_load"
        return self.view.binding_memory_limit(self.places[index], stage.whole_limit)

    def _correct_memory_limits(self) -> None:
        """Adjust each stage's memory limit to the trials, and reserve its `headroom`.

        The headroom is the memory that uneven routing to experts would add. `whole_limit` is the
        limit before it is subtracted.
        """
        corrections = self.view.corrections
        for stage, place in zip(self.stages, self.places, strict=True):
            # Trials that ran out of memory lower the limit, but a plan that has run does fit.
            limit = min(stage.memory_limit, corrections.memory_limit(self.degrees, place))
            if self.trials:
                limit = max(limit, corrections.known_fit(self.trials, place))

            stage.whole_limit = limit
            stage.memory_limit = limit - stage.headroom

    def _scale_times(self, ratio: float) -> None:
        """Multiply the times of all stages and transfers by `ratio`."""
        self.exchange *= ratio
        self.boundaries = [
            boundary._replace(busy=ratio * boundary.busy, delay=ratio * boundary.delay)
            for boundary in self.boundaries
        ]

        for stage in self.stages:
            stage.forward = [ratio * seconds for seconds in stage.forward]
            stage.backward = [ratio * seconds for seconds in stage.backward]
            stage.collectives *= ratio
            stage.sync *= ratio
            stage.update *= ratio

    def _boundaries(self) -> list[Boundary]:
        """Return the transfer after each chunk but the last."""
        sends = self.view.sends(self.places, self.plan.interleave)

        boundaries = []
        for chunk in range(len(self.spans) - 1):
            turn, index = divmod(chunk, len(self.places))
            send = sends[index]
            if send is None:  # The two stages have no fabric in common.
                boundaries.append(Boundary(math.inf, math.inf, ""))
                continue

            size = self.stages[index].output[turn]
            delay = send.latency + size * send.handling
            boundaries.append(Boundary(size * send.busy, delay, send.fabric))
        return boundaries

    def _pass_order(self, index: int) -> list[_PassId]:
        """Return the passes of stage `index` in the order in which it runs them."""
        stage_count = len(self.stages)
        turns = self.plan.interleave

        # Micro-batches advance in groups of `stage_count`. A group runs forward through the
        # stage's chunks from the first to the last, and backward from the last to the first.
        forwards: list[_PassId] = []
        backwards: list[_PassId] = []
        for first_batch in range(0, self.batches, stage_count):
            group = range(first_batch, min(first_batch + stage_count, self.batches))
            for turn in range(turns):
                forward_chunk = turn * stage_count + index
                backward_chunk = (turns - 1 - turn) * stage_count + index
                for batch in group:
                    forwards.append((forward_chunk, batch, True))
                    backwards.append((backward_chunk, batch, False))

        # A warm-up of forward passes, then both kinds in alternation, then the cool-down.
        depth = self.stages[index].depth
        order = forwards[:depth]
        for backward_and_forward in zip(backwards, forwards[depth:], strict=False):
            order.extend(backward_and_forward)
        return order + backwards[-depth:]

    def _simulate_overlapping(self) -> float:
        """Return the iteration time if transfers overlap with compute, and record the passes."""
        stage_count = len(self.stages)
        last_chunk = len(self.spans) - 1

        # Each stage has a stack of its remaining passes, with the next one on top.
        remaining = [self._pass_order(index)[::-1] for index in range(stage_count)]
        input_arrival = {(0, batch, True): 0.0 for batch in range(self.batches)}

        # When each stage is next free, and when its outgoing link in each direction is.
        clock = [0.0] * stage_count
        forward_link_free = [0.0] * stage_count
        backward_link_free = [0.0] * stage_count

        stages_with_input = [0]
        while stages_with_input:
            index = stages_with_input.pop()
            stage = self.stages[index]

            while remaining[index] and remaining[index][-1] in input_arrival:
                pass_id = remaining[index].pop()
                chunk, batch, is_forward = pass_id
                if is_forward:
                    seconds = stage.forward[chunk // stage_count]
                    next_chunk = chunk + 1
                    link_free = forward_link_free
                else:
                    seconds = stage.backward[chunk // stage_count]
                    next_chunk = chunk - 1
                    link_free = backward_link_free

                start = max(clock[index], input_arrival.pop(pass_id))
                end = clock[index] = start + seconds

                sent = arrival = end
                if next_chunk > last_chunk:
                    # The micro-batch has reached the loss, and turns back without a transfer.
                    input_arrival[last_chunk, batch, False] = arrival
                elif next_chunk >= 0:
                    busy, delay, _ = self.boundaries[chunk if is_forward else next_chunk]
                    sent = max(end, link_free[index])
                    link_free[index] = sent + busy
                    arrival = sent + busy + delay
                    input_arrival[next_chunk, batch, is_forward] = arrival
                    stages_with_input.append(next_chunk % stage_count)

                stage.passes.append(Pass(*pass_id, start, end, sent, arrival))

        assert not any(remaining)
        return self._end_of_iteration(clock)

    def simulate_blocking(self) -> float:
        """Return the time of plain 1F1B in which neighbours wait for each other at every transfer.

        As in Megatron-LM, a stage exchanges data with its two neighbours alternately. In step k it
        runs the forward pass of micro-batch k, sends the result to the next stage while it receives
        the gradient of an earlier micro-batch, and runs the backward pass of that one.
        """
        stage_count = len(self.stages)
        batches = self.batches
        clock = [0.0] * stage_count
        for stage in self.stages:
            stage.passes = []

        for step in range(batches + stage_count - 1):
            for index, stage in enumerate(self.stages):
                later_stages = stage_count - 1 - index
                backward_batch = step - later_stages
                has_forward = step < batches
                has_backward = 0 <= backward_batch < batches

                start = clock[index]
                if has_forward:
                    clock[index] = start + stage.forward[0]
                end = sent = clock[index]

                # The exchange begins when both stages are free, and holds both until it ends.
                if later_stages > 0 and (has_forward or has_backward):
                    busy, delay, _ = self.boundaries[index]
                    sent = max(end, clock[index + 1])
                    clock[index] = clock[index + 1] = sent + busy + delay
                    if has_backward:
                        # Only now is it known when the next stage's last gradient was sent.
                        next_passes = self.stages[index + 1].passes
                        next_passes[-1] = next_passes[-1]._replace(sent=sent, arrival=clock[index])

                if has_forward:
                    stage.passes.append(Pass(index, step, True, start, end, sent, clock[index]))

                if has_backward:
                    start = clock[index]
                    end = clock[index] = start + stage.backward[0]
                    stage.passes.append(Pass(index, backward_batch, False, start, end, end, end))

        return self._end_of_iteration(clock)

    def _end_of_iteration(self, pass_ends: list[float]) -> float:
        """Return when the last optimizer step ends, given when each stage ends its passes."""
        return max(
            end + stage.sync + stage.update
            for end, stage in zip(pass_ends, self.stages, strict=True)
        )

    def _sailor_time(self) -> float:
        """Return the iteration time by the closed form of Sailor's simulator.

        The load of a stage is its compute and its sends for one micro-batch. The first micro-batch
        takes the sum of the loads, and every further one the largest load.
        """
        loads = [stage.work for stage in self.stages]
        for index, (start, end) in enumerate(self.spans):
            replicas = self.replica_costs(index)
            sends_to_next, sends_to_previous = sailor.send_counts(index, len(loads))
            for send_count, neighbour, layer in (
                (sends_to_next, index + 1, end - 1),
                (sends_to_previous, index - 1, start),
            ):
                if send_count:
                    size = max(costs.output[layer] for costs in replicas)
                    send = sailor.send(self.view, self.places[index], self.places[neighbour], size)
                    loads[index] += send_count * float(send)

        sync = max(stage.sync for stage in self.stages)
        update = max(stage.update for stage in self.stages)
        steady_state = (self.batches - 1) * max(loads) if self.batches > 1 else 0
        return sum(loads) + (sync + update) + steady_state
