"""The generated part of the page on models: names, types of config.json, and fields."""

from collections.abc import Iterator

from planner.models.descriptions.catalog import model_catalog
from planner.models.descriptions.hf_config import model_types
from planner.models.descriptions.transformer import Transformer
from planner.models.expert_placement.input.engine_support import FAMILIES, SGLANG, VLLM
from planner.reference.entries import Index
from planner.reference.fields import sections

# The table's text for each value of a model family's fields `sglang` and `vllm`.
_IN_SGLANG = {"replicas": "yes", "permutations": "only without replicas", None: "no"}
_IN_VLLM = {"run": "yes", "read": "yes (only read)", None: "no"}


def model_lines(index: Index) -> Iterator[str]:
    """Yield the lines of Markdown."""
    yield "## Catalog\n"
    yield "[models.toml](../../models/descriptions/models.toml) has the dimensions and sources.\n"
    for name, entry in model_catalog().items():
        names = ", ".join(f"`{each}`" for each in (name, *entry.get("aliases", ())))
        if "moe" in entry:  # It describes only the experts, not a whole transformer.
            yield f"- {names}: only for `expert_placement`"
            continue
        model = Transformer.named(name)
        size = f"{model.parameters / 1e9:,.2f}B"
        if model.moe_layers:
            size += f", {model.active_parameters / 1e9:,.2f}B active"
        yield f"- {names}: {size}"

    yield from _expert_map_lines()
    yield "\n## Types of config.json\n"
    yield ", ".join(f"`{name}`" for name in model_types()) + "\n"
    yield from sections(Transformer, "reference/models.md", index, "model")


def _expert_map_lines() -> Iterator[str]:
    yield "\n## Expert maps\n"
    yield (
        "An [expert placement](../problems/expert_placement.md#serving-engines) is exported for "
        "SGLang only if its loader follows the map. vLLM loads no map for these models; the "
        "plug-in balances those whose replicas it loads. Each loader was run on a CPU with marked "
        "weights, except vLLM's for MiniMax-M3 and where the table says that it was only read.\n"
    )
    yield f"| models | experts' weights | {SGLANG} follows a map | {VLLM} loads replicas |"
    yield "|---|---|---|---|"

    for family in FAMILIES.values():
        names = ", ".join(f"`{name}`" for name in family.models)
        in_sglang = _IN_SGLANG[family.sglang]
        in_vllm = _IN_VLLM[family.vllm]
        if family.vllm_flags:
            in_vllm += f", with `{family.vllm_flags}`"
        yield f"| {names} | {family.precision} | {in_sglang} | {in_vllm} |"
