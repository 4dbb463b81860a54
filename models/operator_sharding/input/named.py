"""Generates the operators of a transformer, a stack of MoE blocks or a GNN.

An operator's name is its *role* and its layer: `up_3` has the role `up` in layer 3. Its weight is
`w_up_3` and its output `y_up_3`. The axes of a tensor are written as one letter each, so `bsh` is
batch x sequence x hidden.
"""

from typing import Any

from planner.models.operator_sharding.input.fields import (
    Gnn,
    Kind,
    Model,
    Moe,
    Operator,
    Transformer,
)


class _Chain:
    """Builds a chain of operators, each of which reads the output of the previous one."""

    def __init__(self, input_name: str, input_axes: str, lengths: dict[str, int]) -> None:
        self.lengths = lengths
        self.inputs = {input_name: input_axes}
        self.parameters: dict[str, str] = {}
        self.operators: list[Operator] = []
        self.last_output = input_name
        self.layer: int | None = None
        """The layer of the operators that are added next."""

    def add(
        self,
        role: str,
        kind: Kind,
        output_axes: str,
        *,
        weight_axes: str = "",
        residual: str = "",
        **fields: Any,
    ) -> None:
        """Append an operator, which may also read a new weight or the tensor named `residual`.

        `fields` are further fields of the `Operator`.
        """
        name = role if self.layer is None else f"{role}_{self.layer}"
        inputs = [residual, self.last_output] if residual else [self.last_output]
        if weight_axes:
            self.parameters[f"w_{name}"] = weight_axes
            inputs.append(f"w_{name}")

        self.last_output = f"y_{name}"
        fields |= {"output": {self.last_output: output_axes}, "layer": self.layer}
        self.operators.append(Operator(name=name, kind=kind, inputs=tuple(inputs), **fields))

    def add_feed_forward(self, *, tokens: str, gate: str, expert: str, top: int) -> None:
        """Append a feed-forward block from the hidden axis `h` to the axis `f` and back.

        `tokens`, `gate` and `expert` are axis letters. `gate` is empty if the block is not gated,
        and `expert` if it is dense. Each token goes to `top` experts.
        """
        residual = self.last_output
        self.add("ffn_norm", "norm", f"{tokens}h")
        if expert:
            self.add("dispatch", "dispatch", f"{expert}{tokens}h", top=top)
        self.add("up", "matmul", f"{expert}{tokens}f{gate}", weight_axes=f"{expert}hf{gate}")
        self.add("act", "elementwise", f"{expert}{tokens}f")
        self.add("down", "matmul", f"{expert}{tokens}h", weight_axes=f"{expert}fh")
        if expert:
            self.add("combine", "combine", f"{tokens}h", top=top)
        self.add("ffn_add", "add", f"{tokens}h", residual=residual)


def written_out(model: Model, *, is_training: bool) -> Model:
    """Return the model with explicit `axes`, `inputs`, `parameters` and `operators`.

    A model that gives no shape (`transformer`, `moe` or `gnn`) lists them already.
    """
    if model.transformer is not None:
        chain = _transformer(model, model.transformer)
    elif model.moe is not None:
        chain = _moe(model.moe)
    elif model.gnn is not None:
        chain = _gnn(model.gnn)
    else:
        return model

    # The loss belongs to no layer, and is a scalar.
    chain.layer = None
    if is_training:
        chain.add("loss", "cross_entropy" if model.transformer else "loss", output_axes="")

    tensors = {"axes": chain.lengths, "inputs": chain.inputs, "parameters": chain.parameters}
    return model.model_copy(update={**tensors, "operators": tuple(chain.operators)})


def role_of(name: str) -> str:
    """Return a name without the number of its layer."""
    role, _, number = name.rpartition("_")
    return role if role and number.isdigit() else name


def _transformer(model: Model, shape: Transformer) -> _Chain:
    assert model.batch is not None
    assert model.sequence is not None
    # A group is one key-value head with the query heads that share it.
    kv_groups = shape.kv_heads or shape.heads
    head_size = shape.head or shape.hidden // shape.heads
    query_channels = shape.heads // kv_groups * head_size
    lengths = {
        "b": model.batch,
        "s": model.sequence,
        "h": shape.hidden,
        "v": shape.vocabulary,
        "a": kv_groups,
        "c": query_channels + 2 * head_size,  # The queries, key and value of one group.
        "e": query_channels,
        "f": shape.ffn,
        "g": 2,  # The gate and the up projection are one weight.
        "x": shape.experts,
    }
    gate = "g" if shape.gated else ""
    expert = "x" if shape.experts > 1 else ""

    chain = _Chain("ids", "bs", lengths)
    chain.add("embedding", "embedding", "bsh", weight_axes="vh")

    for layer in range(model.layers or shape.layers):  # `model.layers` is an optional override.
        chain.layer = layer
        residual = chain.last_output
        chain.add("attention_norm", "norm", "bsh")
        chain.add("qkv", "matmul", "bsac", weight_axes="hac")
        chain.add("attention", "attention", "bsae")
        chain.add("projection", "matmul", "bsh", weight_axes="aeh")
        chain.add("attention_add", "add", "bsh", residual=residual)
        chain.add_feed_forward(tokens="bs", gate=gate, expert=expert, top=shape.top)

    chain.layer = None
    chain.add("norm", "norm", "bsh")
    chain.add("head", "matmul", "bsv", weight_axes="hv")
    return chain


def _moe(shape: Moe) -> _Chain:
    lengths = {"t": shape.tokens, "h": shape.hidden, "f": shape.ffn, "e": shape.experts}
    chain = _Chain("x", "th", lengths)
    for layer in range(shape.layers):
        chain.layer = layer
        chain.add_feed_forward(tokens="t", gate="", expert="e", top=shape.top)
    return chain


def _gnn(shape: Gnn) -> _Chain:
    # The axes are the vertices `v`, and the features before (`f`) and after (`g`) an update.
    chain = _Chain("x", "vf", {"v": shape.vertices, "f": shape.width, "g": shape.width})
    for layer in range(shape.layers):
        chain.layer = layer
        # The halo is the mean number of other partitions that need a vertex.
        chain.add("aggregate", "aggregate", "vf", halo=shape.halo)
        chain.add("update", "matmul", "vg", weight_axes="fg")
        # The activation reads its input `vg` as `vf`, since the next layer expects the axis `f`.
        chain.add("act", "elementwise", "vf", reads=("vf",))
    return chain
