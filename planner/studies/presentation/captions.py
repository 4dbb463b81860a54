"""Display names for a study's items without a name of their own, such as `a-b` for `demand0`."""

from planner.models.base.measures import Itemised
from planner.studies.definition.cases import Variant
from planner.studies.definition.definition import Definition

MAX_WORKLOADS = 100
"""One instance is loaded for each workload, so a study with more keeps the generated names."""


def item_captions(study: Definition, itemised: Itemised) -> dict[str, str]:
    """Return the caption of each item that has the same one in all workloads of a study."""
    if itemised.captions is None:
        return {}

    variants: dict[tuple[int, str], Variant] = {}
    for case in study.cases:
        variant = case.variant
        changes = [(path, value) for path, value in variant.changes if path[0] == "workload"]
        variants.setdefault((variant.base, repr(changes)), variant)
    if len(variants) > MAX_WORKLOADS:
        return {}

    found: dict[str, set[str]] = {}
    for instance in filter(None, map(study._instance_of, variants.values())):
        for name, caption in itemised.captions(instance).items():
            found.setdefault(name, set()).add(caption)
    return {name: captions.pop() for name, captions in found.items() if len(captions) == 1}
