"""Registry of the methods for training on heterogeneous clusters, and where each applies.

An instance has one of three forms, each with its default method: `clusters` of GPUs (`chain`),
`scattered` devices (`grid`), or a layer `graph` (`graph`). A method's `refuses` returns why it
cannot solve an instance, or `None` if it can. Its `entry` is imported only when the method runs.

`fits` returns the reason for which `auto` chooses a method, and `wins_on` names a shipped instance
on which it beats all others. A method runs in a worker process if it is `isolated`, or if there is
a time limit and it is not `is_quick`.
"""

from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.effort import STEPS_PER_SECOND
from planner.solvers.contract import Answer, Method
from planner.solvers.engines.versions import LINEAR_BACKENDS, LINEAR_OPTIONS

_PACKAGE = "planner.solvers.heterogeneous_training"
WITH_FLASH_ATTENTION = "with_flash_attention"
WITHOUT_FLASH_ATTENTION = "without_flash_attention"

_BASELINES = {
    "holmes": "Holmes: clusters in the given order, layers in proportion to their speed.",
    "uniform": "Megatron-LM's default: clusters in the given order, equal layers per stage.",
    "closed_form": "The best plan by the closed form sum + (m - 1) max, as in AMP, Alpa and Metis.",
    "single_cluster": "The best plan found inside any one cluster.",
}


def _needs_clusters(instance: HeterogeneousTraining) -> str | None:
    return None if instance.clusters else "it needs `clusters`"


def _not_for_ilp(instance: HeterogeneousTraining) -> str | None:
    """Refuse large clusters, and networks given as bandwidth curves from the planner Sailor."""
    if instance.clusters and (instance.sailor_network or instance.view.gpus > 256):
        return "it handles up to 256 GPUs and no `sailor_network`; use `chain`"
    return _needs_clusters(instance)


def _is_quick(instance: HeterogeneousTraining) -> bool:
    """Return whether the batch is small enough that no single simulation overruns a time limit."""
    return instance.view.training.global_batch <= 8_192


def verification_seconds(instance: HeterogeneousTraining, answer: Answer) -> float:
    """Return about how long it takes to check an answer."""
    # Only a certificate that is checked by enumeration has `steps`, which measure that effort.
    return getattr(answer.certificate, "steps", 0) / STEPS_PER_SECOND


def variants(instance: HeterogeneousTraining, method: str) -> dict[str, HeterogeneousTraining]:
    """Return the versions of an instance that are solved separately, by name; the faster one wins.

    If only some GPUs run FlashAttention, the job can use it on those alone, or use all GPUs without
    it. `attention_by_gpu` marks such a job. The result is empty for any other, and with
    `every_cluster`, which forbids leaving the older GPUs out. It does not depend on `method`.
    """
    job = instance.training
    if job is None or not job.attention_by_gpu or instance.search.every_cluster:
        return {}
    return {
        WITH_FLASH_ATTENTION: instance._with_flash_attention(True),
        WITHOUT_FLASH_ATTENTION: instance._with_flash_attention(False),
    }


FITTING = Method(
    name="chain",
    proves="exact",
    summary="Branch and bound: the default search, with the rows of `constraints`.",
    entry=f"{_PACKAGE}.search.within_rules:solve",
    uses_seed=True,
    is_quick=_is_quick,
)

METHODS = (
    Method(
        name="chain",
        proves="exact",
        summary="Branch and bound: heuristic search, then all plans that the bounds cannot prune.",
        entry=f"{_PACKAGE}.search.pipeline:chain",
        uses_seed=True,
        is_quick=_is_quick,
        refuses=_needs_clusters,
        fits=lambda instance: "the job is a pipeline over `clusters`",
        wins_on="ib_roce_7b5",
    ),
    Method(
        name="grid",
        proves="bounded",
        summary="Partition search with bottleneck matchings: scattered devices; exact for few "
        "regions.",
        entry=f"{_PACKAGE}.search.grid.method:solve",
        uses_seed=True,
        refuses=lambda instance: None if instance.scattered else "it needs `scattered` devices",
        fits=lambda instance: "the devices are given by a matrix",
        wins_on="three_regions",
    ),
    Method(
        name="graph",
        proves="exact",
        summary="Dynamic programming: the cuts of a layer graph, with a knapsack per stage.",
        entry=f"{_PACKAGE}.search.graph.bisection:solve",
        refuses=lambda instance: None if instance.graph else "it needs a `graph`",
        fits=lambda instance: "the layers are given as a graph",
        wins_on="two_towers",
    ),
    Method(
        name="ilp",
        proves="bounded",
        summary="Stage assignment: an integer program in PuLP, with the 1F1B schedule.",
        entry=f"{_PACKAGE}.search.pipeline:ilp",
        duplicates_auto=True,  # It answers the same question as `chain`, and is never chosen.
        isolated=True,
        refuses=_not_for_ilp,
        options=LINEAR_OPTIONS,
        backends=LINEAR_BACKENDS,
    ),
    *(
        Method(
            name=name,
            proves="baseline",
            summary=summary,
            entry=f"{_PACKAGE}.baselines.entries:{name}",
            is_quick=_is_quick,
            refuses=_needs_clusters,
        )
        for name, summary in _BASELINES.items()
    ),
)
