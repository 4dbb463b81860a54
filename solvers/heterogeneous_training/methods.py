"""The methods of training over unlike clusters."""

from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.recheck import STEPS_PER_SECOND
from planner.solvers.contract import Answer, Method

_ROOM = "planner.solvers.heterogeneous_training"

_BASELINES = {
    "holmes": "Holmes: clusters in the order given, layers in proportion to their speed.",
    "uniform": "Megatron-LM as it comes: clusters in the order given, equal layers per stage.",
    "closed_form": "The plan that looks best by sum + (m - 1) max, as in AMP, Alpa and Metis.",
    "single_cluster": "The best plan found inside any one cluster.",
}


def _needs_clusters(instance: HeterogeneousTraining) -> str | None:
    return None if instance.clusters else "it needs `clusters`"


def _not_for_ilp(instance: HeterogeneousTraining) -> str | None:
    if instance.clusters and (instance.sailor_network or instance.view.gpus > 256):
        return "it takes up to 256 GPUs, and no `sailor_network`; `chain` takes these"
    return _needs_clusters(instance)


def _is_quick(instance: HeterogeneousTraining) -> bool:
    """Return whether no single schedule is so long that a time limit may pass while it is made."""
    return instance.view.training.global_batch <= 8_192


def recheck_seconds(instance: HeterogeneousTraining, answer: Answer) -> float:
    """Return about how long it takes to check an answer."""
    return getattr(answer.certificate, "steps", 0) / STEPS_PER_SECOND


METHODS = (
    Method(
        name="chain",
        proves="exact",
        summary="Good plans first, then all plans that bounds leave open.",
        entry=f"{_ROOM}.chain:solve",
        uses_seed=True,
        is_quick=_is_quick,
        refuses=_needs_clusters,
        fits=lambda instance: "the stages of a pipeline are a chain over the clusters",
        wins_on="ib_roce_7b5",
    ),
    Method(
        name="grid",
        proves="bounded",
        summary="Scattered devices: annealing with bottleneck matchings; exact for few regions.",
        entry=f"{_ROOM}.grid:solve",
        uses_seed=True,
        refuses=lambda instance: None if instance.scattered else "it needs `scattered` devices",
        fits=lambda instance: "the devices are given by a matrix",
        wins_on="three_regions",
    ),
    Method(
        name="graph",
        proves="exact",
        summary="A graph of layers: a dynamic programme over its cuts, a knapsack in each stage.",
        entry=f"{_ROOM}.graph:solve",
        refuses=lambda instance: None if instance.graph else "it needs a `graph`",
        fits=lambda instance: "the layers are given as a graph",
        wins_on="two_towers",
    ),
    Method(
        name="ilp",
        proves="bounded",
        summary="Stage assignment as an integer programme in PuLP, by the period of 1F1B.",
        entry=f"{_ROOM}.ilp:solve",
        isolated=True,
        refuses=_not_for_ilp,
    ),
    *(
        Method(
            name=name,
            proves="baseline",
            summary=summary,
            entry=f"{_ROOM}.baselines:{name}",
            is_quick=_is_quick,
            refuses=_needs_clusters,
        )
        for name, summary in _BASELINES.items()
    ),
)
