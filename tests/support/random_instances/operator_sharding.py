"""Small random instances of operator sharding for tests, in the form that a user would write.

An instance is a graph of tensor operators on a mesh of devices. A tensor's shape is written with
one letter per axis: `t` for tokens, `h` for the hidden size and `f` for the feed-forward size.
"""

from typing import Any, NamedTuple

import numpy as np


class _Graph(NamedTuple):
    operators: list[dict[str, Any]]
    activations: dict[str, str]
    """The axis letters of the input and of each output other than a loss, by name."""
    parameters: dict[str, str]


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return a graph of a few operators whose plans can all be tried."""
    mesh_sizes = _pick(rng, [2], [3], [4], [4], [1, 2], [2, 2], [2, 3])

    # A second mesh dimension multiplies the number of plans, so the graph must then be smaller.
    if sum(size > 1 for size in mesh_sizes) == 1:
        graph = _draw_graph(rng, operator_count=int(rng.integers(2, 6)), max_parameters=2)
    else:
        graph = _draw_graph(rng, operator_count=2, max_parameters=1)
    axes = {"t": _pick(rng, 12, 48, 240), "h": _pick(rng, 6, 12, 36), "f": _pick(rng, 4, 24, 120)}

    training = {
        "keep_gathered": _pick(rng, False, False, True),
        "hidden": _pick(rng, 0, 0, 0.5, 1),  # The share of communication that compute hides.
        "recompute": _pick(rng, "none", "none", "layer"),
    }

    dimensions = [
        {
            "name": f"d{index}",
            "size": size,
            "bandwidth": f"{_pick(rng, 1, 3, 10)} MB/s",
            "latency": f"{_pick(rng, 0, 0, 20)} us",
        }
        for index, size in enumerate(mesh_sizes)
    ]
    device = {
        "compute": f"{_pick(rng, 0.01, 0.1)} GFLOP/s",
        "memory_bandwidth": f"{_pick(rng, 5, 50)} MB/s",
    }

    # The limit is of the order of the tensors' sizes, so that it is sometimes binding.
    memory_limit = int(rng.uniform(1, 8) * (axes["t"] + axes["h"]) * (axes["h"] + axes["f"]))
    return {
        "problem": "operator_sharding",
        "schema_version": 1,
        "name": "random graph",
        "topology": {"kind": "mesh", "dimensions": dimensions, "device": device},
        "model": {
            "axes": axes,
            "inputs": {"x": "th"},
            "parameters": graph.parameters,
            "operators": graph.operators,
        },
        "training": _pick(rng, None, training, training),
        "limits": _pick(rng, {}, {"memory": f"{memory_limit} B"}),
        "pin": _draw_pins(rng, graph, len(mesh_sizes)),
        "policy": {"to_partial": _pick(rng, False, False, True)},
    }


def _pick(rng: np.random.Generator, *options: Any) -> Any:
    """Return one of the options. Listing an option twice makes it twice as likely."""
    return options[rng.integers(len(options))]


def _draw_graph(rng: np.random.Generator, *, operator_count: int, max_parameters: int) -> _Graph:
    """Draw operators on matrices with the axes `th` or `tf`, and weights with the axes `hf`."""
    activations = {"x": "th"}
    parameters: dict[str, str] = {}
    operators = []
    for index in range(operator_count):
        latest = list(activations)[-1]
        operand = _pick(rng, *activations, latest)  # The latest is twice as likely as any other.
        kind = _pick(rng, *["matmul"] * 3, "add", "add", "elementwise", "norm", "aggregate", "loss")
        if kind == "matmul" and len(parameters) >= max_parameters:
            kind = "add"

        inputs = [operand]
        letters = activations[operand]
        if kind == "matmul":
            # The weight is either shared with the first product, or new.
            weight = _pick(rng, "w0", f"w{len(parameters)}")
            parameters[weight] = "hf"
            inputs.append(weight)
            # The product sums over the axis that the operand shares with the weight.
            letters = "tf" if letters == "th" else "th"
        elif kind == "add":
            same_shape = [name for name in activations if activations[name] == letters]
            inputs.append(_pick(rng, *same_shape))

        output = f"y{index}"
        if kind == "loss":
            kind = _pick(rng, "loss", "cross_entropy")
            letters = ""  # A loss is a scalar, which no later operator reads.
        else:
            activations[output] = letters

        operators.append(
            {
                "name": f"op{index}",
                "kind": kind,
                "inputs": inputs,
                "output": {output: letters},
                "layer": index // 2,
                # For a GNN's aggregation: the mean number of other partitions that need a vertex.
                "halo": _pick(rng, 0.5, 2) if kind == "aggregate" else None,
            }
        )
    return _Graph(operators, activations, parameters)


def _draw_pins(
    rng: np.random.Generator, graph: _Graph, mesh_dimensions: int
) -> dict[str, list[str]]:
    """Fix some activations: replicated (`B`) or split on axis 0 (`S0`) in each mesh dimension."""
    pins = {}
    for name in graph.activations:
        if rng.random() < 0.3:
            pins[name] = [_pick(rng, "B", "S0") for _ in range(mesh_dimensions)]
    return pins
