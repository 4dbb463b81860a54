"""Protocol trees: generations, swaps and distillations on a chain, before they are scheduled.

A leaf (`link`) generates an entangled pair over one link of a repeater chain. A `swap` joins the
pairs of two adjacent subchains into one longer pair, and a `distil` turns two pairs over the same
subchain into one of higher fidelity. The root gives the end-to-end pair.

Positions in a tree are relative, so the searches can reuse one subtree in many places. `flatten`
expands a tree into a list of tasks with absolute positions, which the schedulers take as input.
"""

from dataclasses import dataclass
from typing import Literal, NamedTuple

Kind = Literal["link", "swap", "distil"]
Scheme = Literal["bbpssw", "dejmps", "epl"]
"""The distillation protocols, by their usual acronyms."""


@dataclass(frozen=True, slots=True, eq=False)
class ProtocolTree:
    """The operations that make one pair over `hops` consecutive links.

    Each input is a subtree with the offset of its first node from the first node of this tree. A
    swap of two single links, for example, has two inputs with the offsets 0 and 1.
    """

    kind: Kind
    hops: int
    fidelity: float
    """Without decoherence, in [0, 1]."""
    rate: float
    """Pairs per second, as estimated by the search that built the tree."""
    path_time: float
    """Length of the critical path, in seconds."""
    inputs: tuple[tuple["ProtocolTree", int], ...] = ()
    setting: int = 0
    """For a generation, the index of the link's setting, which fixes fidelity and rate."""
    scheme: Scheme = "bbpssw"
    """For a distillation, its scheme."""


class Task(NamedTuple):
    """One operation of a flattened tree; its pair joins the chain's nodes `begin` and `end`."""

    kind: Kind
    begin: int
    end: int
    inputs: tuple[int, ...]
    """Indices of the tasks whose pairs it uses."""
    path_time: float
    """Length of the critical path up to and including this task, in seconds."""
    name: str
    """A unique name, such as `l;0;` for the first generation. Schedulers break ties by it."""
    setting: int
    scheme: Scheme


def flatten(tree: ProtocolTree) -> list[Task]:
    """Return the operations of a tree in post-order: inputs first, and the root last."""
    tasks: list[Task] = []
    count_by_kind = {"link": 0, "swap": 0, "distil": 0}
    unconsumed: list[int] = []  # Tasks whose parent is not listed yet.

    # A subtree is visited twice: to push its inputs, and to become a task once these are listed.
    # An entry is (subtree, position of its first node in the chain, whether its inputs are pushed).
    stack: list[tuple[ProtocolTree, int, bool]] = [(tree, 0, False)]
    while stack:
        subtree, begin, is_expanded = stack.pop()
        if not is_expanded:
            stack.append((subtree, begin, True))
            stack += [(child, begin + offset, False) for child, offset in reversed(subtree.inputs)]
            continue

        first_input = len(unconsumed) - len(subtree.inputs)
        inputs = tuple(unconsumed[first_input:])
        del unconsumed[first_input:]
        unconsumed.append(len(tasks))

        name = f"{subtree.kind[0]};{count_by_kind[subtree.kind]};"
        count_by_kind[subtree.kind] += 1
        tasks.append(
            Task(
                subtree.kind,
                begin,
                begin + subtree.hops,
                inputs,
                subtree.path_time,
                name,
                subtree.setting,
                subtree.scheme,
            )
        )
    return tasks
