"""Derives a sharding instance from the shared descriptions `cluster`, `model` and `job`.

The cluster becomes a bandwidth hierarchy and a memory limit, the model becomes layer classes, and
the job gives the batch, overlap and frameworks. `given` holds the fields that the user wrote, which
take precedence.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from pydantic import TypeAdapter, ValidationError

from planner.models.base.quantities import DURATION, RATE, SIZE
from planner.models.costs.pricing import allocatable_bytes
from planner.models.costs.setting import constants_of
from planner.models.costs.state import bucket_count
from planner.models.descriptions.cluster import Cluster, Pool, cluster_fields_of
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    common_path,
    given_at,
    job_value,
    quantity,
    switches_of,
)
from planner.models.descriptions.job import MEGATRON_FSDP_MARGIN, Job
from planner.models.descriptions.shipped import completed, lacks_bf16, validation_notes
from planner.models.descriptions.tables import table
from planner.models.descriptions.tiers import Tiers, tiers_of
from planner.models.descriptions.transformer import Transformer
from planner.models.hierarchical_sharding.input.estimate import LIBRARIES, estimated_step
from planner.models.hierarchical_sharding.input.model import layer_classes
from planner.models.hierarchical_sharding.input.training import EXPORTED
from planner.models.topologies.hierarchy import Machine, NamedCluster

_BYTES = ("parameter_bytes", "gradient_bytes", "optimizer_bytes")
_EXPLICIT_STEP_FIELDS = ("schedules", "microbatches", "activations", "forward", "backward")
"""Fields of `training` that describe the step in place of `batch`."""
_ESTIMATE_FIELDS = ("optimizer", "speedups", "caveats", "expected_error", "fsdp_error", "slow_end")
"""Fields of `training.batch` that belong to an estimated time, not to a measured one."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `topology`, `model`, `training`, `policy`, `limits` and the `objective`."""
    expansion = Expansion(fields={"training": {}})
    recipe = job or Job()
    if recipe.framework == "transformers":
        fix = "Use `planner train`, or replace it by `policy.frameworks: [fsdp2]`."
        raise ExpansionError("job.framework", "this problem does not price Trainer's FSDP2", fix)
    has_rings = given_at(given, "training.collectives") in (None, "flat_ring")
    tiers = None if cluster is None else tiers_of(cluster, by_phase=has_rings)
    if cluster is not None and tiers is not None:
        _add_machine(expansion, tiers, recipe, given)
        expansion.sources["limits.memory"] = common_path(cluster, "gpu.memory")
        network = tiers.network if has_rings else None
        if network and (switches := switches_of(cluster, tiers.pool, network.nic)):
            expansion.fields["topology"]["levels"][-1]["switches"] = switches
    if model is not None or job is not None:
        _add_state(expansion, model, recipe)
    if model is not None and job is not None:
        _add_policy(expansion, job, given)
    pool = tiers.pool if tiers is not None else _named_pool(recipe, given)
    _add_overlap(expansion, pool if model else None, job, given)
    if pool is not None and model is not None and not _has_explicit_step(given):
        if tiers is None:
            _add_memory(expansion, pool, recipe)
            expansion.notes.append(
                f"`topology` has peak link rates; `cluster: {pool.name}` has the achieved ones."
            )
            recipe = recipe.model_copy(update={"pad": True})  # This form takes any batch.
        _add_batch(expansion, pool, model, recipe, given)
        if tiers is not None and has_rings:
            expansion.fields["training"]["hybrid_rings"] = True
            _add_buckets(expansion, tiers, model, recipe)
    else:
        expansion.notes += _unestimated_notes(model, recipe, given)
    return expansion


def _unestimated_notes(model: Transformer | None, job: Job, given: Mapping[str, Any]) -> list[str]:
    """Return why the model and the job's batch do not decide the step, and what to change."""
    if model is not None and given_at(given, "training.batch.forward") is not None:
        return [
            "Compute times and activations come from `training.batch` and do not change with "
            "`model`."
        ]
    if job.global_batch is None:
        return []
    if _has_explicit_step(given):
        fix = "remove `training`, whose step replaces it"
    elif model is None:
        fix = "name the model, as in `model: llama-2-13b`, or give its `{file: config.json}`"
    else:
        fix = "describe the GPUs with `cluster` instead of `topology`"
    return [f"To plan for the batch of `job`, {fix}."]


def _add_policy(expansion: Expansion, job: Job, given: Mapping[str, Any]) -> None:
    """Default to the plans that an export writes and that fit with their framework's buffers."""
    if (job.parameter_bytes, job.gradient_bytes) not in ((2, 2), (2, 4), (4, 4)):
        expansion.notes.append("No export has these byte widths, so any plan may be chosen.")
        return
    if (margin := job.megatron_fsdp_margin) is None:
        margin = 0.0 if given.get("schema_version") == 1 else MEGATRON_FSDP_MARGIN
    expansion.uses.add("job.megatron_fsdp_margin")
    policy = {"frameworks": LIBRARIES.get(job.framework, list(EXPORTED)), "as_exported": True}
    policy |= {"by_framework": True, "megatron_fsdp_margin": margin}
    unset = {
        key: value for key, value in policy.items() if given_at(given, f"policy.{key}") is None
    }
    expansion.fields["policy"] = unset
    if job.framework in LIBRARIES and "frameworks" in unset:
        expansion.uses.add("job.framework")


def _add_overlap(
    expansion: Expansion, pool: Pool | None, job: Job | None, given: Mapping[str, Any]
) -> None:
    """Overlap collectives with compute as the frameworks do, unless the user has turned it off."""
    expansion.uses.add("job.overlap_gradients")
    overlap = given_at(given, "training.overlap")
    # In version 1, writing the default `all` also drops the calibrated `exposed`.
    is_default = overlap is None or (overlap == "all" and given.get("schema_version") != 1)
    if job is None or not is_default:
        return
    if pool is not None and given_at(given, "policy.mixed") is not True:
        if _overlaps(job):
            calibration = completed(pool.calibration, pool.gpu, job.effective_framework)
            expansion.fields["training"] |= {
                "overlap": "all",
                "exposed": calibration.sharding_exposed,
            }
    elif job.overlap_gradients:
        expansion.fields["training"]["overlap"] = "prefetch"
        expansion.notes.append(
            "`job.overlap_gradients` overlaps the collectives of each micro-batch with its "
            "compute. Those at the end of the step (`sync`, `update`) still count in full."
        )
    elif pool is not None:
        expansion.notes.append("With `policy.mixed`, no collective overlaps with compute.")


def _overlaps(job: Job) -> bool:
    return job.overlap_gradients or "overlap_gradients" not in job.model_fields_set


def _add_buckets(expansion: Expansion, tiers: Tiers, model: Transformer, job: Job) -> None:
    """Describe the stages that Megatron-LM or DeepSpeed run without FSDP; TorchTitan has none."""
    pool, framework = tiers.pool, job.effective_framework
    if framework == "torchtitan":
        return
    fit = constants_of(completed(pool.calibration, pool.gpu, framework))
    exposed = [fit.gradients_exposed, fit.optimizer_exposed]
    if framework == "deepspeed":  # What it sends once per step, it sends between the passes.
        exposed = [1.0, 1.0, fit.optimizer_exposed]
    overlapped = bucket_count(fit, framework, job.gradient_bytes * model.parameters, pool.gpus)
    buckets = {"count": 1 + _overlaps(job) * overlapped, "exposed": exposed}
    if tiers.network and (nic := tiers.network.nic).fsdp_latency_factor > 1:
        buckets["latency"] = quantity(nic.one_way_latency, DURATION)
    expansion.fields["training"]["buckets"] = buckets


def _has_explicit_step(given: Mapping[str, Any]) -> bool:
    """Return whether the user describes the optimizer step, so that nothing is estimated."""
    has_other_form = any(
        given_at(given, f"training.{name}") is not None for name in _EXPLICIT_STEP_FIELDS
    )
    required = ("sequences", "activations", "forward", "backward")
    has_batch = all(given_at(given, f"training.batch.{name}") is not None for name in required)
    return has_other_form or has_batch


def _add_machine(expansion: Expansion, tiers: Tiers, job: Job, given: Mapping[str, Any]) -> None:
    pool, fit = tiers.pool, tiers.pool.fit
    # Frontier's ring step is fitted to `fit`, without a framework.
    if job.sequence and (job.framework or not validation_notes(pool.gpu)):
        fit = completed(pool.calibration, pool.gpu, job.effective_framework)
    levels: list[dict[str, Any]] = [
        {
            "name": tier.name,
            "fanout": tier.size,
            "unit_bandwidth": quantity(tier.unit_bandwidth, RATE),
            "efficiency": fit.link_efficiency,
        }
        for tier in tiers.inner
    ]
    if len(levels) > 1 and pool.gpu.link == "mesh" and tiers.inner[1].size > 1:
        levels[1]["efficiency"] = list(_mesh_curves(tiers, fit.link_efficiency))
    if (network := tiers.network) is not None:
        nic = network.nic.under_nccl()
        efficiency = nic.model_dump(mode="json")["efficiency"]
        latency = nic.one_way_latency
        if isinstance(efficiency, float):  # Measured curves include the software's losses.
            efficiency *= fit.network_efficiency
            latency *= nic.fsdp_latency_factor
        levels.append(
            {
                "name": tiers.outer_name,
                "fanout": tiers.domains,
                "unit_bandwidth": quantity(network.node_bandwidth * tiers.nodes_per_domain, RATE),
                "latency": quantity(latency, DURATION),
                "efficiency": efficiency,
            }
        )
    expansion.fields["topology"] = {"kind": "hierarchy", "levels": levels}
    _add_memory(expansion, pool, job)
    if given_at(given, "topology.kind") != "torus":
        expansion.fields["training"]["collectives"] = "flat_ring"  # As NCCL runs them.
    expansion.sources |= {"topology": "cluster", "limits": "cluster"}
    expansion.uses.add("cluster")
    expansion.notes += tiers.notes


def _mesh_curves(tiers: Tiers, link_efficiency: float) -> Iterator[dict[str, Any]]:
    """Yield the efficiency of rings through whole packages: j of n GPUs reach (j - 1) / (n - 1)."""
    dies, gpus = tiers.inner[0].size, tiers.gpus_per_domain
    for group in range(2 * dies, gpus + 1, dies):
        efficiency = link_efficiency * (group - 1) / (gpus - 1)
        yield {"group": group, "points": [{"size": "1 B", "efficiency": efficiency}]}


def _add_memory(expansion: Expansion, pool: Pool, job: Job) -> None:
    limit = pool.gpu.memory * job.memory_share
    # Whoever raises the share has chosen a smaller safety margin.
    if job.sequence and job.memory_share <= Job().memory_share:
        fit = completed(pool.calibration, pool.gpu, job.effective_framework)
        if (allocatable := allocatable_bytes(pool.gpu.memory, fit)) > 0:
            limit = min(limit, allocatable)
    expansion.fields["limits"] = {"memory": quantity(limit, SIZE)}
    expansion.uses.add("job.memory_share")


def _named_pool(job: Job, given: Mapping[str, Any]) -> Pool | None:
    """Return the nodes of the machine that `topology` names, if the job has a batch to run."""
    name = str(given_at(given, "topology.cluster"))
    if "pool" not in table("clusters").get(name, ()) or not (job.sequence and job.global_batch):
        return None
    return Cluster.model_validate(cluster_fields_of(name)).pools[0]


def _add_state(expansion: Expansion, model: Transformer | None, job: Job) -> None:
    fields = job.model_dump(include=set(_BYTES))
    if model is not None:
        classes = layer_classes(model, separate_output=True)
        fields["classes"] = [x.model_dump(mode="json", exclude_defaults=True) for x in classes]
        fields["separate_output"] = True
        expansion.sources |= {"model.parameters": "model", "model.unit_parameters": "model"}
        if model.moe_layers:
            expansion.notes.append(
                "Experts are sharded like all other weights, without expert parallelism. To use "
                "it, list `model.classes` with `expert_parallel`."
            )
    expansion.fields["model"] = fields
    expansion.sources |= {"model": "model"} | {f"model.{name}": f"job.{name}" for name in _BYTES}
    expansion.uses |= {"model", *(f"job.{name}" for name in _BYTES)}


def _add_batch(
    expansion: Expansion, pool: Pool, model: Transformer, job: Job, given: Mapping[str, Any]
) -> None:
    sequence = job_value(job, "sequence", "4096")
    sequences = given_at(given, "training.batch.sequences")
    if not isinstance(sequences, int) or not 0 < sequences < 2**31:
        sequences = _sequences(expansion, job, _given_devices(given) or pool.gpus)
    if lacks_bf16(pool.gpu.name) and "flash_attention" not in job.model_fields_set:
        job = job.model_copy(update={"flash_attention": False})
        expansion.notes.append(f"FlashAttention is off, because {pool.gpu.name} cannot run it.")
    step, notes = estimated_step(model, pool, job, sequence, sequences)
    if given_at(given, "training.batch.forward") is not None:
        for name in _ESTIMATE_FIELDS:
            step["batch"].pop(name, None)
    expansion.fields["training"] |= step
    if "objective" not in given:
        # Communication alone would not see what recomputation costs.
        expansion.fields["objective"] = "step_time"
    if job.framework in LIBRARIES:
        expansion.uses |= {"job.loss", "job.loss_chunks"}
    expansion.sources |= {"training": "job", "training.batch.sequences": "job.global_batch"}
    expansion.sources["training.activations"] = "job.sequence"
    expansion.uses |= {"job.sequence", "job.flash_attention", "job.step_time", "job.framework"}
    expansion.notes += notes


def _sequences(expansion: Expansion, job: Job, gpus: int) -> int:
    """Return the sequences of one GPU per step."""
    global_batch: int = job_value(job, "global_batch", str(gpus))
    sequences = -(-global_batch // gpus)
    padded = sequences * gpus
    if padded != global_batch:
        if not job.pad:
            raise ExpansionError(
                "job.global_batch",
                f"{global_batch:,} sequences cannot be divided evenly among {gpus:,} GPUs",
                f"Write {padded}, set `job.pad: true`, or select fewer `nodes`. "
                "`heterogeneous_training` can split a sequence over several GPUs.",
            )
        expansion.notes.append(f"The batch is padded from {global_batch:,} to {padded:,}.")
    expansion.uses |= {"job.global_batch", "job.pad"}
    return sequences


def _given_devices(given: Mapping[str, Any]) -> int | None:
    """Return the devices of a valid `topology` that the user wrote."""
    topology = given.get("topology")
    if not isinstance(topology, Mapping):
        return None
    try:
        machine: Machine = TypeAdapter(Machine).validate_python({"kind": "hierarchy", **topology})
        return (machine.machine() if isinstance(machine, NamedCluster) else machine).devices
    except (ValidationError, KeyError):
        return None  # The loader reports the error.
