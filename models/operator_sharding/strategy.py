"""Names the parallelism strategy of an operator: data parallel, FSDP, tensor parallel and others.

Along each mesh dimension, an operator's signature either splits one axis of its einsum equation,
replicates the operator (`B`), or passes on partial sums. The strategy follows from which axis is
split, and from how the operator's weights are stored.
"""

from planner.models.operator_sharding.graph import Node
from planner.models.operator_sharding.layouts import Layout, is_split
from planner.models.operator_sharding.step import Sharding
from planner.models.operator_sharding.view import View

DATA_PARALLEL = "data parallel"
ZERO = "data parallel (ZeRO)"
"""Parameters are replicated, their gradients or optimizer states are sharded."""
FSDP = "FSDP"
TENSOR_PARALLEL = "tensor parallel"
COLUMN_PARALLEL = "tensor parallel (column)"
ROW_PARALLEL = "tensor parallel (row)"


def batch_letters(view: View) -> dict[Node, str]:
    """Return the letter of each operator's batch axis, or `B` if it has none."""
    # The batch is the first axis of the inputs, followed through the graph.
    batch_axis = {
        tensor: 0 for tensor in view.tensors.values() if tensor.role == "input" and tensor.shape
    }

    letter_of = {}
    for node in view.nodes:
        letter = "B"
        for operand, letters in zip(node.operands, node.form.letters, strict=False):
            if operand in batch_axis:
                letter = letters[batch_axis[operand]]
                break
        letter_of[node] = letter
        if letter in node.output.letters:
            batch_axis[node.output] = node.output.letters.index(letter)
    return letter_of


def strategy(sharding: Sharding, node: Node, batch_letter: str, dimension: int) -> str:
    """Return the strategy of an operator along one mesh dimension."""
    letter, _ = sharding.chosen[node][dimension]
    if not is_split(letter):
        return "replicated" if letter == "B" else "partial sums"

    # The split axis belongs to a weight.
    operands = zip(node.operands, node.form.letters, strict=False)
    weights = {tensor: letters for tensor, letters in operands if tensor.role == "parameter"}
    if any(letter in letters for letters in weights.values()):
        if node.form.kind != "matmul":
            return TENSOR_PARALLEL
        # An axis of both operands and of the output selects among independent matrices.
        if all(letter in letters for letters in node.form.letters):
            return "expert parallel"
        return COLUMN_PARALLEL if letter in node.output.letters else ROW_PARALLEL

    # It is another axis than the batch. Its meaning is known only in the generated models.
    if letter != batch_letter:
        if not sharding.view.is_named:
            return f"sharded along {letter}"
        return "sequence parallel" if letter == "s" else TENSOR_PARALLEL

    # The batch is split, so the strategy depends on how weights and their states are stored.
    def is_sharded(placement: Layout) -> bool:
        symbol, _ = placement[dimension]
        return is_split(symbol)

    if any(is_sharded(sharding.chosen[weight]) for weight in weights):
        return FSDP
    if any(is_sharded(sharding.states[weight]) for weight in weights):
        return ZERO
    return DATA_PARALLEL


def describe(sharding: Sharding, node: Node, batch_letter: str) -> str:
    """Return the strategy of an operator, or that of each mesh dimension if they differ."""
    by_dimension = {
        dimension.name: strategy(sharding, node, batch_letter, index)
        for index, dimension in enumerate(sharding.view.mesh)
        if dimension.size > 1
    }
    if len(set(by_dimension.values())) > 1:
        return ", ".join(f"{name}: {words}" for name, words in by_dimension.items())
    return next(iter(by_dimension.values()), "one device")
