"""Monte Carlo execution of a `node-timetable` JSON export, or of a preempted plan.

Herald times, swap failures and distillation outcomes are sampled. Each pair is a density matrix,
stored as its expectation values Tr(rho s_i x s_j) of Pauli operators, and swaps and distillations
are built from their gates and measurements. A fresh pair is twirled to a Werner state unless EPL
distils it.
"""

import itertools
import math
from collections import defaultdict
from dataclasses import dataclass
from functools import reduce

import networkx as nx
import numpy as np

from quantum_simulator.links import Source, sources_of

PAULIS = np.array([[[1, 0], [0, 1]], [[0, 1], [1, 0]], [[0, -1j], [1j, 0]], [[1, 0], [0, -1]]])
ONE, X = PAULIS[:2]
BASIS = np.array([np.kron(a, b) for a in PAULIS for b in PAULIS])
PHI_PLUS = np.array([1, 0, 0, 1]) / math.sqrt(2)


def kron(*factors):
    return reduce(np.kron, factors)


def expectations(rho):
    """Return the (4, 4) Pauli expectation values of a two-qubit density matrix."""
    return np.einsum("kab,ba->k", BASIS, rho).real.reshape(4, 4)


def channel(kraus):
    """Return the (256, 16) matrix of a map from two pairs, qubits a1 b1 a2 b2, to one pair."""
    inputs = (np.kron(first, second) / 16 for first in BASIS for second in BASIS)
    outputs = (sum(k @ rho @ k.conj().T for k in kraus) for rho in inputs)
    return np.array([expectations(rho).ravel() for rho in outputs])


def parity_check(outcome):
    """Return CNOTs from the first pair to the second at both nodes, then reading `outcome`."""
    cnots = np.eye(16)[[4 * kept + (kept ^ read) for kept in range(4) for read in range(4)]]
    return np.kron(np.eye(4), np.eye(4)[int(outcome, 2)]) @ cnots


QUARTER_TURN = (ONE - 1j * X) / math.sqrt(2)
ROTATIONS = kron(*[QUARTER_TURN, QUARTER_TURN.conj()] * 2)
CHANNELS = {
    # A Bell measurement of the inner qubits, and the Pauli correction of each outcome.
    "swap": channel([kron(ONE, (np.kron(p, ONE) @ PHI_PLUS).conj(), p) for p in PAULIS]),
    "bbpssw": channel([parity_check(outcome) for outcome in ("00", "11")]),
    "dejmps": channel([parity_check(outcome) @ ROTATIONS for outcome in ("00", "11")]),
    # X turns the resulting Psi+ into Phi+.
    "epl": channel([np.kron(X, ONE) @ parity_check("11")]),
}
TARGET = expectations(np.outer(PHI_PLUS, PHI_PLUS))


def fidelity_of(states):
    return (states * TARGET).sum(axis=(-2, -1)) / 4


def werner(fidelity):
    states = np.multiply.outer((4 * fidelity - 1) / 3, TARGET)
    states[..., 0, 0] = 1
    return states


def single_click(fidelity, bright):
    """Return Psi+ with probability `fidelity`, |11> with `bright`, and otherwise Psi-."""
    kets = np.array([[0, 1, 1, 0], [0, 0, 0, math.sqrt(2)], [0, 1, -1, 0]]) / math.sqrt(2)
    weights = (fidelity, bright, 1 - fidelity - bright)
    return expectations(np.einsum("k,ka,kb->ab", weights, kets, kets))


@dataclass(frozen=True)
class Step:
    """An operation on numbered halves of pairs; slots count from the start of the attempt."""

    kind: str
    """`link`, `swap`, or the distillation scheme."""
    start: int
    end: int
    halves: tuple
    """Two; of a distillation the kept pair, then the measured one."""
    source: Source | None = None


@dataclass(frozen=True)
class Program:
    """One attempt, without the names of its qubits."""

    steps: tuple
    stored: tuple
    """Whether each half is in a storage qubit."""
    nodes: tuple
    """The node of each half."""
    delivered: tuple
    length: int


def is_storage(qubit):
    return qubit.rpartition("-")[2].startswith("S")


def joint_operations(rows):
    """Yield the row of each swap, and the two matching rows of every other operation."""
    at = {(row["offset"], tuple(row["qubits"])): row for row in rows}
    assert len(at) == len(rows)
    for row in sorted(rows, key=lambda row: (row["offset"], row["node"])):
        assert all(qubit.rpartition("-")[0] == row["node"] for qubit in row["qubits"])
        if row["operation"] == "swap":
            yield (row,)
            continue
        mate = at[row["offset"], tuple(row["partner_qubits"])]
        assert (mate["node"], mate["partner_qubits"]) == (row["partner"], row["qubits"])
        for key in ("operation", "end", "scheme", "link", "fidelity", "rate_hz", "bright"):
            assert mate[key] == row[key]
        if row["node"] < mate["node"]:
            yield row, mate


def source_of(row, instance):
    """Return the setting of the instance that a generation names."""
    return next(
        source
        for source in sources_of(instance, row["link"])
        if math.isclose(source.fidelity, row["fidelity"])
        and math.isclose(source.rate, row["rate_hz"])
    )


def read_attempt(rows, ends, instance):
    """Return the program of an attempt, and the intervals (qubit, from, until) that it holds.

    Asserts that every operation finds a half, ready for use, in each of its qubits.
    """
    steps, stored, nodes, held = [], [], [], []
    holds, since, ready = {}, {}, {}
    for sides in joint_operations(rows):
        row = sides[0]
        start, end = row["offset"], row["offset"] + row["end"] - row["start"]
        kept = [side["kept"] for side in sides if side["kept"]]
        if row["operation"] == "link":
            for side, qubit in zip(sides, kept, strict=True):
                (emitter,) = (each for each in side["qubits"] if not is_storage(each))
                assert set(side["qubits"]) == {emitter, qubit}
                assert qubit not in holds, f"{qubit} is overwritten"
                holds[qubit], since[qubit] = len(stored), start
                stored.append(is_storage(qubit))
                nodes.append(side["node"])
                if emitter != qubit:
                    held.append((emitter, start, end))
            source = source_of(row, instance)
            steps.append(Step("link", start, end, tuple(holds[each] for each in kept), source))
        else:
            measured = [side["measured"] for side in sides] if kept else row["qubits"]
            used = kept + measured
            assert sorted(used) == sorted(qubit for side in sides for qubit in side["qubits"])
            assert all(qubit in holds and ready[qubit] <= start for qubit in used), row
            halves = [holds[qubit] for qubit in used]
            steps.append(
                Step(row["scheme"] or "swap", start, end, tuple(halves if kept else sorted(halves)))
            )
            for qubit in measured:
                held.append((qubit, since[qubit], end))
                del holds[qubit]
        ready |= dict.fromkeys(kept, end)
    (length,) = {row["delivery"] - row["start"] + row["offset"] for row in rows}
    assert length == max(step.end for step in steps)
    delivered = {(row["node"], row["delivery_qubit"]) for row in rows if row["delivery_qubit"]}
    assert sorted(node for node, _ in delivered) == sorted(ends)
    assert {qubit for _, qubit in delivered} == set(holds)
    held += [(qubit, since[qubit], length) for qubit in holds]
    final_pair = tuple(sorted(holds.values()))
    return Program(tuple(steps), tuple(stored), tuple(nodes), final_pair, length), held


def paused_program(instance, plan, row, repetition):
    """Return the program of one repetition of a preempted plan."""
    own = (plan.row == row) & (plan.repetition == repetition)
    pieces = list(zip(plan.begin[own], plan.end[own], plan.start[own], strict=True))
    steps, stored, nodes, pairs = [], [], [], []
    for operation in plan.protocols[plan.protocol[row]].operations:
        (start,) = (
            piece_start - plan.start[own].min() + operation.start - begin
            for begin, end, piece_start in pieces
            if begin <= operation.start <= end - operation.duration
        )
        times = start, start + operation.duration
        if operation.kind == "link":
            link = instance.topology.graph().links[operation.link]
            source = sources_of(instance, operation.link)[operation.setting]
            pairs.append({link.a: len(nodes), link.b: len(nodes) + 1})
            steps.append(Step("link", *times, tuple(pairs[-1].values()), source))
            nodes += link.a, link.b
            stored += operation.stored
            continue

        first, second = (pairs[index] for index in operation.inputs)
        if operation.kind == "swap":
            (node,) = first.keys() & second.keys()
            steps.append(Step("swap", *times, (first.pop(node), second.pop(node))))
            pairs.append(first | second)
        else:
            steps.append(Step(operation.scheme, *times, (*first.values(), *map(second.get, first))))
            pairs.append(first)

    steps.sort(key=lambda step: step.start)
    length = max(step.end for step in steps)
    return Program(tuple(steps), tuple(stored), tuple(nodes), tuple(pairs[-1].values()), length)


class Simulation:
    """Many independent runs of one program."""

    def __init__(self, program, hardware, runs, rng):
        self.program, self.runs, self.rng = program, runs, rng
        self.slot, self.hardware = hardware.slot, hardware
        self.alive = np.ones(runs, dtype=bool)
        self.mate, self.clock = {}, {}
        self.state = {}
        """Per half, its pair as (runs, 4, 4) with this half first; mates share the memory."""

    def run(self):
        """Return the fidelity of each delivered pair."""
        self.assert_outcomes_arrive()
        pending = list(self.program.steps)
        while pending:
            step = pending.pop(self.next_ready(pending))
            {"link": self.generate, "swap": self.swap}.get(step.kind, self.distil)(step)
        first, second = self.program.delivered
        assert self.mate[first] == second, "the end nodes do not share a pair"
        self.wait((first, second), self.program.length)
        return fidelity_of(self.state[first][self.alive])

    def assert_outcomes_arrive(self):
        """Assert that gates have their time, and that both ends know all outcomes on delivery."""
        program, route = self.program, nx.Graph()
        for step in program.steps:
            if step.source:
                route.add_edge(
                    *(program.nodes[half] for half in step.halves), weight=step.source.delay
                )

        delays = dict(nx.all_pairs_dijkstra_path_length(route))
        for step in program.steps:
            if step.source:
                continue
            gate_time = self.hardware.swap if step.kind == "swap" else self.hardware.distillation
            assert gate_time <= (step.end - step.start) * self.slot + 1e-12
            farthest = max(max(delays[program.nodes[half]].values()) for half in step.halves)
            assert farthest <= (program.length - step.start) * self.slot + 1e-12

    def next_ready(self, pending):
        """Return the first step whose pairs exist.

        A distillation may precede a swap inside its pairs. They act on different qubits and
        commute, so it is evaluated after that swap.
        """
        blocked = set()
        for place, step in enumerate(pending):
            pairs = [step.halves[:2], step.halves[2:]] if len(step.halves) == 4 else []
            if blocked.isdisjoint(step.halves) and all(self.mate[a] == b for a, b in pairs):
                return place
            blocked.update(step.halves)
        raise AssertionError(f"{pending[0]} never finds its pairs")

    def join(self, first, second, states):
        self.mate |= {first: second, second: first}
        self.state |= {first: states, second: states.transpose(0, 2, 1)}

    def depolarise(self, half, survival):
        self.state[half][:, 1:] *= np.reshape(survival, (-1, 1, 1))

    def wait(self, halves, slot):
        for half in halves:
            memory = "storage_time" if self.program.stored[half] else "communication_time"
            waited = slot * self.slot - self.clock[half]
            self.depolarise(half, np.exp(-waited / getattr(self.hardware, memory)))
            self.clock[half] = slot * self.slot

    def apply(self, kind, first, second):
        """Return the pair that two pairs become, in the runs where the measurement passes."""
        both = first.reshape(-1, 16, 1) * second.reshape(-1, 1, 16)
        states = (both.reshape(-1, 256) @ CHANNELS[kind]).reshape(-1, 4, 4)
        passes = states[:, :1, :1]
        self.alive &= self.rng.random(self.runs) < passes.ravel()
        return states / passes

    def generate(self, step):
        fidelity, bright = step.source.fidelity, step.source.bright
        heralded = step.start * self.slot + step.source.time_to_herald(self.rng, self.runs)
        self.alive &= heralded < step.end * self.slot
        self.clock |= dict.fromkeys(step.halves, np.minimum(heralded, step.end * self.slot))
        uses = [each.kind for each in self.program.steps if step.halves[0] in each.halves]
        state = single_click(fidelity, bright) if uses[1:2] == ["epl"] else werner(fidelity)
        self.join(*step.halves, np.tile(state, (self.runs, 1, 1)))
        for half in step.halves:  # A half can move to storage only after its herald.
            self.depolarise(half, math.exp(-step.source.delay / self.hardware.communication_time))

    def swap(self, step):
        self.wait(step.halves, step.start)
        left, right = (self.mate[half] for half in step.halves)
        assert left not in step.halves, "a swap measures both halves of one pair"
        self.join(left, right, self.apply("swap", self.state[left], self.state[step.halves[1]]))
        self.depolarise(left, 1 - self.hardware.swap_error)
        self.alive &= self.rng.random(self.runs) < self.hardware.swap_success

    def distil(self, step):
        self.wait(step.halves, step.start)
        for half in step.halves:
            self.depolarise(half, math.sqrt(1 - self.hardware.distillation_error))
        pairs = [self.state[half] for half in step.halves[::2]]
        if step.kind == "bbpssw":
            twirled = (werner(fidelity_of(pair)) for pair in pairs)
            states = werner(fidelity_of(self.apply(step.kind, *twirled)))
        else:
            states = self.apply(step.kind, *pairs)
        self.join(*step.halves[:2], states)


@dataclass(frozen=True)
class Outcome:
    """What one demand receives."""

    deliveries: list
    """The slot within the hyperperiod at which each attempt ends, ascending."""
    attempt_rate: float
    """Attempts per second."""
    runs: int
    fidelities: np.ndarray
    """Of the pair of each successful run."""

    @property
    def success(self):
        return len(self.fidelities) / self.runs


def assert_exclusive(intervals, cycle):
    """Assert that no two intervals (start, length) overlap on a circle."""
    intervals = sorted(intervals)
    again = (intervals[0][0] + cycle, 0)
    for (start, length), (following, _) in itertools.pairwise([*intervals, again]):
        assert start + length <= following, f"a qubit is used twice in slot {following % cycle}"


def replay(timetable, instance, runs=20_000, seed=0):
    """Return the `Outcome` of each demand; asserts that the timetable can be executed."""
    rng, cycle = np.random.default_rng(seed), timetable["hyperperiod_slots"]
    assert timetable["slot_s"] == instance.hardware.slot
    attempts = defaultdict(lambda: defaultdict(list))
    for row in timetable["operations"]:
        attempts[row["demand"]][row["repetition"]].append(row)
    assert set(attempts) == set(timetable["demands"])
    outcomes, busy = {}, defaultdict(list)
    for name, demand in timetable["demands"].items():
        programs, deliveries = [], []
        for rows in attempts[name].values():
            program, held = read_attempt(rows, (demand["from"], demand["to"]), instance)
            (begin,) = {(row["start"] - row["offset"]) % cycle for row in rows}
            for qubit, start, end in held:
                busy[qubit].append(((begin + start) % cycle, end - start))
            programs.append(program)
            deliveries.append((begin + program.length) % cycle)
        # The attempts of a demand differ only in their qubits, so one stands for all.
        (program,) = set(programs)
        fidelities = Simulation(program, instance.hardware, runs, rng).run()
        rate = len(programs) / (cycle * timetable["slot_s"])
        outcomes[name] = Outcome(sorted(deliveries), rate, runs, fidelities)
    for intervals in busy.values():
        assert_exclusive(intervals, cycle)
    return outcomes
