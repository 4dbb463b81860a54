"""Discrete-event simulation of one training iteration under the 1F1B pipeline schedule.

Each stage runs its forward and backward passes in a fixed order (Narayanan et al. 2021), and a pass
starts when the stage is free and its input has arrived. After its last pass, a stage synchronises
its gradients and runs the optimizer. With p stages, chunk c of the model is on stage c mod p.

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


class Boundary(NamedTuple):
    """Seconds for which a transfer holds the boundary after a chunk, and its delay after that."""

    busy: float
    delay: float
    fabric: str


class Iteration(PlacedPlan):
    """The costs of a well-formed plan; times are infinite where GPUs cannot reach each other."""

    def __init__(self, view: View, plan: PipelinePlan, *, simulate: bool = True) -> None:
        super().__init__(view, plan)
        degrees, trials = self.degrees, self.trials

        stage_costs = layout_stage if view.costs.prices_layouts else per_layer_stage
        self.stages = [stage_costs(self, index) for index in range(len(plan.stages))]
        for stage, place in zip(self.stages, self.places, strict=True):
            limit = min(stage.memory_limit, view.corrections.memory_limit(degrees, place))
            if trials:
                limit = max(limit, view.corrections.known_fit(trials, place))
            stage.whole_limit, stage.memory_limit = limit, limit - stage.headroom
        self.exchange = 0.0
        if view.costs.prices_layouts:
            self.exchange = view.prices.embedding_exchange(self.places)
        for index in view.shared_rings.waiting_for_exchange(self.places):
            self.stages[index].sync += self.exchange
        self.boundaries = [] if view.sailor_fits else self._boundaries()
        self.ratio, measured = self.scaling.factor(degrees), []
        """The factor that the measurements put on all predicted times."""
        if trials:
            predicted = Iteration(view.uncorrected, plan).time
            measured = [trial for trial in trials if trial.is_current(predicted)]
            self.ratio = median(trial.ratio for trial in measured or trials)
        self.is_measured = bool(measured)
        self.evidence = measured or self.scaling.sample
        """The runs on which the time rests."""
        self._scale_times(self.ratio)
        self.time: float = self.simulate() if simulate else math.nan
        if measured:  # The simulation gives the same, up to rounding.
            self.time = median(trial.seconds for trial in measured)

    def simulate(self) -> float:
        """Return the iteration time under the schedule of the instance, and record the passes."""
        if self.view.sailor_fits:
            return self._sailor_time()
        if self.view.blocks_sends(self.plan.interleave):
            return self.simulate_blocking()
        return self._simulate_overlapping()

    def _scale_times(self, ratio: float) -> None:
        self.exchange *= ratio
        self.boundaries = [
            x._replace(busy=ratio * x.busy, delay=ratio * x.delay) for x in self.boundaries
        ]
        for stage in self.stages:
            stage.forward = [ratio * seconds for seconds in stage.forward]
            stage.backward = [ratio * seconds for seconds in stage.backward]
            stage.collectives *= ratio
            stage.sync *= ratio
            stage.update *= ratio

    @functools.cached_property
    def transports(self) -> Transports:
        """The NCCL networks that the plan's times assume."""
        return Transports(self.view, self.places, self.plan.interleave > 1)

    def binding_memory_limit(self, index: int) -> str:
        """Return the field that limits a stage; the expert load if the stage fits without it."""
        stage = self.stages[index]
        if stage.memory_limit < stage.memory <= stage.whole_limit:
            return "training.expert_load"
        return self.view.binding_memory_limit(self.places[index], stage.whole_limit)

    def _boundaries(self) -> list[Boundary]:
        """Return the transfer after each chunk but the last."""
        sends = self.view.sends(self.places, self.plan.interleave)
        boundaries = []
        for chunk in range(len(self.spans) - 1):
            turn, index = divmod(chunk, len(self.places))
            send = sends[index]
            size = self.stages[index].output[turn]
            if send is None:
                boundaries.append(Boundary(math.inf, math.inf, ""))
            else:
                boundaries.append(
                    Boundary(size * send.busy, send.latency + size * send.handling, send.fabric)
                )
        return boundaries

    def _pass_order(self, index: int) -> list[tuple[int, int, bool]]:
        """Return chunk, micro-batch and direction of a stage's passes, in their order."""
        count, turns, depth = len(self.stages), self.plan.interleave, self.stages[index].depth
        order = [
            (turn, batch)
            for first in range(0, self.batches, count)
            for turn in range(turns)
            for batch in range(first, min(first + count, self.batches))
        ]
        forwards = [(turn * count + index, batch, True) for turn, batch in order]
        backwards = [((turns - 1 - turn) * count + index, batch, False) for turn, batch in order]
        steady = [each for pair in zip(backwards, forwards[depth:], strict=False) for each in pair]
        return forwards[:depth] + steady + backwards[-depth:]

    def _simulate_overlapping(self) -> float:
        """Return the iteration time if transfers overlap with compute, and record the passes."""
        count, last = len(self.stages), len(self.spans) - 1
        todo = [self._pass_order(index)[::-1] for index in range(count)]
        ready = {(0, batch, True): 0.0 for batch in range(self.batches)}
        clock, link_free, woken = [0.0] * count, [[0.0, 0.0] for _ in range(count)], [0]
        while woken:
            index = woken.pop()
            stage = self.stages[index]
            while todo[index] and todo[index][-1] in ready:
                chunk, batch, is_forward = key = todo[index].pop()
                start = max(clock[index], ready.pop(key))
                seconds = (stage.forward if is_forward else stage.backward)[chunk // count]
                sent = arrival = clock[index] = start + seconds
                target = chunk + 1 if is_forward else chunk - 1
                if target > last:
                    ready[last, batch, False] = arrival
                elif target >= 0:
                    busy, delay, _ = self.boundaries[chunk if is_forward else target]
                    sent = max(sent, link_free[index][is_forward])
                    link_free[index][is_forward] = sent + busy
                    arrival = ready[target, batch, is_forward] = sent + busy + delay
                    woken.append(target % count)
                stage.passes.append(Pass(*key, start, clock[index], sent, arrival))
        assert not any(todo)
        return max(end + x.sync + x.update for end, x in zip(clock, self.stages, strict=True))

    def simulate_blocking(self) -> float:
        """Return the time of plain 1F1B in which neighbours wait for each other at every transfer.

        As in Megatron-LM, a stage exchanges with its two neighbours in turn. Its k-th exchange
        with the next stage sends micro-batch k and receives the gradient of an earlier one.
        """
        count, batches = len(self.stages), self.batches
        clock = [0.0] * count
        for stage in self.stages:
            stage.passes = []
        for turn in range(batches + count - 1):
            for index, stage in enumerate(self.stages):
                returning = turn - (count - 1 - index)
                has_forward, has_backward = turn < batches, 0 <= returning < batches
                start = clock[index]
                end = sent = clock[index] = start + (stage.forward[0] if has_forward else 0.0)
                if index < count - 1 and (has_forward or has_backward):
                    busy, delay, _ = self.boundaries[index]
                    sent = max(end, clock[index + 1])
                    clock[index] = clock[index + 1] = sent + busy + delay
                    if has_backward:
                        later = self.stages[index + 1].passes
                        later[-1] = later[-1]._replace(sent=sent, arrival=clock[index])
                if has_forward:
                    stage.passes.append(Pass(index, turn, True, start, end, sent, clock[index]))
                if has_backward:
                    start, end = clock[index], clock[index] + stage.backward[0]
                    stage.passes.append(Pass(index, returning, False, start, end, end, end))
                    clock[index] = end
        return max(end + x.sync + x.update for end, x in zip(clock, self.stages, strict=True))

    def _sailor_time(self) -> float:
        """Return the iteration time by Sailor's closed form."""
        loads = [stage.work for stage in self.stages]
        for index, (start, end) in enumerate(self.spans):
            replicas = self.replica_costs(index)
            sends_to_next, sends_to_previous = sailor.send_counts(index, len(loads))
            for count, other, layer in (
                (sends_to_next, index + 1, end - 1),
                (sends_to_previous, index - 1, start),
            ):
                if count:
                    size = max(costs.output[layer] for costs in replicas)
                    loads[index] += count * float(
                        sailor.send(self.view, self.places[index], self.places[other], size)
                    )
        sync = max(stage.sync for stage in self.stages)
        update = max(stage.update for stage in self.stages)
        steady_state = (self.batches - 1) * max(loads) if self.batches > 1 else 0
        return sum(loads) + (sync + update) + steady_state
