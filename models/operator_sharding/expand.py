"""Derives this problem's fields from the shared descriptions `cluster`, `model` and `job`.

The cluster becomes a device mesh: its first dimension is the network between NVLink domains, and
the others are the tiers inside a domain. The model becomes `model.transformer`, and the job gives
the batch and `training`.

An `Expansion` collects the derived `fields`, the input that each comes from (`sources`), the inputs
that had an effect (`uses`), and `notes` for the user. `given` holds the fields that the user wrote,
and `given_at` returns the one at a dotted path, or `None`. A pool is a set of identical nodes, and
its `fit` holds the calibrated constants of the cost model.
"""

from collections.abc import Mapping
from typing import Any

from pydantic_core import PydanticCustomError

from planner.models.base.field_errors import fix_of
from planner.models.base.quantities import COMPUTE, DURATION, RATE, SIZE
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    given_at,
    gpu_value,
    job_value,
    quantity,
    uncounted_parameters_notes,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.shipped import validation_notes
from planner.models.descriptions.tiers import Tiers, tiers_of
from planner.models.descriptions.transformer import Transformer
from planner.models.operator_sharding.input.fields import transformer_fields


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `topology`, `model`, `training` and `limits`."""
    expansion = Expansion()
    tiers = None if cluster is None else tiers_of(cluster)
    if tiers is not None:
        _add_mesh(expansion, tiers, model, job or Job(), given)

    if model is not None:
        # `job_value` raises an error, which quotes the example, if the job lacks the field.
        _add_transformer(expansion, model, job_value(job, "sequence", example="4096"))
        if tiers is not None and "megatron" in str(given_at(given, "policy.frameworks")):
            _pad_vocabulary(expansion, model.vocabulary, tiers.gpus_per_domain)

    if job is None:
        return expansion
    if model is not None or given_at(given, "model.transformer") is not None:
        _add_batch(expansion, job, given)

    # Only a forward pass is planned if the user writes `training: null`, or gives neither
    # `training` nor a batch in the job.
    if given.get("training", job.global_batch) is not None:
        expansion.fields["training"] = job.model_dump(include={"gradient_bytes", "optimizer_bytes"})
        expansion.sources["training"] = "job"
        expansion.uses |= {"job.gradient_bytes", "job.optimizer_bytes"}
    return expansion


def _add_mesh(
    expansion: Expansion,
    tiers: Tiers,
    model: Transformer | None,
    job: Job,
    given: Mapping[str, Any],
) -> None:
    dimensions = _mesh_dimensions(expansion, tiers)
    device = _device(expansion, tiers.pool, model, given)
    memory_limit = tiers.pool.gpu.memory * job.memory_share

    expansion.fields["topology"] = {"kind": "mesh", "dimensions": dimensions, "device": device}
    expansion.fields["limits"] = {"memory": quantity(memory_limit, SIZE)}
    expansion.sources |= {"topology": "cluster", "limits": "cluster"}
    expansion.uses |= {"cluster", "job.memory_share"}
    expansion.notes += tiers.notes


def _mesh_dimensions(expansion: Expansion, tiers: Tiers) -> list[dict[str, Any]]:
    """Return the mesh dimensions, outermost first, each with its bandwidth per GPU."""
    pool = tiers.pool
    network = tiers.network
    dimensions = []
    if network is not None:  # A single domain may have no NICs.
        # `achieved` is the rate of a whole node for large transfers, which its GPUs share.
        network_bandwidth = network.achieved * pool.fit.network_efficiency / pool.gpus_per_node
        dimensions.append(
            {
                "name": tiers.outer_name,
                "size": tiers.domains,
                "bandwidth": quantity(network_bandwidth, RATE),
                "latency": quantity(network.nic.one_way_latency, DURATION),
            }
        )
        has_efficiency_curve = not isinstance(network.nic.efficiency, float)
        if tiers.domains > 1 and has_efficiency_curve:
            expansion.notes.append(
                "All transfers use the NICs' efficiency at the largest size of their curves: "
                f"{network.nic.large_efficiency:.0%}."
            )

    for tier in reversed(tiers.inner):
        # A tier groups `size` units, each with a link of `unit_bandwidth`. A unit is a GPU, or a
        # package of several dies that count as GPUs and share the package's link.
        gpus_per_link = tiers.gpus_per_domain // tier.size if tier.name == "package" else 1
        bandwidth = quantity(tier.unit_bandwidth * pool.fit.link_efficiency / gpus_per_link, RATE)
        dimensions.append({"name": tier.name, "size": tier.size, "bandwidth": bandwidth})
    return dimensions


def _device(
    expansion: Expansion, pool: Pool, model: Transformer | None, given: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the achieved compute rate, unless the user gave one, and the memory bandwidth."""
    device = {}
    if given_at(given, "topology.device.compute") is None:
        # Narrow matrices are slower: a hidden size of `matrix_width` halves the efficiency.
        slowdown = 1 if model is None else 1 + pool.fit.matrix_width / model.hidden
        achieved = gpu_value(pool, "peak") * pool.fit.matrix_efficiency / slowdown
        device["compute"] = quantity(achieved * pool.speed, COMPUTE)

        # Without constants from the user, note any doubts about those shipped for this GPU.
        if pool.calibration is None:
            expansion.notes += validation_notes(pool.gpu)
        expansion.notes.append(
            "Operators run at the GPU's achieved matrix rate or its memory bandwidth. Kernel "
            "launches and the optimizer's update are not counted, so real steps take longer."
        )

    if pool.gpu.memory_bandwidth is not None:
        device["memory_bandwidth"] = quantity(pool.gpu.memory_bandwidth * pool.speed, RATE)
    return device


def _add_transformer(expansion: Expansion, model: Transformer, sequence: int) -> None:
    try:
        expansion.fields["model"] = {"transformer": transformer_fields(model)}
    except PydanticCustomError as error:
        fix = fix_of(error)
        raise ExpansionError("model", error.message(), fix, code=error.type) from None
    expansion.sources["model"] = "model"
    expansion.uses.add("model")

    if model.tied:
        expansion.notes.append(
            "The tied embedding is planned as two matrices, which adds "
            f"{model.vocabulary * model.hidden / model.parameters:.1%} to the parameters."
        )
    expansion.notes += uncounted_parameters_notes(model)
    if model.window_layers and (model.window or 0) < sequence:
        expansion.notes.append("Sliding-window attention is costed as full attention.")
    if model.moe_layers:
        expansion.notes.append("Tokens are assumed to be routed evenly; the router is not counted.")


def _pad_vocabulary(expansion: Expansion, vocabulary: int, tensor_degree: int) -> None:
    """Round the vocabulary up to a multiple of the tensor-parallel degree, as Megatron-LM does."""
    padding = -vocabulary % tensor_degree
    if padding:
        expansion.fields["model"]["transformer"]["vocabulary"] = vocabulary + padding
        expansion.notes.append(
            f"The vocabulary is padded from {vocabulary:,} to {vocabulary + padding:,} rows, so "
            f"that {tensor_degree} GPUs can split it."
        )


def _add_batch(expansion: Expansion, job: Job, given: Mapping[str, Any]) -> None:
    if not job.flash_attention:
        raise ExpansionError(
            "job.flash_attention",
            "attention is one fused operator here, which never stores its scores",
            "Remove `flash_attention: false`, or use `heterogeneous_training`.",
        )

    # Copy each value from the job. It may be absent there only if the user gave it under `model`.
    fields = expansion.fields.setdefault("model", {})
    for model_field, job_field, example in (
        ("sequence", "sequence", "4096"),
        ("batch", "global_batch", "64"),
    ):
        if getattr(job, job_field) is not None or given_at(given, f"model.{model_field}") is None:
            fields[model_field] = job_value(job, job_field, example)
            expansion.sources[f"model.{model_field}"] = f"job.{job_field}"

    # Weights need an element size only if it differs from that of activations. Their names all
    # start with `w_`.
    if job.parameter_bytes != ACTIVATION_BYTES:
        fields["bytes"] = {"w_*": job.parameter_bytes}
        expansion.sources["model.bytes"] = "job.parameter_bytes"

    used_fields = ("sequence", "global_batch", "flash_attention", "parameter_bytes")
    expansion.uses |= {f"job.{name}" for name in used_fields}
