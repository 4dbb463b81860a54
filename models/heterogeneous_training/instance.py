"""The instance of training on heterogeneous clusters, with its derived defaults.

Two settings can be left to the planner, which then solves *variants* of the instance:

- FlashAttention, where only some GPUs can run it. One variant uses it and leaves the old GPUs idle;
  the other uses all GPUs without it.
- The expert load of a mixture of experts: the multiple of the mean load for which a GPU keeps
  memory. The values of `EXPERT_LOADS` are tried in order, until a plan fits.

*Old* GPUs are those without bf16 and FlashAttention, such as the V100. A stage is *spread* if its
replicas lie on as many nodes as possible, so that it can send through more NICs.

The private methods without a caller here are hooks of `Instance`, whose docstrings say more.
"""

import functools
from collections.abc import Iterator, Mapping
from itertools import product
from typing import Any, Self

from planner.models.base.artefacts import Plan
from planner.models.base.errors import Issue
from planner.models.base.readable import counted
from planner.models.descriptions.job import EXPERT_LOADS
from planner.models.heterogeneous_training.input import former
from planner.models.heterogeneous_training.input.defaults import DEFAULTS
from planner.models.heterogeneous_training.input.fields import Fields, Limits, Training
from planner.models.heterogeneous_training.input.machines import has_few_old_gpus, needs_fp16
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.search_space.families import count_families
from planner.models.heterogeneous_training.search_space.placements import has_nic_bound_links
from planner.models.heterogeneous_training.validation.issues import find_issues, issue
from planner.models.heterogeneous_training.view import View


class HeterogeneousTraining(Fields):
    """Choose the parallelism degrees, the layers of each pipeline stage and the GPUs that run it.

    Minimises `iteration_time`, from the first forward pass to the last optimizer step, within GPU
    memory. Give either `clusters` and `training` with `model` or `profiles`, or `scattered` alone
    (objective `communication_time`), or `graph` alone (`micro_batch_time`).
    """

    _defaults = DEFAULTS

    @functools.cached_property
    def view(self) -> View:
        """The clusters and the job with all defaults filled in; only where there are clusters."""
        return View(self)

    def __getstate__(self) -> dict[Any, Any]:
        """Leave out `view`, whose caches cannot be sent to another process."""
        state = super().__getstate__()
        kept = {name: value for name, value in state["__dict__"].items() if name != "view"}
        return state | {"__dict__": kept}

    @property
    def launch_format(self) -> str:
        """The name of the export that starts a job on `clusters`, if its framework has one."""
        training = self.view.training
        return "trl" if training.uses_trainer else training.effective_framework

    @property
    def objective_name(self) -> str:
        """What is minimised, in seconds."""
        if self.graph is not None:
            return "micro_batch_time"
        return "iteration_time" if self.scattered is None else "communication_time"

    def corrected(self) -> Self:
        """Return the instance with its derived defaults, and with the corrected cost formulas."""
        return former.with_corrections(self._with_derived_defaults())

    def _with_derived_defaults(self) -> Self:
        """Fill in the defaults of a layout search that depend on the GPUs, model and network."""
        if self.model is None or self.cost_model == 1:
            return self
        changes: dict[str, Any] = {}

        if (training := self.training) is not None:
            update: dict[str, Any] = self._attention_on_old_gpus(training)
            if self._has_expert_parallelism and training.chosen_expert_load is None:
                update["chosen_expert_load"] = 1.0
            if update:
                changes["training"] = training.model_copy(update=update)

        # Spreading is on by default where NICs limit the links between clusters. Files of schema
        # version 1 keep their search space, since not every export can write a spread plan.
        is_spreading_open = self.search.spread_stages is None and self.schema_version > 1
        if is_spreading_open and has_nic_bound_links(self):
            changes["search"] = self.search.model_copy(update={"spread_stages": True})

        if self.limits.reserved is None:
            # By default, the memory that PyTorch reserves must fit too. A user who raises
            # `memory_share` has chosen a smaller safety margin, and does not get this limit.
            is_usual = self.limits.memory_share <= Limits().memory_share
            changes["limits"] = self.limits.model_copy(update={"reserved": is_usual})
        return self.model_copy(update=changes) if changes else self

    def _attention_on_old_gpus(self, training: Training) -> dict[str, bool]:
        """Return the fields that turn FlashAttention off for old GPUs, unless the user set it."""
        is_decided = training.attention_by_gpu is not None or not training.flash_attention
        if is_decided or not needs_fp16(self.clusters):
            return {}
        if "flash_attention" in training.model_fields_set:
            # The user has written `flash_attention: true`. That is the default, which a stored
            # instance omits, so `attention_by_gpu: false` records that it was a choice.
            return {"attention_by_gpu": False}

        fields = {"flash_attention": False}
        if any(cluster.nodes and not needs_fp16([cluster]) for cluster in self.clusters):
            fields["attention_by_gpu"] = True  # The newer GPUs are also tried alone, with it.
        return fields

    @property
    def _has_expert_parallelism(self) -> bool:
        """Whether experts may be spread over GPUs, which uneven routing then loads unequally."""
        has_experts = self.model is not None and bool(self.model.experts)
        return has_experts and self.training is not None and not self.training.uses_trainer

    def _with_training(self, job: Training, **fields: Any) -> Self:
        """Return a variant that stands for the same written input."""
        variant = self.model_copy(update={"training": job.model_copy(update=fields)})
        variant._written = self._written  # A changed copy forgets what the user wrote.
        return variant

    def _with_flash_attention(self, is_on: bool) -> Self:
        """Return one of the two variants of an instance with `attention_by_gpu`; else itself."""
        job = self.training
        if job is None or not job.attention_by_gpu or job.flash_attention == is_on:
            return self
        return self._with_training(job, flash_attention=is_on)

    def _with_expert_load(self, load: float) -> Self:
        """Return the instance at a load, if that is for the search to choose; else itself."""
        job = self.training
        if job is None or not job.chooses_expert_load or job.chosen_expert_load == load:
            return self
        return self._with_training(job, chosen_expert_load=load)

    def _attempts(self) -> list[Self]:
        """Return the variants to solve one after another, until one has a plan."""
        if self.training is None or not self.training.chooses_expert_load:
            return [self]
        return [self._with_expert_load(load) for load in EXPERT_LOADS]

    @property
    def _shares_bounds_with_variants(self) -> bool:
        # The variants differ in their attention kernel and their GPUs, so either may be faster.
        return False

    @property
    def _is_last_resort(self) -> bool:
        """Whether the old GPUs are so few that the variant without them is tried first."""
        return has_few_old_gpus(self.clusters)

    def _prepared_as(self, stored: Mapping[str, Any]) -> Self:
        """Return the variant that a stored result was solved as."""
        job = stored.get("training", {})
        variant = self._with_flash_attention(job.get("flash_attention", True))
        return variant._with_expert_load(job.get("chosen_expert_load", 1.0))

    def _preparations_for(self, plan: Plan) -> Iterator[Self]:
        """Yield the variants on which a given plan is evaluated, the preferred one first."""
        names = plan.clusters if isinstance(plan, PipelinePlan) else ()
        used = [each for each in self.clusters if each.name in names]
        variant = self._with_flash_attention(not needs_fp16(used))
        yield variant

        # An expert load that a search chose is no reason to refuse a given plan, so the plan may
        # also be evaluated at even routing, a load of 1.
        even = variant._with_expert_load(1.0)
        had_higher_load = even is not variant
        if had_higher_load:
            yield even

    def _named_figures(self) -> dict[str, Any]:
        """Return the clusters and the model, with values in place of names from the catalogue."""
        clusters = []
        for cluster in self.clusters:
            nics = tuple(nic.model_copy(update={"profile": None}) for nic in cluster.nics)
            calibration = cluster.calibration
            if self.cost_model == 2 and self.training is not None:
                calibration = cluster.constants(self.training.effective_framework)
            elif calibration is None and self.model is not None:
                calibration = cluster.default_calibration()
            clusters.append(cluster.model_copy(update={"nics": nics, "calibration": calibration}))

        model = self.model and self.model.model_copy(update={"architecture": None})
        return {"clusters": tuple(clusters), "model": model}

    def _unused(self) -> Iterator[tuple[str, str]]:
        """Yield the fields that have no effect on this instance, each with the reason."""
        yield "job.step_time", "each layout has its own time; give it in `measurements`"
        if self.measurements:
            for index, cause in self.view.corrections.unused.items():
                yield f"measurements[{index}]", cause
        for name in ("prompt", "output"):
            yield f"job.{name}", "a training sample has `job.sequence` tokens"

        if self.model is not None and self.training is not None and not self.model.experts:
            options = {"dispatcher", "overlap_experts"}
            changed = options & self.training.model_dump(exclude_defaults=True).keys()
            for part, name in product(("job", "training"), sorted(changed)):
                yield f"{part}.{name}", "the model has no experts"
        if not self._has_expert_parallelism:
            for part in ("job", "training"):
                yield f"{part}.expert_load", "no experts are spread over GPUs"

    def summary(self) -> str:
        """Return one line: the hardware and the size of the job."""
        if (grid := self.scattered) is not None:
            devices = sum(region.devices for region in grid.regions)
            return f"{counted(devices, 'device')} for a grid of {grid.stages} x {grid.replicas}"
        if (graph := self.graph) is not None:
            return f"{counted(len(graph.layers), 'layer')} on {counted(graph.devices, 'device')}"

        view = self.view
        gpus = sum(cluster.gpus for cluster in self.clusters)
        return (
            f"{counted(gpus, 'GPU')} in {counted(len(self.clusters), 'cluster')}, "
            f"{counted(view.layers, 'layer')}, batch {view.training.global_batch:,}"
        )

    def cross_check(self) -> Iterator[Issue]:
        """Yield the validation errors that concern several fields, or the size of the search."""
        issues = list(find_issues(self))
        yield from issues
        if issues or not self.clusters:
            return

        view = View(self)
        count = count_families(view) if view.costs.prices_layouts else view.combinations
        limit = view.costs.max_families
        if count > limit:
            message = (
                f"the search space has {count:,} combinations, not counting the number of stages"
            )
            fix = f"List values in `search.data` to get at most {limit:,}."
            yield issue("training-too-large", ("search",), message, fix)
