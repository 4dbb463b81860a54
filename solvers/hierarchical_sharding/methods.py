"""The methods of hierarchical sharding in the order in which `auto` asks whether they fit."""

from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.solvers.contract import Method
from planner.solvers.hierarchical_sharding import amsp, blocks, exhaustive, mixed, named
from planner.solvers.hierarchical_sharding.search.optimum import prefers_levels

_ROOM = "planner.solvers.hierarchical_sharding"
_NAMED = {
    "ddp": "Everything replicated (data parallel).",
    "zero1": "ZeRO stage 1: optimizer states split over all devices.",
    "zero2": "ZeRO stage 2: gradients too.",
    "zero3": "ZeRO stage 3 (FSDP full shard): parameters too.",
    "shard_grad_op": "FSDP's SHARD_GRAD_OP: as zero3, gathered parameters kept until backward.",
    "hpz": "ZeRO++ hpZ: as zero3, with a second copy of the parameters in each node.",
    "mics": "MiCS (HSDP): everything split inside a node, replicated across nodes.",
    "frontier_3level": "Weights over the innermost level, gradients over the node, rest over all.",
}


def _fits_exhaustive(instance: HierarchicalSharding) -> str | None:
    return None if prefers_levels(instance.view) else "all plans can be looked at"


def _fits_uniform(instance: HierarchicalSharding) -> str | None:
    if not instance.view.mixed:
        return "there are so many plans that they are built up level by level"
    return f"mixed plans are too many: {mixed.refuses(instance)}"


METHODS = (
    Method(
        name="exhaustive",
        proves="exact",
        summary="Every uniform plan, one by one: the optimum and the exact front.",
        entry=f"{_ROOM}.exhaustive:solve",
        refuses=exhaustive.refuses,
        fits=_fits_exhaustive,
    ),
    Method(
        name="mixed",
        proves="exact",
        summary="Layers with shardings of their own: a multiple-choice knapsack in PuLP.",
        entry=f"{_ROOM}.mixed:solve",
        isolated=True,
        opening=f"{_ROOM}.mixed:opening",
        refuses=mixed.refuses,
        fits=lambda instance: "layers may have shardings of their own",
        wins_on="w5_mixed",
        options={"backend": "Solver of the integer programme: highs (unless given) or cbc."},
    ),
    Method(
        name="uniform",
        proves="bounded",
        summary="The best of any number of uniform plans; where layers may differ, with a bound.",
        entry=f"{_ROOM}.exhaustive:uniform",
        refuses=exhaustive.refuses_uniform,
        fits=_fits_uniform,
        wins_on="five_levels_mixed",
    ),
    Method(
        name="levels",
        proves="bounded",
        summary="Uniform plans built up level by level: `uniform` under an earlier name.",
        entry=f"{_ROOM}.exhaustive:uniform",
        refuses=exhaustive.refuses_uniform,
        instead="uniform",
    ),
    Method(
        name="blocks",
        proves="bounded",
        summary="The best plan whose groups are runs of neighbouring devices; for any machine.",
        entry=f"{_ROOM}.blocks:solve",
        refuses=blocks.refuses,
        fits=lambda instance: "there are too many plans to look at, and no table over levels",
        wins_on="five_levels_prefetch",
    ),
    *(
        Method(
            name=name,
            proves="baseline",
            summary=summary,
            entry=f"{_ROOM}.named:{name}",
            refuses=named.refuses,
        )
        for name, summary in _NAMED.items()
    ),
    Method(
        name="amsp",
        proves="baseline",
        summary="AMSP's choice by its own cost model and memory count, priced by ours.",
        entry=f"{_ROOM}.amsp:solve",
        refuses=amsp.refuses,
    ),
)
