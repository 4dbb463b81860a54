"""Which signatures and resting placements a framework can express."""

from planner.models.operator_sharding.graph import Shape
from planner.models.operator_sharding.input.fields import Fields
from planner.models.operator_sharding.layouts import B, Layout, in_order, is_in_order

_TENSOR_PARALLEL = {
    "embedding": "v", "qkv": "a", "attention": "a", "projection": "a",
    "up": "f", "act": "f", "down": "f", "head": "v", "loss": "v",
}  # fmt: skip

MEGATRON = ("megatron", "megatron_sequence")
FLOAT32 = 4

RULES = {
    "dtensor": "mesh dimensions shard an axis from left to right",
    "jax": "no operator takes a partial sum",
    "oneflow": "at most two mesh dimensions, which shard from left to right",
    "megatron": "a dense `transformer`, tensor parallel on the last mesh dimension and data "
    "parallel on the others",
    "megatron_sequence": "as `megatron`, with sequence parallelism for norms and residual "
    "additions",
}


def is_for(framework: str, instance: Fields) -> bool:
    """Return whether a framework takes this kind of model and so many mesh dimensions."""
    if framework == "oneflow":
        return sum(each.size > 1 for each in instance.topology.dimensions) <= 2
    shape = instance.model.transformer
    return not framework.startswith("megatron") or (shape is not None and shape.experts == 1)


def megatron(role: str, sizes: Shape, *, sequence: bool) -> Layout:
    """Return the signature of an operator of a transformer in Megatron-LM.

    Shoeybi et al. (arXiv 1909.08053); with `sequence`, Korthikanti et al. (arXiv 2205.05198).
    """
    words = [*"b" * (len(sizes) - 1), _TENSOR_PARALLEL.get(role, "s" if sequence else "B")]
    return in_order([word if size > 1 else "B" for word, size in zip(words, sizes, strict=True)])


def runs(framework: str, role: str, signature: Layout, sizes: Shape) -> bool:
    """Return whether a framework can give an operator this signature."""
    if framework == "jax":
        return all(word[0] != "P" for word, _ in signature)
    if framework.startswith("megatron"):
        return signature == megatron(role, sizes, sequence=framework != "megatron")
    return is_in_order(signature)


def holds(framework: str, layout: Layout, used: Layout | None, *, is_state: bool) -> bool:
    """Return whether a framework can keep a parameter, or its optimizer state, in a placement.

    `used` is where Megatron's operator wants it. Its distributed optimizer spreads the state of
    that shard over all data-parallel devices.
    """
    if not framework.startswith("megatron") or used is None:
        return framework == "jax" or is_in_order(layout)
    return layout[-1] == used[-1] and (is_state or set(layout[:-1]) <= {B})


def megatron_state(optimizer_bytes: float, gradient_bytes: float) -> float:
    """Return the bytes per parameter that Megatron-LM's distributed optimizer shards.

    The optimizer reads float32 gradients, so it copies narrower ones. With weights and gradients,
    d ranks then hold 4 + 16/d bytes each for 16-bit gradients and 6 + 12/d for float32 ones
    (Megatron-Core's guide to the distributed optimizer).
    """
    gradient_copy = FLOAT32 if gradient_bytes < FLOAT32 else 0
    return optimizer_bytes + gradient_copy
