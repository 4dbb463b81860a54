"""Derives a sharding instance from the shared descriptions `cluster`, `model` and `job`.

The cluster becomes a bandwidth hierarchy and a memory limit, the model becomes layer classes, and
the job gives the batch, overlap and frameworks. Any of the three may be missing.

Each `_add_*` function fills its own part of one `Expansion`:

- `fields`: the derived fields, as a user would write them;
- `sources`: for a derived field, the input that error messages should name instead;
- `uses`: the inputs that had an effect, so that the loader can warn of the others;
- `notes`: sentences on what was approximated.

`given` holds the fields that the user wrote, which take precedence.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from pydantic import TypeAdapter, ValidationError

from planner.models.base.quantities import DURATION, RATE, SIZE
from planner.models.costs.pricing import allocatable_bytes
from planner.models.costs.setting import constants_of
from planner.models.costs.state.buckets import bucket_count
from planner.models.descriptions.cluster import Cluster, Pool, cluster_fields_of
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    common_path,
    given_at,
    job_value,
    quantity,
)
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.job import MEGATRON_FSDP_MARGIN, Job
from planner.models.descriptions.node_network import Network, switches_of
from planner.models.descriptions.shipped import completed, lacks_bf16, validation_notes
from planner.models.descriptions.tables import table
from planner.models.descriptions.tiers import Tiers, tiers_of
from planner.models.descriptions.transformer import Transformer
from planner.models.hierarchical_sharding.input.estimate import LIBRARIES, estimated_step
from planner.models.hierarchical_sharding.input.model import layer_classes
from planner.models.hierarchical_sharding.input.training import EXPORTED
from planner.models.topologies.hierarchy import Machine, NamedCluster

_BYTES = ("parameter_bytes", "gradient_bytes", "optimizer_bytes")
_EXPORTED_WIDTHS = ((2, 2), (2, 4), (4, 4))
"""The bytes per parameter and per gradient that the exports can write."""
_EXPLICIT_STEP_FIELDS = ("schedules", "microbatches", "activations", "forward", "backward")
"""Fields of `training` that describe the step in place of `batch`."""
_ESTIMATE_FIELDS = ("optimizer", "speedups", "caveats", "expected_error", "fsdp_error", "slow_end")
"""Fields of `training.batch` that belong to an estimated time, not to a measured one."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `topology`, `model`, `training`, `policy`, `limits` and the `objective`."""
    expansion = Expansion(fields={"training": {}})
    job_or_default = job or Job()
    if job_or_default.framework == "transformers":
        fix = "Use `planner train`, or replace it by `policy.frameworks: [fsdp2]`."
        raise ExpansionError("job.framework", "this problem does not price Trainer's FSDP2", fix)

    # The hardware; `tiers` are its links inside and between NVLink domains.
    tiers = None
    if cluster is not None:
        tiers = _add_cluster(expansion, cluster, job_or_default, given)

    # The training state, and the frameworks that may shard it.
    if model is not None or job is not None:
        _add_state(expansion, model, job_or_default)
    if model is not None and job is not None:
        _add_policy(expansion, job, given)

    # A pool is a set of identical nodes. Without a `cluster`, `topology` may name one.
    pool = tiers.pool if tiers is not None else _named_pool(job_or_default, given)
    expansion.uses.add("job.overlap_gradients")
    if job is not None and not _overrides_overlap(given):
        _add_overlap(expansion, pool, model, job, given)

    # Estimating the optimizer step takes both the GPU and the model.
    if pool is None or model is None or _has_explicit_step(given):
        expansion.notes += _unestimated_notes(model, job_or_default, given)
    elif tiers is None:
        _add_step_on_named_machine(expansion, pool, model, job_or_default, given)
    else:
        _add_step_on_cluster(expansion, tiers, model, job_or_default, given)
    return expansion


def _uses_flat_rings(given: Mapping[str, Any]) -> bool:
    """Return whether collectives run as flat rings, which is the default."""
    return given_at(given, "training.collectives") in (None, "flat_ring")


def _add_cluster(
    expansion: Expansion, cluster: Cluster, job: Job, given: Mapping[str, Any]
) -> Tiers:
    """Add the hardware of a cluster, and return its tiers."""
    # Flat rings price oversubscribed switches one by one. Other algorithms cannot, so for them
    # `tiers_of` reduces the rate of the whole network instead.
    prices_switches = _uses_flat_rings(given)
    tiers = tiers_of(cluster, by_phase=prices_switches)

    _add_machine(expansion, tiers, job, given)
    expansion.sources["limits.memory"] = common_path(cluster, "gpu.memory")
    if prices_switches:
        _add_switches(expansion, cluster, tiers)
    return tiers


def _add_step_on_cluster(
    expansion: Expansion, tiers: Tiers, model: Transformer, job: Job, given: Mapping[str, Any]
) -> None:
    """Add the estimated step on a described `cluster`."""
    _add_batch(expansion, tiers.pool, model, job, given)

    if _uses_flat_rings(given):
        # There are separate rings inside and between shard groups, as in HSDP.
        expansion.fields["training"]["hybrid_rings"] = True
        _add_buckets(expansion, tiers, model, job)


def _add_step_on_named_machine(
    expansion: Expansion, pool: Pool, model: Transformer, job: Job, given: Mapping[str, Any]
) -> None:
    """Add the estimated step on a machine that `topology` names; it pads any batch to fit."""
    _add_memory(expansion, pool, job)
    expansion.notes.append(
        f"`topology` has peak link rates; `cluster: {pool.name}` has the achieved ones."
    )
    _add_batch(expansion, pool, model, job.model_copy(update={"pad": True}), given)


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
    if (job.parameter_bytes, job.gradient_bytes) not in _EXPORTED_WIDTHS:
        expansion.notes.append("No export has these byte widths, so any plan may be chosen.")
        return

    # The share that is added to the step time of plans that shard their gradients and that only
    # Megatron-FSDP runs. Files of schema version 1 have none by default.
    margin = job.megatron_fsdp_margin
    if margin is None:
        margin = 0.0 if given.get("schema_version") == 1 else MEGATRON_FSDP_MARGIN
    expansion.uses.add("job.megatron_fsdp_margin")

    defaults = {
        "frameworks": LIBRARIES.get(job.framework, list(EXPORTED)),
        "as_exported": True,
        "by_framework": True,
        "megatron_fsdp_margin": margin,
    }
    policy = {
        key: value for key, value in defaults.items() if given_at(given, f"policy.{key}") is None
    }
    expansion.fields["policy"] = policy
    if job.framework in LIBRARIES and "frameworks" in policy:
        expansion.uses.add("job.framework")


def _overrides_overlap(given: Mapping[str, Any]) -> bool:
    """Return whether the user's `training.overlap` replaces the default overlap."""
    overlap = given_at(given, "training.overlap")
    if overlap is None:
        return False

    # Since schema version 2, writing `all` only restates the default.
    return bool(overlap != "all" or given.get("schema_version") == 1)


def _add_overlap(
    expansion: Expansion,
    pool: Pool | None,
    model: Transformer | None,
    job: Job,
    given: Mapping[str, Any],
) -> None:
    """Overlap all collectives with compute where possible, or else only prefetch, on request."""
    requests_overlap = job.overlap_gradients

    # Full overlap is calibrated, and needs both the GPU and the model.
    if pool is None or model is None:
        if requests_overlap:
            _add_prefetch(expansion)
        return

    # The search of mixed plans, with a sharding per layer, does not support full overlap.
    if given_at(given, "policy.mixed") is True:
        if requests_overlap:
            _add_prefetch(expansion)
        else:
            expansion.notes.append("With `policy.mixed`, no collective overlaps with compute.")
        return

    if not _forbids_overlap(job):
        # `exposed` is the share of the overlapped time that still lengthens the step.
        exposed = _framework_calibration(pool, job).sharding_exposed
        expansion.fields["training"] |= {"overlap": "all", "exposed": exposed}


def _add_prefetch(expansion: Expansion) -> None:
    expansion.fields["training"]["overlap"] = "prefetch"
    expansion.notes.append(
        "`job.overlap_gradients` overlaps the collectives of each micro-batch with its "
        "compute. Those at the end of the step (`sync`, `update`) still count in full."
    )


def _forbids_overlap(job: Job) -> bool:
    """Return whether the user has written `overlap_gradients: false`, rather than omitted it."""
    return not job.overlap_gradients and "overlap_gradients" in job.model_fields_set


def _framework_calibration(pool: Pool, job: Job) -> Calibration:
    """Return the efficiency constants of the pool's GPU under the job's framework."""
    return completed(pool.calibration, pool.gpu, job.effective_framework)


def _add_buckets(expansion: Expansion, tiers: Tiers, model: Transformer, job: Job) -> None:
    """Describe the ZeRO stages that send gradients in buckets, not layer by layer as FSDP does.

    These are stages 0 and 1 in Megatron-LM, and 0 to 2 in DeepSpeed. TorchTitan has none.
    """
    pool = tiers.pool
    framework = job.effective_framework
    if framework == "torchtitan":
        return

    # For each such stage from 0: the share of overlapped time that still lengthens the step.
    constants = constants_of(_framework_calibration(pool, job))
    exposed = [constants.gradients_exposed, constants.optimizer_exposed]
    if framework == "deepspeed":
        # At stages 0 and 1, DeepSpeed reduces after the backward pass, so nothing is hidden.
        exposed = [1.0, 1.0, constants.optimizer_exposed]

    # Without overlap, the gradients are sent in one call. With it, the buckets that are sent during
    # the backward pass add a call each.
    count = 1.0
    if not _forbids_overlap(job):
        gradient_bytes = job.gradient_bytes * model.parameters
        count += bucket_count(constants, framework, gradient_bytes, pool.gpus)
    buckets = {"count": count, "exposed": exposed}

    # Where FSDP's ring steps are slower than the NIC's latency, buckets still pay only the latter.
    if tiers.network and tiers.network.nic.fsdp_latency_factor > 1:
        buckets["latency"] = quantity(tiers.network.nic.one_way_latency, DURATION)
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
    """Add the levels of the cluster with their achieved bandwidths, and the memory limit."""
    pool = tiers.pool
    calibration = _link_calibration(pool, job)

    levels: list[dict[str, Any]] = [
        {
            "name": tier.name,
            "fanout": tier.size,
            "unit_bandwidth": quantity(tier.unit_bandwidth, RATE),
            "efficiency": calibration.link_efficiency,
        }
        for tier in tiers.inner
    ]
    # If there is a second inner level, it joins the packages of GPUs with several dies.
    has_package_mesh = len(levels) > 1 and pool.gpu.link == "mesh" and tiers.inner[1].size > 1
    if has_package_mesh:
        levels[1]["efficiency"] = list(_mesh_curves(tiers, calibration.link_efficiency))
    if tiers.network is not None:
        levels.append(_network_level(tiers, tiers.network, calibration.network_efficiency))

    expansion.fields["topology"] = {"kind": "hierarchy", "levels": levels}
    _add_memory(expansion, pool, job)
    if given_at(given, "topology.kind") != "torus":
        expansion.fields["training"]["collectives"] = "flat_ring"  # As NCCL runs them.

    expansion.sources |= {"topology": "cluster", "limits": "cluster"}
    expansion.uses.add("cluster")
    expansion.notes += tiers.notes


def _link_calibration(pool: Pool, job: Job) -> Calibration:
    """Return the calibration that gives the efficiencies of the links."""
    default_calibration = pool.fit
    if not job.sequence:  # No framework's step is estimated without a sequence length.
        return default_calibration
    if job.framework:
        return _framework_calibration(pool, job)

    # For a GPU with few published runs (Frontier's), the latency of the ring steps is fitted
    # together with the default calibration, so the two are kept together.
    has_few_runs = bool(validation_notes(pool.gpu))
    return default_calibration if has_few_runs else _framework_calibration(pool, job)


def _network_level(tiers: Tiers, network: Network, network_efficiency: float) -> dict[str, Any]:
    """Return the outermost level of `topology`, whose NICs connect the NVLink domains."""
    nic = network.nic.under_nccl()
    efficiency = nic.model_dump(mode="json")["efficiency"]
    latency = nic.one_way_latency

    # Measured curves include the losses of the software, but a single number does not.
    is_single_number = isinstance(efficiency, float)
    if is_single_number:
        efficiency *= network_efficiency
        latency *= nic.fsdp_latency_factor  # The time of a ring step of FSDP.

    return {
        "name": tiers.outer_name,
        "fanout": tiers.domains,
        "unit_bandwidth": quantity(network.node_bandwidth * tiers.nodes_per_domain, RATE),
        "latency": quantity(latency, DURATION),
        "efficiency": efficiency,
    }


def _add_switches(expansion: Expansion, cluster: Cluster, tiers: Tiers) -> None:
    """Attach the switches of the cluster's fabric, if it has any, to the outermost level."""
    if not tiers.network:
        return
    switches = switches_of(cluster, tiers.pool, tiers.network.nic)
    if switches:
        expansion.fields["topology"]["levels"][-1]["switches"] = switches


def _mesh_curves(tiers: Tiers, link_efficiency: float) -> Iterator[dict[str, Any]]:
    """Yield a constant efficiency curve for each size of a group of whole packages.

    In a full mesh of n GPUs, a group of j can use only (j - 1) / (n - 1) of each GPU's links.
    """
    dies = tiers.inner[0].size
    gpus = tiers.gpus_per_domain
    for group in range(2 * dies, gpus + 1, dies):
        efficiency = link_efficiency * (group - 1) / (gpus - 1)
        yield {"group": group, "points": [{"size": "1 B", "efficiency": efficiency}]}


def _add_memory(expansion: Expansion, pool: Pool, job: Job) -> None:
    """Limit the memory to the job's share of a GPU, and to what the allocator can provide."""
    limit = pool.gpu.memory * job.memory_share

    # The allocator reserves more than the tensors need, which may lower the limit further. A user
    # who has raised the share has chosen a smaller safety margin instead.
    has_raised_share = job.memory_share > Job().memory_share
    if job.sequence and not has_raised_share:
        allocatable = allocatable_bytes(pool.gpu.memory, _framework_calibration(pool, job))
        if allocatable > 0:  # It is negative for a tiny GPU.
            limit = min(limit, allocatable)

    expansion.fields["limits"] = {"memory": quantity(limit, SIZE)}
    expansion.uses.add("job.memory_share")


def _named_pool(job: Job, given: Mapping[str, Any]) -> Pool | None:
    """Return the nodes of the machine that `topology` names, if the job has a batch to run."""
    name = str(given_at(given, "topology.cluster"))
    # Only the catalog entries with a `pool` describe their nodes and GPUs.
    if "pool" not in table("clusters").get(name, ()) or not (job.sequence and job.global_batch):
        return None
    return Cluster.model_validate(cluster_fields_of(name)).pools[0]


def _add_state(expansion: Expansion, model: Transformer | None, job: Job) -> None:
    """Add the bytes per parameter of each state, and the layer classes if the model is known."""
    fields = job.model_dump(include=set(_BYTES))
    if model is not None:
        classes = layer_classes(model, separate_output=True)
        fields["classes"] = [
            layer.model_dump(mode="json", exclude_defaults=True) for layer in classes
        ]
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
    """Add the estimated compute times and activations, and minimise the step time by default."""
    sequence = job_value(job, "sequence", "4096")
    # `given` is not validated yet. If its count is unusable, the loader reports that later.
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
    sequences = -(-global_batch // gpus)  # Rounded up.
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
