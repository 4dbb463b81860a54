"""Why a serving engine would not follow a placement, and what to do instead."""

from planner.models.expert_placement.input.engine_support import SGLANG, VLLM, Family, family_of
from planner.models.expert_placement.view import View


def sglang_refusal(view: View) -> str | None:
    """Return why SGLang's loader is known not to follow a map, and what to do instead."""
    family = family_of(view.model.name)
    if family is None or family.sglang == "replicas":
        return None

    cause = f"{SGLANG} cannot place the experts of {view.model.name}: {family.sglang_cause}"
    if family.sglang is None:
        return f"{cause}. {plug_in_advice(family)}"
    if not view.has_replicas:
        return None

    fix = "Plan without replicas"
    if view.experts % view.gpus:
        fix += f", on a number of GPUs that divides the {view.experts} experts"
    return f"{cause}. {fix}; {plug_in_advice(family)}"


def plug_in_advice(family: Family) -> str:
    """Return a sentence on whether vLLM can balance the family while it serves."""
    if family.vllm is None:
        return f"{VLLM} is not known to replicate this model's experts"
    flags = f" with `{family.vllm_flags}`" if family.vllm_flags else ""
    return f"vLLM can balance this model{flags} through the plug-in (`PLANNER_REBALANCE=1`)"
