"""One step under a plan, operator by operator and tensor by tensor, without the cost tables."""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import BACKWARD, ROW_BYTES, Node, Tensor
from planner.models.operator_sharding.layouts import Layout
from planner.models.operator_sharding.resharding import Path, Router, block_shape
from planner.models.operator_sharding.view import View

MEMORY_TERMS = ("parameters", "states", "saved", "working")


class Move(NamedTuple):
    """One re-sharding."""

    tensor: Tensor
    phase: str
    """`forward` or `backward` of an activation; `gather`, `gradient` or `update` of a parameter."""
    source: Layout
    target: Layout
    times: int
    path: Path | None
    """`None` where no collectives lead there."""
    seconds: float
    """Of all its times."""
    exposed: float
    """Seconds that compute does not hide."""


class Work(NamedTuple):
    """What one operator takes, forward and backward."""

    compute: float
    inside: float
    """Seconds of its own collectives."""
    sent: list[float]
    """Bytes of these that a device sends, per mesh dimension."""
    working: float
    """Bytes of its working set."""


@dataclass
class Sharding:
    """A plan in the terms of the graph."""

    view: View
    chosen: dict[Node | Tensor, Layout] = field(default_factory=dict)
    """Signatures of operators and resting placements of parameters."""
    states: dict[Node | Tensor, Layout] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._router = Router(self.view)

    def at(self, node: Node, slot: int) -> Layout:
        """Return the placement of an operand of an operator, or of its output (-1)."""
        return layouts.placement(node.form, self.chosen[node], slot)

    def gradient(self, node: Node, slot: int) -> Layout:
        """Return the placement of the gradient of an operand, or of the output (-1)."""
        return layouts.gradient(node.form, self.chosen[node], slot)

    def home(self, tensor: Tensor) -> Layout:
        """Return where a tensor is made, rests or arrives."""
        if tensor.producer is not None:
            return self.at(self.view.nodes[tensor.producer], -1)
        return self.chosen.get(tensor) or self.view.pins.get(tensor, self.view.everywhere)

    def held(self, tensor: Tensor, placement: Layout) -> float:
        """Return the bytes of a tensor on one device."""
        return self.elements(tensor, placement) * tensor.width

    def elements(self, tensor: Tensor, placement: Layout) -> int:
        """Return the elements of a tensor on one device."""
        return math.prod(block_shape(tensor.shape, placement, self.view.sizes))

    def work(self, node: Node) -> Work:
        """Return the roofline time of an operator, its own collectives and its working set."""
        view, form, signature = self.view, node.form, self.chosen[node]
        back = int(view.training is not None)
        read = [self.held(each, self.at(node, slot)) for slot, each in enumerate(node.operands)]
        made = self.held(node.output, self.at(node, -1))
        touched = read[0] + 2 * made if form.kind == "embedding" else sum(read) + made
        once = max(
            form.flop / layouts.ways(signature, view.sizes) / view.device.compute,
            touched / (view.device.memory_bandwidth or math.inf),
        )
        inside, sent = 0.0, [0.0] * len(view.sizes)
        for at in layouts.cutters(signature, form.axis):
            size, rounds = view.sizes[at], 0
            if form.kind == "aggregate":
                rounds = (form.passes + back) * (size - 1)
                sent[at] = (form.passes + back) * form.halo * read[0]
            elif form.kind in ("norm", "cross_entropy"):
                block = block_shape(form.shapes[0], self.at(node, 0), view.sizes)
                del block[form.letters[0].index(form.axis)]
                sums = form.passes + back if form.kind == "norm" else 3 * form.passes
                rounds = sums * 2 * (size - 1)
                sent[at] = rounds * math.prod(block) * ROW_BYTES / size
            inside += rounds * view.mesh[at].latency + sent[at] / view.mesh[at].bandwidth
        compute = once * (form.passes + back * BACKWARD.get(form.kind, 1.0))
        return Work(compute, inside, sent, (1 + back) * (sum(read) + made))

    def moves(self, tensors: Iterable[Tensor]) -> Iterator[Move]:
        """Yield the re-shardings of tensors and their gradients; readers share equal ones."""
        training = self.view.training
        for tensor in tensors:
            share = 1 - training.hidden if training and tensor.role == "parameter" else 1.0
            for (phase, source, target), times in self._needs(tensor).items():
                if source != target:
                    width = self.view.sent_width(tensor, phase)
                    sent = tensor if width == tensor.width else replace(tensor, width=width)
                    path = self._router.path(sent, source, target)
                    seconds = times * sum(step.seconds for step in path or ())
                    yield Move(tensor, phase, source, target, times, path, seconds, share * seconds)

    def resident(self, tensor: Tensor, *, in_megatron: bool = False) -> tuple[float, float, float]:
        """Return the bytes that a tensor keeps as parameter, as state, and saved."""
        training, readers = self.view.training, self.readers(tensor)
        saved = {self.at(node, slot) for node, slot in readers if node.saves[slot]}
        if saved and self.view.is_regathered(tensor, in_megatron=in_megatron):
            saved = {self.home(tensor)}
        if tensor.role != "parameter":
            return 0.0, 0.0, math.fsum(self.held(tensor, each) for each in saved)
        copies, state = {self.chosen[tensor]}, 0.0
        if training is not None:
            copies |= saved if training.keep_gathered else set()
            widths = self.view.state_widths(tensor)
            state = self.elements(tensor, self.states[tensor]) * widths.with_state
            state += self.elements(tensor, self.chosen[tensor]) * widths.with_parameter
        return math.fsum(self.held(tensor, each) for each in copies), state, 0.0

    def memory(self, *, in_megatron: bool = False) -> dict[str, float]:
        """Return the bytes of a device by term, at the turn from forward to backward.

        With `in_megatron`, activations are saved as under Megatron-LM's sequence parallelism.
        """
        tensors = self.view.tensors.values()
        terms = zip(*(self.resident(x, in_megatron=in_megatron) for x in tensors), strict=True)
        distinct = {(node.form, self.chosen[node]): node for node in self.view.nodes}
        working = max(self.work(node).working for node in distinct.values())
        return dict(zip(MEMORY_TERMS, (*map(math.fsum, terms), working), strict=True))

    def readers(self, tensor: Tensor) -> list[tuple[Node, int]]:
        """Return the operators that read a tensor, and as which operand."""
        return [(self.view.nodes[place], slot) for place, slot in tensor.readers]

    def owned(self, node: Node) -> list[Tensor]:
        """Return the inputs and parameters that an operator reads first, and its output."""
        given = [each for each in dict.fromkeys(node.operands) if each.producer is None]
        return [*(each for each in given if self.readers(each)[0][0] is node), node.output]

    def choices(self) -> Iterator[tuple[Node | Tensor, Layout, bool]]:
        """Yield every signature and resting placement, and whether it is that of a state."""
        yield from ((*item, False) for item in self.chosen.items())
        yield from ((*item, True) for item in self.states.items() if self.view.training)

    def forbidden(self) -> Iterator[tuple[str, str]]:
        """Yield each field of the instance that rules a choice out, and that choice."""
        for owner, layout, is_state in self.choices():
            if rule := self.view.forbids(owner, layout, is_state=is_state):
                yield rule, f"{'state of ' * is_state}{owner.name}: {layouts.text(layout)}"

    def _needs(self, tensor: Tensor) -> dict[tuple[str, Layout, Layout], int]:
        training, readers, home = self.view.training, self.readers(tensor), self.home(tensor)
        if tensor.role == "parameter":
            needs = {("gather", home, self.at(*each)): 1 for each in readers}
            if training and not training.keep_gathered:
                needs |= {("gather", home, self.at(x, at)): 2 for x, at in readers if x.saves[at]}
            if training:
                state = self.states[tensor]
                needs |= {("gradient", self.gradient(*each), state): 1 for each in readers}
                needs["update", state, home] = 1
            return needs
        times = max((node.form.passes for node, _ in readers), default=1)
        pinned = self.view.pins.get(tensor, home)
        needs = {("forward", home, pinned): times}
        needs |= {("forward", pinned, self.at(*each)): times for each in readers}
        if training and tensor.producer is not None:
            wanted = self.gradient(self.view.nodes[tensor.producer], -1)
            needs |= {("backward", self.gradient(*each), wanted): 1 for each in readers}
        return needs
