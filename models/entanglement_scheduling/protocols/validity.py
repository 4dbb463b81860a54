"""Validation of a protocol by tracing the lifetime of both halves (qubits) of every pair.

A `Link` generates a pair between neighbours. A `Swap` joins two pairs that meet at a node, by
measuring their halves there. A `Distil` measures one pair to improve another between the same
nodes. `trace_protocol` executes the operations symbolically. It returns either all defects, or a
trace from which the fidelity and the qubit usage can be computed. Times are counted in slots.

An operation waits only for the halves on which it acts: two at the node of a swap, or four at the
end nodes of a distillation. Operations on different qubits commute, since their Pauli corrections
are tracked classically. A swap or distillation may therefore run before a swap inside its input
pairs.
"""

from dataclasses import dataclass
from typing import assert_never

from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.plan import Distil, Link, Operation, Protocol, Swap

# Each code of a defect, with its meaning and an example.
VIOLATIONS = {
    "protocol-unknown-link": (
        "A protocol uses a link that does not exist.",
        "`link: 9` of 5",
    ),
    "protocol-unknown-setting": (
        "A protocol uses a capability that the link does not have.",
        "`setting: 10` of 10",
    ),
    "protocol-no-storage": (
        "A protocol stores a qubit at a node without storage qubits.",
        "`storage_qubits: 0`",
    ),
    "protocol-input-order": (
        "An input of an operation does not come before it in the list.",
        "`inputs: [0, 4]` of operation 2",
    ),
    "protocol-pair-reused": ("Two operations use the same pair.", "`inputs: [0, 1]` twice"),
    "protocol-pair-unused": ("A pair is generated but never used.", "three links, one swap"),
    "protocol-wrong-ends": (
        "The last pair does not join the nodes of the demand.",
        "a pair of one hop for a demand over two",
    ),
    "protocol-swap-ends": (
        "The pairs of a swap do not share exactly one node.",
        "links a-b and c-d",
    ),
    "protocol-distil-ends": (
        "The pairs of a distillation do not join the same nodes.",
        "links a-b and b-c",
    ),
    "protocol-distil-epl": (
        "An input of `epl` is not a fresh pair, or has no bright-state population.",
        "a swapped pair",
    ),
    "protocol-too-short": (
        "An operation takes fewer slots than it needs.",
        "7 slots of a setting that takes 8",
    ),
    "protocol-too-early": (
        "An operation starts before its input pairs are ready.",
        "a swap in slot 15, its link ends at 16",
    ),
}

Waits = tuple[float, float]
"""Waiting of the two halves of a pair, each in units of its memory's depolarising time."""


@dataclass(frozen=True, slots=True)
class ProtocolDefect:
    """One reason why a protocol is invalid."""

    code: str
    where: str
    """The operation, or the field of it."""
    detail: str


@dataclass(slots=True)
class Half:
    """One end of a pair, in one qubit from its generation until it is measured."""

    node: int
    stored: bool
    """Whether it moves to a storage qubit, rather than staying in its communication qubit."""
    begin: int
    """First slot of its generation."""
    generated: int
    """Slot after its generation."""
    ready: int
    """Slot from which the next operation may act on it."""
    waiting_since: int
    """Slot at which its current wait began; earlier waits belong to earlier steps."""
    end: int | None = None
    """Slot from which its qubit is free; `None` while no operation has consumed it."""


Pair = tuple[Half, Half]


@dataclass(slots=True)
class Step:
    """One traced operation: its output pair, and how long its inputs have waited."""

    operation: Operation
    pair: Pair
    waits: tuple[Waits, ...] = ()
    """Per input, the wait since its generation or last distillation. A swap counts only the halves
    that it measures; the outer ones keep waiting."""


@dataclass(slots=True)
class ProtocolTrace:
    """The steps and qubit lifetimes of a valid protocol."""

    steps: list[Step]
    halves: list[Half]
    length: int
    """Slots until the end of the operation that ends last."""
    final_waits: Waits
    """Waiting of the end-to-end pair from its last use until the end of the protocol."""


def length_of(protocol: Protocol) -> int:
    """Return the makespan of a protocol, in slots."""
    return max(operation.start + operation.duration for operation in protocol.operations)


def trace_protocol(
    network: Network, protocol: Protocol, source: int, target: int
) -> ProtocolTrace | tuple[ProtocolDefect, ...]:
    """Return the trace of a protocol between `source` and `target`, or all its defects.

    The protocol is untrusted: only the types of its fields are assumed to be valid.
    """
    tracer = _Tracer(network, protocol)
    for index, operation in enumerate(protocol.operations):
        tracer.apply(index, operation)
    tracer.finish(source, target)
    if tracer.defects:
        return tuple(tracer.defects)

    # The end nodes hold the final pair until all operations have finished.
    steps = [step for step in tracer.steps if step is not None]
    length = length_of(protocol)
    final_pair = steps[-1].pair
    for half in final_pair:
        half.end = length
    return ProtocolTrace(steps, tracer.halves, length, tracer.waits(final_pair, length))


class _Tracer:
    """Executes operations symbolically, recording their outputs, consumed pairs and defects."""

    def __init__(self, network: Network, protocol: Protocol) -> None:
        self.network = network
        links = (op.link for op in protocol.operations if op.kind == "link")
        self.gates = network.physics_on(link for link in links if link < len(network.ends))
        """The durations of swaps and distillations, allowing for message delays on these links."""
        self.steps: list[Step | None] = []
        """One per operation so far; `None` where a defect has left its output undefined."""
        self.halves: list[Half] = []
        self.used: set[int] = set()
        """The operations whose pairs a later operation has consumed."""
        self.defects: list[ProtocolDefect] = []

    def add_error(self, code: str, index: int, detail: str, field: str = "") -> None:
        where = f"operations[{index}]"
        if field:
            where += f".{field}"
        self.defects.append(ProtocolDefect(code, where, detail))

    def apply(self, index: int, operation: Operation) -> None:
        """Trace one operation; its step is `None` if a defect leaves its output undefined."""
        match operation:
            case Link():
                step = self.link(index, operation)
            case Swap():
                step = self.swap(index, operation)
            case Distil():
                step = self.distil(index, operation)
            case _:
                assert_never(operation)
        self.steps.append(step)

    def finish(self, source: int, target: int) -> None:
        """Check that all pairs are used but the last one, which joins the two nodes."""
        last = len(self.steps) - 1
        for index in range(last):
            if index not in self.used:
                self.add_error("protocol-pair-unused", index, "no operation uses this pair")

        step = self.steps[last]
        if step is not None:
            ends = {half.node for half in step.pair}
            if ends != {source, target}:
                names = " and ".join(sorted(self.network.names[node] for node in ends))
                self.add_error("protocol-wrong-ends", last, f"the last pair joins {names}")

    def link(self, index: int, operation: Link) -> Step | None:
        """Trace a generation, which creates one half at each end of its link.

        `network.settings[link]` lists the link's operating points, each with its fewest `slots`.
        The operation chooses one of them, and says for either end whether its half is `stored`.
        """
        network = self.network
        if operation.link >= len(network.settings):
            self.add_error(
                "protocol-unknown-link", index, f"there is no link {operation.link}", "link"
            )
            return None
        settings = network.settings[operation.link]
        if operation.setting >= len(settings):
            self.add_error(
                "protocol-unknown-setting", index, f"the link has {len(settings)}", "setting"
            )
            return None
        self.check_duration(index, operation, settings[operation.setting].slots)

        end = operation.start + operation.duration
        halves = []
        for node, stored in zip(network.ends[operation.link], operation.stored, strict=True):
            if stored and network.storage_qubits[node] < 1:
                detail = f"{network.names[node]} has no storage qubit"
                self.add_error("protocol-no-storage", index, detail, "stored")
            halves.append(
                Half(
                    int(node),
                    stored,
                    begin=operation.start,
                    generated=end,
                    ready=end,
                    waiting_since=end,
                )
            )
        self.halves += halves
        return Step(operation, (halves[0], halves[1]))

    def inputs(self, index: int, operation: Swap | Distil) -> tuple[Step, Step] | None:
        """Return the two steps whose pairs an operation uses, and mark them as used.

        The result is `None` if either pair is unavailable or undefined.
        """
        steps = []
        for producer in operation.inputs:  # The index of the operation that outputs the pair.
            if producer >= index:
                self.add_error(
                    "protocol-input-order", index, f"{producer} does not come before it", "inputs"
                )
                continue
            if producer in self.used:
                self.add_error(
                    "protocol-pair-reused",
                    index,
                    f"the pair of {producer} is gone",
                    "inputs",
                )
                continue

            self.used.add(producer)
            step = self.steps[producer]
            if step is not None:
                steps.append(step)
        return (steps[0], steps[1]) if len(steps) == 2 else None

    def swap(self, index: int, operation: Swap) -> Step | None:
        """Trace a swap, which measures the two inner halves and pairs up the two outer ones."""
        steps = self.inputs(index, operation)
        self.check_duration(index, operation, self.gates.swap_slots)
        if steps is None:
            return None

        first, second = steps
        shared = {half.node for half in first.pair} & {half.node for half in second.pair}
        if len(shared) != 1:
            self.add_error(
                "protocol-swap-ends", index, f"its pairs share {len(shared)} ends, not 1", "inputs"
            )
            return None

        node = shared.pop()
        first_inner, first_outer = _inner_and_outer(first.pair, node)
        second_inner, second_outer = _inner_and_outer(second.pair, node)
        self.check_ready(index, operation, (first_inner, second_inner))

        # The outer halves count 0 here, since a later step accounts for their whole wait.
        waits = (
            (self.wait(first_inner, operation.start), 0.0),
            (self.wait(second_inner, operation.start), 0.0),
        )
        first_inner.end = second_inner.end = operation.start + operation.duration
        return Step(operation, (first_outer, second_outer), waits)

    def distil(self, index: int, operation: Distil) -> Step | None:
        """Trace a distillation, which keeps its first input and measures its second."""
        steps = self.inputs(index, operation)
        self.check_duration(index, operation, self.gates.distil_slots)
        if steps is None:
            return None

        surviving, measured = steps[0].pair, steps[1].pair
        if {half.node for half in surviving} != {half.node for half in measured}:
            self.add_error(
                "protocol-distil-ends", index, "its pairs do not join the same nodes", "inputs"
            )
            return None
        if operation.scheme == "epl" and not all(self.is_bright(step) for step in steps):
            detail = "epl takes two fresh pairs of settings with a bright-state population"
            self.add_error("protocol-distil-epl", index, detail, "scheme")
        self.check_ready(index, operation, surviving + measured)

        # The gates act at the start, so the surviving pair waits during the operation too.
        waits = (self.waits(surviving, operation.start), self.waits(measured, operation.start))
        end = operation.start + operation.duration
        for half in surviving:
            half.ready = end
            half.waiting_since = operation.start
        for half in measured:
            half.end = end
        return Step(operation, surviving, waits)

    def is_bright(self, step: Step) -> bool:
        """Return whether a step generates a single-click pair, as EPL distillation needs.

        EPL is the extreme-photon-loss scheme. Only single-click settings have a bright-state
        population, `bright`.
        """
        match step.operation:
            case Link(link=link, setting=setting):
                return self.network.settings[link][setting].bright is not None
            case _:
                return False

    def check_duration(self, index: int, operation: Operation, min_slots: int) -> None:
        if operation.duration < min_slots:
            self.add_error("protocol-too-short", index, f"it takes {min_slots} slots", "duration")

    def check_ready(self, index: int, operation: Swap | Distil, halves: tuple[Half, ...]) -> None:
        ready = max(half.ready for half in halves)
        if operation.start < ready:
            self.add_error(
                "protocol-too-early", index, f"its pairs are ready in slot {ready}", "start"
            )

    def wait(self, half: Half, until: int) -> float:
        """Return the wait of a half up to a slot, in units of its qubit's depolarising time."""
        physics = self.network.physics
        depolarising_time = physics.storage_time if half.stored else physics.communication_time
        return max(0, until - half.waiting_since) * physics.slot / depolarising_time

    def waits(self, pair: Pair, until: int) -> Waits:
        return self.wait(pair[0], until), self.wait(pair[1], until)


def _inner_and_outer(pair: Pair, node: int) -> Pair:
    """Return the half of a pair that is at `node`, and then the other half."""
    first, second = pair
    return (first, second) if first.node == node else (second, first)
