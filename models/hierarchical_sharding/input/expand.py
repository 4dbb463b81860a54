"""Derives a sharding instance from the shared descriptions `cluster`, `model` and `job`.

The cluster becomes a bandwidth hierarchy and a memory limit, the model becomes layer classes, and
the job gives the batch, overlap and frameworks. Any of the three may be missing.

Each `_add_*` function fills its own part of one `Expansion`:

- `fields`: the derived fields, as a user would write them;
- `sources`: for a derived field, the input that error messages should name instead;
- `uses`: the inputs that had an effect, so that the loader can warn of the others;
- `notes`: sentences on what was approximated.

`given` holds the fields that the user wrote, which take precedence. A `Pool` is a set of identical
nodes, `Tiers` are its links inside and between NVLink domains, and a calibration is the set of
efficiency constants of its GPU under one framework.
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
    Network,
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

    # The hardware. The model of flat rings, which is the default, prices oversubscribed switches
    # one by one, and `by_phase` then leaves the network at its full rate. For the other algorithms,
    # `tiers_of` accounts for these switches by reducing that rate.
    uses_flat_rings = given_at(given, "training.collectives") in (None, "flat_ring")
    tiers = None
    if cluster is not None:
        tiers = tiers_of(cluster, by_phase=uses_flat_rings)
        _add_machine(expansion, tiers, job_or_default, given)
        expansion.sources["limits.memory"] = common_path(cluster, "gpu.memory")
        if uses_flat_rings:
            _add_switches(expansion, cluster, tiers)

    # The training state, and the frameworks that may shard it.
    if model is not None or job is not None:
        _add_state(expansion, model, job_or_default)
    if model is not None and job is not None:
        _add_policy(expansion, job, given)

    # The optimizer step. Estimating it takes both the GPU and the model.
    pool = tiers.pool if tiers is not None else _named_pool(job_or_default, given)
    _add_overlap(expansion, pool if model else None, job, given)
    if pool is None or model is None or _has_explicit_step(given):
        expansion.notes += _unestimated_notes(model, job_or_default, given)
        return expansion

    if tiers is None:
        # The user named a machine under `topology`. That form accepts any batch, by padding it.
        _add_memory(expansion, pool, job_or_default)
        expansion.notes.append(
            f"`topology` has peak link rates; `cluster: {pool.name}` has the achieved ones."
        )
        job_or_default = job_or_default.model_copy(update={"pad": True})
    _add_batch(expansion, pool, model, job_or_default, given)

    # Flat rings on a described `cluster` also get two refinements: separate rings inside and
    # between shard groups, as in HSDP, and the gradient buckets of the lowest ZeRO stages.
    if tiers is not None and uses_flat_rings:
        expansion.fields["training"]["hybrid_rings"] = True
        _add_buckets(expansion, tiers, model, job_or_default)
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


def _add_overlap(
    expansion: Expansion, pool: Pool | None, job: Job | None, given: Mapping[str, Any]
) -> None:
    """Overlap collectives with compute as the frameworks do, unless the user has turned it off.

    `pool` is `None` unless both the GPUs and the model are known.
    """
    expansion.uses.add("job.overlap_gradients")
    overlap = given_at(given, "training.overlap")

    # The default is `overlap: all`, with a calibrated share `exposed` of the overlapped time that
    # still lengthens the step. Writing `all` is the same as omitting it, except in files of schema
    # version 1, where any written value turns these defaults off.
    is_default = overlap is None or (overlap == "all" and given.get("schema_version") != 1)
    if job is None or not is_default:
        return

    # `overlap: all` needs the GPU's calibration, and the search of mixed plans (a sharding per
    # layer) does not support it. Where it is not available, a job that explicitly asks for overlap
    # gets the weaker `prefetch`, and any other job gets none.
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
    """Return whether the job overlaps communication, which it does unless the user says not."""
    return job.overlap_gradients or "overlap_gradients" not in job.model_fields_set


def _add_buckets(expansion: Expansion, tiers: Tiers, model: Transformer, job: Job) -> None:
    """Describe the ZeRO stages that send gradients in buckets, not layer by layer as FSDP does.

    These are stages 0 and 1 in Megatron-LM, and 0 to 2 in DeepSpeed. TorchTitan has none.
    """
    pool = tiers.pool
    framework = job.effective_framework
    if framework == "torchtitan":
        return

    # For each such stage from 0: the share of overlapped time that still lengthens the step.
    constants = constants_of(completed(pool.calibration, pool.gpu, framework))
    exposed = [constants.gradients_exposed, constants.optimizer_exposed]
    if framework == "deepspeed":
        # At stages 0 and 1, DeepSpeed reduces after the backward pass, so nothing is hidden.
        exposed = [1.0, 1.0, constants.optimizer_exposed]

    # Without overlap, the gradients are sent in one call. With it, the buckets that are sent during
    # the backward pass add a call each.
    count = 1.0
    if _overlaps(job):
        gradient_bytes = job.gradient_bytes * model.parameters
        count += bucket_count(constants, framework, gradient_bytes, pool.gpus)
    buckets = {"count": count, "exposed": exposed}

    # On Slingshot, the latency in `topology` is raised to fit the ring steps of FSDP. Buckets pay
    # only the NIC's own latency.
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

    # The efficiencies come from the pool's default calibration, `pool.fit`, or from that of the
    # job's framework if the job has a sequence length. A GPU with `validation_notes` has few
    # published runs (Frontier's), and the latency of its ring steps is fitted together with the
    # default calibration. So it keeps that one unless the job names a framework.
    calibration = pool.fit
    if job.sequence and (job.framework or not validation_notes(pool.gpu)):
        calibration = completed(pool.calibration, pool.gpu, job.effective_framework)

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


def _network_level(tiers: Tiers, network: Network, network_efficiency: float) -> dict[str, Any]:
    """Return the outermost level of `topology`, whose NICs connect the NVLink domains."""
    nic = network.nic.under_nccl()
    efficiency = nic.model_dump(mode="json")["efficiency"]
    latency = nic.one_way_latency
    # Measured curves include the losses of the software, but a single number does not.
    if isinstance(efficiency, float):
        efficiency *= network_efficiency
        latency *= nic.fsdp_latency_factor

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

    # The allocator reserves more than the tensors need, which may lower the limit further. That
    # does not apply if the user has raised the share above its default, and so has chosen a smaller
    # safety margin. For a tiny GPU, `allocatable` is negative and is ignored.
    if job.sequence and job.memory_share <= Job().memory_share:
        calibration = completed(pool.calibration, pool.gpu, job.effective_framework)
        allocatable = allocatable_bytes(pool.gpu.memory, calibration)
        if allocatable > 0:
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
