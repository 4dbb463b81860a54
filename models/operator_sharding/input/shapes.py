"""Shape inference: builds the computation graph from a list of operators, and validates it.

Axes are named by letters, as in an einsum equation such as `th,hf->tf`. The axes of inputs and
parameters have their lengths in `model.axes`. An output's axis has the length of the operand's axis
with the same letter, or else the length in `model.axes`.
"""

import difflib
import fnmatch
import math
from collections.abc import Collection

from planner.models.base.errors import Issue, PicklableError
from planner.models.operator_sharding.graph import Form, Node, Reader, Tensor
from planner.models.operator_sharding.input.fields import Model, Operator, Training

Loc = tuple[str | int, ...]
"""The path of a field in the instance, for error messages."""

_EXAMPLES = {
    "matmul": "th,hf->tf", "attention": "bsac->bsae", "embedding": "bs,vh->bsh",
    "elementwise": "tfg->tf", "add": "th,th->th", "norm": "th->th", "cross_entropy": "tv->",
    "loss": "th->", "dispatch": "th->eth", "combine": "eth->th", "aggregate": "vf->vf",
}  # fmt: skip
_LINEAR_KINDS = ("add", "dispatch", "combine", "aggregate")
"""Operators whose backward pass does not need their operands."""
_ID_AND_LOSS_BYTES = 4.0


class GraphError(PicklableError, ValueError):
    """Input errors that leave no graph to plan."""

    def __init__(self, *issues: Issue) -> None:
        super().__init__(issues[0].message)
        self.issues = issues


def graph_error(code: str, loc: Loc, message: str, fix: str) -> GraphError:
    """Return the exception for one error."""
    return GraphError(Issue(code=code, loc=loc, message=message, fix=fix))


def unknown_name(loc: Loc, what: str, name: str, known: Collection[str]) -> GraphError:
    """Return the error for an undefined name, which suggests the most similar known names."""
    similar = difflib.get_close_matches(name, known, n=5, cutoff=0.0)
    closest = ", ".join(f"`{candidate}`" for candidate in similar)
    fix = f"Closest: {closest}." if closest else "List it under `model.inputs`."
    return graph_error("graph-name", loc, f"`{name}` is not a known {what}", fix)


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
        form = _infer_form(model, operator, operands, loc, passes)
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


def _declared_length(model: Model, letter: str, loc: Loc) -> int:
    if letter not in model.axes:
        fix = "Give it under `model.axes`; an axis is one letter."
        raise graph_error("axis-letters", loc, f"the axis `{letter}` has no length", fix)
    return model.axes[letter]


def _inputs_and_parameters(model: Model) -> dict[str, Tensor]:
    token_ids = {operator.inputs[0] for operator in model.operators if operator.kind == "embedding"}
    tensors: dict[str, Tensor] = {}
    for field, declared in (("inputs", model.inputs), ("parameters", model.parameters)):
        for name, letters in declared.items():
            loc = ("model", field, name)
            _require_new(loc, name, tensors)
            default_width = _ID_AND_LOSS_BYTES if name in token_ids else model.element_bytes
            tensors[name] = Tensor(
                name=name,
                role="input" if field == "inputs" else "parameter",
                letters=letters,
                shape=tuple(_declared_length(model, letter, loc) for letter in letters),
                width=model.bytes.get(name, default_width),
            )
    return tensors


def _infer_form(
    model: Model, operator: Operator, operands: tuple[Tensor, ...], loc: Loc, passes: int
) -> Form:
    """Check an operator's equation, and derive its output shape, FLOP and splittable axes."""
    kind = operator.kind
    ((output_name, output_letters),) = operator.output.items()
    operand_letters = operator.reads or tuple(tensor.letters for tensor in operands)

    lengths = _operand_lengths(operand_letters, operands, loc)
    if not _is_valid_equation(kind, operand_letters, output_letters):
        message = f"`{','.join(operand_letters)}->{output_letters}` is not a valid `{kind}`"
        fix = f"An example is `{_EXAMPLES[kind]}`; use `reads` to rename the axes of operands."
        raise graph_error("operator-shape", loc, message, fix)
    axis = _working_axis(operator, operand_letters[0], output_letters, loc)
    for letter in output_letters:
        if letter not in lengths:
            lengths[letter] = _declared_length(model, letter, loc)

    flop = 0.0
    splittable = "".join(lengths)
    if kind == "matmul":
        flop = 2.0 * math.prod(lengths.values())
    elif kind == "attention":
        # Two products of 2 s^2 FLOP per channel, of which the causal mask leaves half.
        flop = 2.0 * math.prod(lengths[letter] for letter in output_letters) * lengths[axis]
        # The fused kernel needs the whole sequence, and all channels, which are the last axis.
        splittable = "".join(
            letter
            for letter in output_letters[:-1]
            if letter != axis and letter in operand_letters[0]
        )
    elif kind == "elementwise":
        splittable = output_letters
    elif kind in ("dispatch", "combine"):
        (expert_axis,) = set(output_letters) ^ set(operand_letters[0])
        lengths[axis] = _routed_tokens(operator, lengths[axis], lengths[expert_axis], loc)

    output_shape = tuple(lengths[letter] for letter in output_letters)
    default_width = _ID_AND_LOSS_BYTES if kind in ("loss", "cross_entropy") else model.element_bytes
    output_width = model.bytes.get(output_name, default_width)
    return Form(
        kind=kind,
        letters=(*operand_letters, output_letters),
        shapes=(*(tensor.shape for tensor in operands), output_shape),
        widths=(*(tensor.width for tensor in operands), output_width),
        splittable=splittable,
        axis=axis,
        flop=flop if operator.flop is None else operator.flop,
        halo=operator.halo or 0.0,
        passes=passes,
    )


def _operand_lengths(
    operand_letters: tuple[str, ...], operands: tuple[Tensor, ...], loc: Loc
) -> dict[str, int]:
    """Return the length of each letter of the operands, on which they must agree."""
    if [len(letters) for letters in operand_letters] != [len(tensor.shape) for tensor in operands]:
        message = "`reads` does not fit the operands"
        fix = f"Give as many letters as in {', '.join(tensor.letters for tensor in operands)}."
        raise graph_error("operator-shape", (*loc, "reads"), message, fix)

    lengths: dict[str, int] = {}
    for letters, tensor in zip(operand_letters, operands, strict=True):
        for letter, length in zip(letters, tensor.shape, strict=True):
            earlier = lengths.setdefault(letter, length)
            if earlier != length:
                message = f"`{letter}` has length {earlier}, but {length} in `{tensor.name}`"
                fix = "Give the two axes different letters in `reads`."
                raise graph_error("operator-shape", loc, message, fix)
    return lengths


def _is_valid_equation(kind: str, operand_letters: tuple[str, ...], output_letters: str) -> bool:
    """Return whether an equation suits the kind; `_EXAMPLES` has a valid one for each."""
    arity = len(operand_letters)

    # Sets of axes, so `<` means a proper subset.
    first = set(operand_letters[0])
    inputs = set("".join(operand_letters))
    output = set(output_letters)
    return {
        "matmul": arity == 2 and output <= inputs,
        "attention": len(output_letters) >= 2 and set(output_letters[:-1]) <= first,
        "embedding": arity == 2 and first <= output < inputs and len(inputs - output) == 1,
        "elementwise": output <= inputs,
        "add": output == inputs,
        "norm": output == first == inputs,
        "cross_entropy": output < first == inputs,
        "loss": output <= inputs,
        "dispatch": arity == 1 and first < output and len(output - first) == 1,
        "combine": arity == 1 and output < first and len(first - output) == 1,
        "aggregate": arity == 1 and output == first,
    }[kind]


def _working_axis(operator: Operator, first_operand: str, output: str, loc: Loc) -> str:
    """Return the letter of the axis that an operator works along, or "" if its kind has none.

    `first_operand` and `output` are axis letters. Fields that do not suit the kind are refused.
    """
    kind = operator.kind

    # These are slices, so a tensor with too few axes gives "", which is refused below.
    default_axis = {
        "attention": "s",
        "norm": first_operand[-1:],
        "cross_entropy": first_operand[-1:],
        "aggregate": first_operand[:1],
        "dispatch": first_operand[-2:-1],
        "combine": output[-2:-1],
    }

    for field, is_misplaced in (
        ("axis", operator.axis is not None and kind not in default_axis),
        ("halo", operator.halo is not None and kind != "aggregate"),
        ("top", operator.top != 1 and kind not in ("dispatch", "combine")),
    ):
        if is_misplaced:
            message = f"`{kind}` has no `{field}`"
            raise graph_error("operator-shape", (*loc, field), message, "Remove it.")
    if kind == "aggregate" and operator.halo is None:
        fix = "Give the mean number of other partitions that need a vertex."
        raise graph_error("operator-shape", loc, "`aggregate` needs `halo`", fix)

    # A cross entropy reduces its axis, whereas the other kinds keep it.
    axis = operator.axis or default_axis.get(kind, "")
    if kind == "cross_entropy":
        candidates = set(first_operand) - set(output)
    else:
        candidates = set(first_operand) & set(output)
    if kind in default_axis and axis not in candidates:
        message = f"`{kind}` cannot work along `{axis}` of `{first_operand}->{output}`"
        raise graph_error("operator-shape", loc, message, "Name the letter under `axis`.")
    return axis


def _routed_tokens(operator: Operator, tokens: int, experts: int, loc: Loc) -> int:
    """Return the length of the token axis after a dispatch or a combine.

    A dispatch gives each expert tokens x top / experts tokens, and a combine reverses that.
    """
    if operator.kind == "dispatch":
        routed, remainder = divmod(tokens * operator.top, experts)
    else:
        routed, remainder = divmod(tokens * experts, operator.top)

    if remainder or operator.top > experts:
        message = f"{tokens} tokens cannot go evenly to {operator.top} of {experts} experts"
        fix = "Make tokens x top a multiple of the experts, and top at most the experts."
        raise graph_error("operator-shape", loc, message, fix)
    return routed
