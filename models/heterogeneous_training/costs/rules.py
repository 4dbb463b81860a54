"""The interface of a cost model: everything in which the two kinds of pipeline instance differ.

`PerLayerCosts` serves `profiles` and cost model 1, and `LayoutCosts` cost model 2. The instance
chooses one when it builds its `View`. The evaluator and the certificate checks call `view.costs`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from planner.models.base.errors import Issue
    from planner.models.base.evaluation import CheckedBound, Metric, PlanWarning, Reason, Violation
    from planner.models.costs.layout import Layout
    from planner.models.heterogeneous_training.costs.network import Place
    from planner.models.heterogeneous_training.input.fields import Fields, Model
    from planner.models.heterogeneous_training.input.machines import Calibration, Cluster
    from planner.models.heterogeneous_training.plan import PipelinePlan
    from planner.models.heterogeneous_training.proofs.effort import Effort
    from planner.models.heterogeneous_training.simulation.iteration import Iteration, StageCosts
    from planner.models.heterogeneous_training.simulation.traffic import StageTraffic
    from planner.models.heterogeneous_training.view import View


class CostModel(Protocol):
    """The costs, constraints and lower bounds of the plans of one `View`."""

    max_families: int
    """The largest `count_families` that is accepted as input."""
    collectives_label: str
    """What `StageCosts.collectives` covers."""
    prices_layouts: bool
    """Whether it prices whole layouts, with CP, EP, FSDP and the kernels of a framework."""
    may_repeat_cluster: bool
    """Whether a stage may have several ranges of GPUs in one cluster."""
    limits_reserved_memory: bool
    """Whether the memory that PyTorch's allocator reserves must fit too."""
    has_blocking_sends: bool
    """Whether plain 1F1B waits for each transfer."""
    needs_full_pipeline: bool
    """Whether the schedule rejects fewer micro-batches than stages."""

    def __init__(self, view: View) -> None: ...

    @staticmethod
    def input_issues(given: Fields) -> Iterator[Issue]:
        """Yield the validation errors of fields that this cost model cannot handle."""

    def constants(self, cluster: Cluster) -> Calibration:
        """Return the calibration constants of a cluster."""

    def least_layers(self, interleave: int) -> int:
        """Return the fewest layers of the first and the last stage."""

    def stage(self, iteration: Iteration, index: int) -> StageCosts:
        """Return the time, memory and boundary bytes of a stage."""

    def embedding_exchange(self, places: Sequence[Place]) -> float:
        """Return the seconds that are counted for the all-reduce of a tied embedding."""

    def traffic(self, iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
        """Return the bytes that a GPU of a stage sends, if the stage has `node_gpus` per node."""

    def degree_violations(self, layouts: list[Layout]) -> list[Violation]:
        """Return why no framework can run the degrees of a plan."""

    def stage_errors(
        self, plan: PipelinePlan, index: int, layout: Layout, place: Place
    ) -> Iterator[str | None]:
        """Yield why a stage cannot run on its GPUs; `None` stands for a check that passed."""

    def search_violations(self, iteration: Iteration) -> Iterator[Violation]:
        """Yield the sharding and further degrees that `search` or the framework excludes."""

    def model_metrics(self) -> dict[str, Metric]:
        """Return the metrics that do not depend on a plan."""

    def plan_metrics(
        self, iteration: Iteration, samples_per_second: float, peak: float
    ) -> dict[str, Metric]:
        """Return MFU and further metrics of a `model`; `peak` is the FLOP/s of the GPUs in use."""

    def unmasked_share(self, model: Model) -> float:
        """Return the share of MFU's FLOP that is not spent on masked attention scores."""

    def warnings(self, iteration: Iteration) -> Iterator[PlanWarning]:
        """Yield what makes the prediction for a plan less accurate."""

    def count_families(self) -> int:
        """Return the combinations of degrees in the search space, the number of stages aside."""

    def further_degrees(self) -> list[dict[str, Any]]:
        """Return all values of the plan fields that `View.families` does not enumerate."""

    def work_bound(self) -> float:
        """Return a cheap lower bound for every placement; infinite if there is no plan."""

    def period_refusal(self, value: float) -> CheckedBound | None:
        """Return why the period bound does not prove `value`, or `None` if it does."""

    def has_faster(self, value: float, effort: Effort) -> bool:
        """Return whether a contiguous plan takes less than `value`; raises `SpentError`."""

    def infeasibility_reasons(self) -> tuple[Reason, ...]:
        """Return why an instance that is proved infeasible has no plan."""
