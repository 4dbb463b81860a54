"""Builds the computation graph from a list of operators, and validates it.

Axes are named by letters, as in an einsum equation such as `th,hf->tf`. The axes of inputs and
parameters have their lengths in `model.axes`. Each operator gets a `Form`, which has the shapes and
*widths* (bytes per element) of its operands and, last, of its output.

The graph also records which operands are saved for the backward pass. `training` is `None` for
inference, which saves nothing.
"""

import fnmatch
from collections.abc import Collection

from planner.models.operator_sharding.graph import Node, Reader, Tensor
from planner.models.operator_sharding.input.equations import (
    ID_AND_LOSS_BYTES,
    declared_length,
    infer_form,
)
from planner.models.operator_sharding.input.fields import Model, Operator, Training
from planner.models.operator_sharding.input.graph_errors import Loc, graph_error, unknown_name

_LINEAR_KINDS = ("add", "dispatch", "combine", "aggregate")
"""Operators whose backward pass does not need their operands."""


def build_graph(model: Model, training: Training | None) -> tuple[list[Node], dict[str, Tensor]]:
    """Return the operators, and the tensors by name; raises `GraphError` at the first error."""
    model = model.model_copy(update={"bytes": _element_bytes_by_name(model)})
    tensors = _inputs_and_parameters(model)
    saving = _SavedOperands(model, training)

    nodes: dict[str, Node] = {}
    for node_index, operator in enumerate(model.operators):
        loc: Loc = ("model", "operators", node_index)
        ((output_name, output_letters),) = operator.output.items()
        _require_new((*loc, "name"), operator.name, nodes)
        _require_new((*loc, "output"), output_name, tensors)

        saves = []
        for slot, name in enumerate(operator.inputs):
            if name not in tensors:
                what = "input, parameter or earlier output"
                raise unknown_name((*loc, "inputs", slot), what, name, tensors)
            tensors[name].readers.append(Reader(node_index, slot))
            saves.append(saving.decide(operator, name))
        operands = tuple(tensors[name] for name in operator.inputs)

        passes = 2 if saving.is_recomputed(operator) else 1
        form = infer_form(model, operator, operands, loc, passes)
        output = Tensor(
            name=output_name,
            role="activation",
            letters=output_letters,
            shape=form.shapes[-1],
            width=form.widths[-1],
            producer=node_index,
        )
        tensors[output_name] = output
        nodes[operator.name] = Node(
            operator.name, form, operands, output, tuple(saves), operator.layer
        )
    return list(nodes.values()), tensors


class _SavedOperands:
    """Decides, in the order of the graph, which operands are saved for the backward pass."""

    def __init__(self, model: Model, training: Training | None) -> None:
        self._training = training
        self._parameters = model.parameters
        self._producing_layer = {
            name: operator.layer for operator in model.operators for name in operator.output
        }
        layers = [layer for layer in self._producing_layer.values() if layer is not None]
        self._last_layer = layers[-1] if layers else None
        self._read_in_layer: set[tuple[str, int | None]] = set()

    def is_recomputed(self, operator: Operator) -> bool:
        if self._training is None or operator.layer is None:
            return False
        return self._training.recompute == "layer"

    def decide(self, operator: Operator, operand: str) -> bool:
        """Return whether the operator saves this operand; calls must follow the graph's order."""
        if self._training is None:
            return False
        if operand in self._parameters:
            # The gradient of an embedding needs only the ids, not the table.
            return operator.kind != "embedding"
        is_needed = operator.kind not in _LINEAR_KINDS
        if not self.is_recomputed(operator):
            return is_needed

        # A recomputed layer saves each of its inputs once, at the first operator that reads it.
        is_layer_input = self._producing_layer.get(operand) != operator.layer
        is_first_read = (operand, operator.layer) not in self._read_in_layer
        self._read_in_layer.add((operand, operator.layer))
        if is_layer_input and is_first_read:
            return True

        # One layer at a time holds all its operands. The last layer represents it in the memory.
        return is_needed and operator.layer == self._last_layer


def _element_bytes_by_name(model: Model) -> dict[str, float]:
    """Return `model.bytes` with each pattern replaced by the names of the tensors it matches."""
    outputs = [name for operator in model.operators for name in operator.output]
    known = {*model.inputs, *model.parameters, *outputs}

    widths: dict[str, float] = {}
    for key, width in model.bytes.items():
        loc = ("model", "bytes", key)
        names = [key] if key in known else fnmatch.filter(known, key)
        if not names:
            raise unknown_name(loc, "tensor", key, known)

        for name in sorted(names):
            # An exact name overrides a pattern.
            if name != key and name in model.bytes:
                continue
            if widths.setdefault(name, width) != width:
                message = f"two patterns give `{name}` different bytes"
                raise graph_error("graph-fields", loc, message, "Make one pattern more specific.")
    return widths


def _require_new(loc: Loc, name: str, known: Collection[str]) -> None:
    if name in known:
        message = f"`{name}` is used twice"
        raise graph_error("name-repeated", loc, message, "Give each its own name.")


def _inputs_and_parameters(model: Model) -> dict[str, Tensor]:
    token_ids = {operator.inputs[0] for operator in model.operators if operator.kind == "embedding"}
    tensors: dict[str, Tensor] = {}
    for field, declared in (("inputs", model.inputs), ("parameters", model.parameters)):
        for name, letters in declared.items():
            loc = ("model", field, name)
            _require_new(loc, name, tensors)
            default_width = ID_AND_LOSS_BYTES if name in token_ids else model.element_bytes
            tensors[name] = Tensor(
                name=name,
                role="input" if field == "inputs" else "parameter",
                letters=letters,
                shape=tuple(declared_length(model, letter, loc) for letter in letters),
                width=model.bytes.get(name, default_width),
            )
    return tensors
