"""The generated part of the page on models: names, types of config.json, and fields."""

from collections.abc import Iterator

from planner.models.descriptions.catalog import model_catalog
from planner.models.descriptions.hf_config import model_types
from planner.models.descriptions.transformer import Transformer
from planner.reference.fields import sections


def model_lines() -> Iterator[str]:
    """Yield the lines of Markdown."""
    yield "## Catalog\n"
    yield "| name | parameters (billions) | active | beyond a dense transformer | source |"
    yield "|---|--:|--:|---|---|"
    for name, entry in model_catalog().items():
        names = ", ".join(f"`{each}`" for each in (name, *entry.get("aliases", ())))
        if "moe" in entry:
            yield f"| {names} | | | only for `expert_placement` | {entry['source']} |"
            continue
        model = Transformer.named(name)
        active = f"{model.active_parameters / 1e9:,.2f}" if model.moe_layers else ""
        features = ", ".join(feature.replace("_", " ") for feature in model.features)
        total = f"{model.parameters / 1e9:,.2f}"
        yield f"| {names} | {total} | {active} | {features} | {model.source} |"
    yield "\n## Types of config.json\n"
    yield ", ".join(f"`{name}`" for name in model_types()) + "\n"
    for section in sections(Transformer):
        yield section.replace("## Head", "## Fields", 1)
