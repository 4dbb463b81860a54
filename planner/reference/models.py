"""The generated part of the page on models: names, types of config.json, and fields."""

from collections.abc import Iterator

from planner.models.descriptions.catalog import model_catalog
from planner.models.descriptions.hf_config import model_types
from planner.models.descriptions.transformer import Transformer
from planner.reference.entries import Index
from planner.reference.fields import sections


def model_lines(index: Index) -> Iterator[str]:
    """Yield the lines of Markdown."""
    yield "## Catalog\n"
    yield "[models.toml](../../models/descriptions/models.toml) has the dimensions and sources.\n"
    for name, entry in model_catalog().items():
        names = ", ".join(f"`{each}`" for each in (name, *entry.get("aliases", ())))
        if "moe" in entry:
            yield f"- {names}: only for `expert_placement`"
            continue
        model = Transformer.named(name)
        active = f", {model.active_parameters / 1e9:,.2f}B active" if model.moe_layers else ""
        yield f"- {names}: {model.parameters / 1e9:,.2f}B{active}"
    yield "\n## Types of config.json\n"
    yield ", ".join(f"`{name}`" for name in model_types()) + "\n"
    yield from sections(Transformer, "reference/models.md", index, "model")
