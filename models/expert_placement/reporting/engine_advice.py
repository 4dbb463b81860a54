"""Advice for models whose expert placement a serving engine cannot load.

A placement reaches SGLang as a map from slots to experts. Depending on the model family, SGLang's
weight loader follows any map, only maps without replicas, or none (see `input/engine_support.py`).
The alternative is our vLLM plug-in, which rebalances the experts while vLLM serves.
"""

from planner.models.expert_placement.input.engine_support import SGLANG, VLLM, Family, family_of
from planner.models.expert_placement.view import View


def sglang_refusal(view: View) -> str | None:
    """Return why SGLang would not follow this instance's map, and what to do instead.

    Return `None` if SGLang follows the map, or if the model is unknown.
    """
    family = family_of(view.model.name)
    if family is None or family.sglang == "replicas":
        return None

    cause = f"{SGLANG} cannot place the experts of {view.model.name}: {family.sglang_cause}"
    if family.sglang is None:
        return f"{cause}. {plug_in_advice(family)}"

    # This family's loader follows only maps that permute the experts.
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

    advice = "vLLM can balance this model"
    if family.vllm_flags:
        advice += f" with `{family.vllm_flags}`"
    return f"{advice} through the plug-in (`PLANNER_REBALANCE=1`)"
