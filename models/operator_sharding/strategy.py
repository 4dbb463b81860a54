"""The usual names of what a plan does with an operator: data parallel, FSDP, tensor parallel."""

from planner.models.operator_sharding.graph import Node
from planner.models.operator_sharding.layouts import is_split
from planner.models.operator_sharding.step import Sharding
from planner.models.operator_sharding.view import View

DATA_PARALLEL = "data parallel"
ZERO = "data parallel (ZeRO)"
"""Parameters are replicated, their gradients or optimizer states are sharded."""
FSDP = "FSDP"
TENSOR_PARALLEL = "tensor parallel"


def batch_letters(view: View) -> dict[Node, str]:
    """Return the letter of the batch axis of each operator, `B` where it has none."""
    # The batch is the first axis of the inputs, followed through the graph.
    axes = {x: 0 for x in view.tensors.values() if x.role == "input" and x.shape}
    found = {}
    for node in view.nodes:
        pairs = zip(node.operands, node.form.letters, strict=False)
        letter = next((letters[axes[x]] for x, letters in pairs if x in axes), "B")
        if letter in node.output.letters:
            axes[node.output] = node.output.letters.index(letter)
        found[node] = letter
    return found


def strategy(sharding: Sharding, node: Node, batch: str, dimension: int) -> str:
    """Return how an operator with the batch axis `batch` runs along one mesh dimension."""
    letter, _ = sharding.chosen[node][dimension]
    if not is_split(letter):
        return "replicated" if letter == "B" else "partial sums"
    operands = zip(node.operands, node.form.letters, strict=False)
    weights = {tensor: letters for tensor, letters in operands if tensor.role == "parameter"}
    if any(letter in letters for letters in weights.values()):
        if node.form.kind != "matmul":
            return TENSOR_PARALLEL
        if all(letter in letters for letters in node.form.letters):
            return "expert parallel"
        return f"{TENSOR_PARALLEL} ({'column' if letter in node.output.letters else 'row'})"
    if letter != batch:
        is_sequence = sharding.view.is_named and letter == "s"
        if is_sequence:
            return "sequence parallel"
        return TENSOR_PARALLEL if sharding.view.is_named else f"sharded along {letter}"
    if any(is_split(sharding.home(each)[dimension][0]) for each in weights):
        return FSDP
    if any(is_split(sharding.states[each][dimension][0]) for each in weights):
        return ZERO
    return DATA_PARALLEL


def describe(sharding: Sharding, node: Node, batch: str) -> str:
    """Return the strategy of an operator; where mesh dimensions differ, that of each."""
    by_dimension = {
        dimension.name: strategy(sharding, node, batch, at)
        for at, dimension in enumerate(sharding.view.mesh)
        if dimension.size > 1
    }
    if len(set(by_dimension.values())) > 1:
        return ", ".join(f"{name}: {words}" for name, words in by_dimension.items())
    return next(iter(by_dimension.values()), "one device")
