"""The instance of training on heterogeneous clusters, with its derived defaults.

Three settings can be left to the planner, which then solves *variants* of the instance:

- FlashAttention, where some GPUs are *old* (such as the V100) and cannot run it. One variant uses
  it and leaves the old GPUs idle; the other uses all GPUs without it. The field `attention_by_gpu`
  asks for both variants, and `flash_attention` says which one an instance is. Under `head_limit`, a
  GPU also counts as old if the model's heads are too wide for it; that limit is dropped last.
- The expert load of a mixture of experts: the multiple of the mean load for which a GPU keeps
  memory. The values of `EXPERT_LOADS` are tried in order until a plan fits, and
  `chosen_expert_load` says which one an instance has.
- The expert groups under DeepEP. Those that the stock library cannot run are tried last, with
  `deepep_groups` off.

The private methods without a caller here are hooks, which the loader and the solvers call.
"""

import functools
from collections.abc import Collection, Iterator, Mapping
from itertools import product
from typing import Any, Self

from pydantic import PrivateAttr

from planner.models.base.artefacts import Plan
from planner.models.base.errors import Issue
from planner.models.base.readable import counted
from planner.models.constraints.fields import constraints_of
from planner.models.descriptions.job import EXPERT_LOADS
from planner.models.heterogeneous_training.costs.constraints.stage_limits import (
    PipelineRules,
)
from planner.models.heterogeneous_training.input import implied
from planner.models.heterogeneous_training.input.defaults import DEFAULTS
from planner.models.heterogeneous_training.input.fields import Fields, Limits, Training
from planner.models.heterogeneous_training.input.machines import Cluster, has_few_old_gpus
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.search_space.combinations import count_families
from planner.models.heterogeneous_training.search_space.placements import has_nic_bound_links
from planner.models.heterogeneous_training.validation.errors import issue
from planner.models.heterogeneous_training.validation.issues import find_issues
from planner.models.heterogeneous_training.view import View

_EVEN_LOAD = 1.0
"""The expert load if tokens are routed evenly."""


class HeterogeneousTraining(Fields):
    """Choose the parallelism degrees, the layers of each pipeline stage and the GPUs that run it.

    Minimises `iteration_time`, from the first forward pass to the last optimizer step, within GPU
    memory. Give `cluster`, `model` and `job`, as in this Python call:

        HeterogeneousTraining(
            cluster=pl.Cluster(pools=[pl.Pool(name="a", nodes=1, gpu="H100-80G")]),
            model="llama-3-8b",
            job=pl.Job(sequence=4096, global_batch=64),
        )

    They supply `clusters` and `training`, which can also be given directly, with `model` or
    `profiles`. Two other questions take `scattered` alone (objective `communication_time`), or
    `graph` alone (`micro_batch_time`).
    """

    _defaults = DEFAULTS
    _rules: PipelineRules | None = PrivateAttr(default=None)
    """Set only in a ruled instance, whose copies keep it."""

    @functools.cached_property
    def view(self) -> View:
        """The clusters and the job with all defaults filled in; only where there are clusters."""
        return View(self, self._rules)

    @property
    def ruled(self) -> Self:
        """The instance whose view has all `constraints`, which a loaded instance's view ignores."""
        needs_copy = self._rules is None and constraints_of(self)
        return self._ruled_copy if needs_copy else self

    @functools.cached_property
    def _ruled_copy(self) -> Self:
        return self.ruled_by([constraint.name for constraint in self.constraints])

    def ruled_by(self, names: Collection[str]) -> Self:
        """Return a copy whose view has the constraints of these names; it needs a `model`."""
        kept = tuple(constraint for constraint in self.constraints if constraint.name in names)
        copy = self.model_copy(update={"constraints": kept})
        copy._rules = PipelineRules(copy)
        return copy

    def __getstate__(self) -> dict[Any, Any]:
        """Leave out the views, whose caches cannot be sent to another process."""
        state = super().__getstate__()
        cached = ("view", "_ruled_copy")
        kept = {name: value for name, value in state["__dict__"].items() if name not in cached}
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

    def _completed(self) -> Self:
        """Return the instance with the defaults of a `model` that depend on other fields."""
        if self.model is None:
            return self
        instance = implied.with_software_defaults(self._with_derived_defaults())
        return implied.with_nccl_performance(implied.with_deepep_groups(instance))

    def _with_derived_defaults(self) -> Self:
        """Fill in the defaults of the attention, the expert load, the search and the limits."""
        changes: dict[str, Any] = {}

        if (training := self.training) is not None:
            update: dict[str, Any] = self._attention_on_old_gpus(training)
            if self._has_expert_parallelism and training.chosen_expert_load is None:
                update["chosen_expert_load"] = _EVEN_LOAD
            if update:
                changes["training"] = training.model_copy(update=update)

        search: dict[str, Any] = {}
        if self.search.spread_stages is None and self._spreads_stages_by_default():
            search["spread_stages"] = True
        if self.search.expert_tensor is None and self._has_fused_experts:
            search["expert_tensor"] = (1,)
        if search:
            changes["search"] = self.search.model_copy(update=search)

        if self.limits.reserved is None:
            is_limited = self._limits_reserved_memory_by_default()
            changes["limits"] = self.limits.model_copy(update={"reserved": is_limited})
        return self.model_copy(update=changes) if changes else self

    def _spreads_stages_by_default(self) -> bool:
        """Return whether a stage may lie on as many nodes as possible, to use more NICs."""
        # Files of schema version 1 keep their search space without spread stages, since some
        # exports cannot launch these.
        if self.schema_version <= 1:
            return False
        return has_nic_bound_links(self)

    def _limits_reserved_memory_by_default(self) -> bool:
        """Return whether the memory that PyTorch reserves must fit, besides what it allocates."""
        # `memory_share` is the usable fraction of GPU memory. A user who raises it has chosen a
        # smaller safety margin, and so does not get this further limit.
        default_share = Limits().memory_share
        return self.limits.memory_share <= default_share

    def _attention_on_old_gpus(self, training: Training) -> dict[str, bool]:
        """Return the fields of `training` to change because there are old GPUs."""
        is_decided = training.attention_by_gpu is not None or not training.flash_attention
        if is_decided:
            return {}

        # Without FlashAttention, Megatron-LM has no context parallelism.
        needs_context_parallelism = 1 not in (self.search.context or (1,))
        needs_context_parallelism |= any(run.plan.context > 1 for run in self.measurements)
        is_limited = training.effective_framework == "megatron" and training.head_limit is not False
        head_limit = {}
        if is_limited and not needs_context_parallelism and self._clusters_with_too_wide_heads():
            head_limit = {"head_limit": True}
        defaults = head_limit | self._default_attention(training.model_copy(update=head_limit))

        # The user wrote `flash_attention: true`. A stored instance omits that value, as it is the
        # default, so the choice is recorded by turning `attention_by_gpu` off.
        if defaults and "flash_attention" in training.model_fields_set:
            return {"attention_by_gpu": False}
        return defaults

    def _default_attention(self, training: Training) -> dict[str, bool]:
        """Return the fields that turn FlashAttention off, if some GPUs cannot run it."""
        old_clusters = self._clusters_without_flash_attention(training)
        if not old_clusters:
            return {}
        if any(each.nodes and each not in old_clusters for each in self.clusters):
            return {"flash_attention": False, "attention_by_gpu": True}  # Solve both variants.
        return {"flash_attention": False}

    @property
    def _old_clusters(self) -> list[Cluster]:
        """The clusters that cannot run this job's FlashAttention."""
        return self._clusters_without_flash_attention(self.training) if self.training else []

    @property
    def _has_expert_parallelism(self) -> bool:
        """Whether experts may be spread over GPUs, which uneven routing then loads unequally."""
        has_experts = self.model is not None and bool(self.model.experts)
        # Hugging Face's Trainer has only data parallelism.
        return has_experts and self.training is not None and not self.training.uses_trainer

    @property
    def _has_fused_experts(self) -> bool:
        """Whether Megatron-LM fuses the experts for full CUDA graphs, which rules out their TP."""
        job = self.training
        if job is None or not self._has_expert_parallelism:
            return False
        is_captured = job.cuda_graphs == "full" and job.dispatcher == "hybridep"
        return is_captured and job.effective_framework == "megatron"

    def _with_training(self, job: Training, **fields: Any) -> Self:
        """Return a variant in which these `fields` of its `training`, here `job`, are changed."""
        variant = self.model_copy(update={"training": job.model_copy(update=fields)})
        variant._written = self._written  # The user's raw input, which `model_copy` drops.
        return variant

    def _with_flash_attention(self, is_on: bool) -> Self:
        """Return one of the two variants of an instance with `attention_by_gpu`; else itself."""
        job = self.training
        if job is None or not job.attention_by_gpu or job.flash_attention == is_on:
            return self
        return self._with_training(job, flash_attention=is_on)

    def _with_expert_load(self, load: float) -> Self:
        """Return the variant with this expert load; the instance itself if the load is fixed."""
        job = self.training
        if job is None or not job.chooses_expert_load or job.chosen_expert_load == load:
            return self
        return self._with_training(job, chosen_expert_load=load)

    def _with_any_expert_groups(self) -> Self:
        """Return the variant whose expert groups DeepEP does not limit, which may be itself."""
        job = self.training
        if job is None or not job.deepep_groups:
            return self
        return self._with_training(job, deepep_groups=False)

    def _without_head_limit(self) -> Self:
        """Return the variant that assumes FlashAttention for all heads, which may be itself."""
        job = self.training
        if job is None or not job.head_limit:
            return self
        job = job.model_copy(
            update={"head_limit": False, "flash_attention": True, "attention_by_gpu": None}
        )
        return self._with_training(job, **self._default_attention(job))

    def _attempts(self) -> list[Self]:
        """Return the variants to solve one after another, until one has a plan."""
        attempts = [self]
        if self.training is None:
            return attempts

        if self.training.chooses_expert_load:
            attempts = [self._with_expert_load(load) for load in EXPERT_LOADS]
        if self.training.deepep_groups:
            attempts += [attempt._with_any_expert_groups() for attempt in attempts]
        if self.training.head_limit:
            attempts += [attempt._without_head_limit() for attempt in attempts]
        return attempts

    @property
    def _shares_bounds_with_variants(self) -> bool:
        """Whether one variant's bound holds for the other: no, as their kernels and GPUs differ."""
        return False

    @property
    def _is_last_resort(self) -> bool:
        """Whether the variant with old GPUs adds so few that it is tried only if nothing fits."""
        return has_few_old_gpus(self.clusters, self._old_clusters)

    def _prepared_as(self, stored: Mapping[str, Any]) -> Self:
        """Return the variant that a stored result was solved as."""
        job = stored.get("training", {})
        variant = self._without_head_limit() if job.get("head_limit") is False else self
        variant = variant._with_flash_attention(job.get("flash_attention", True))
        if job.get("deepep_groups") is False:
            variant = variant._with_any_expert_groups()
        return variant._with_expert_load(job.get("chosen_expert_load", _EVEN_LOAD))

    def _preparations_for(self, plan: Plan) -> Iterator[Self]:
        """Yield the variants on which a given plan is evaluated, the preferred one first."""
        names = plan.clusters if isinstance(plan, PipelinePlan) else ()
        uses_old_gpus = any(each.name in names for each in self._old_clusters)
        variant = self._with_flash_attention(not uses_old_gpus)
        yield variant

        # A higher expert load needs more memory. If the planner chose it and not the user, it is no
        # reason to refuse a given plan, so the even load is tried too.
        even = variant._with_expert_load(_EVEN_LOAD)
        had_higher_load = even is not variant
        if had_higher_load:
            yield even

        # Nor are the limits of DeepEP, since the plan may come from a run with a port of it.
        unlimited = even._with_any_expert_groups()
        if unlimited is not even:
            yield unlimited

        # The plan may also come from a run with other attention kernels.
        if self.training is not None and self.training.head_limit:
            yield from self._without_head_limit()._preparations_for(plan)

    def _named_figures(self) -> dict[str, Any]:
        """Return the clusters and the model, with values in place of names from the catalogue.

        A NIC's `profile` and the model's `architecture` are such names, and so are removed.
        """
        clusters = []
        for cluster in self.clusters:
            nics = tuple(nic.model_copy(update={"profile": None}) for nic in cluster.nics)

            # A calibration holds the constants of the cost formulas, which depend on the framework.
            calibration = cluster.calibration
            if self.model is not None and self.training is not None:
                calibration = cluster.constants(self.training.effective_framework)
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

        # A user can write the options for experts in either section.
        sections = ("job", "training")
        if self.model is not None and self.training is not None and not self.model.experts:
            non_default = self.training.model_dump(exclude_defaults=True).keys()
            changed = {"dispatcher", "overlap_experts"} & non_default
            for section, name in product(sections, sorted(changed)):
                yield f"{section}.{name}", "the model has no experts"
        if not self._has_expert_parallelism:
            for section in sections:
                yield f"{section}.expert_load", "no experts are spread over GPUs"

        # `tokens` overrides `steps`, and either overrides `samples` and `epochs`.
        if (job := self.training) is not None and (job.tokens or job.steps):
            decisive = "tokens" if job.tokens else "steps"
            for section, name in product(sections, ("steps", "samples", "epochs")):
                if name != decisive:
                    yield f"{section}.{name}", f"`{section}.{decisive}` gives the length of the run"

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

        # The families of a `model` have further degrees (CP, EP), and so their own count.
        view = View(self)
        count = count_families(view) if view.costs.prices_layouts else view.combinations
        limit = view.costs.max_families
        if count > limit:
            message = (
                f"the search space has {count:,} combinations, not counting the number of stages"
            )
            fix = f"List values in `search.data` to get at most {limit:,}."
            yield issue("training-too-large", ("search",), message, fix)
