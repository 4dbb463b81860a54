"""Derives the roofline input `estimate` from an instance's sections `cluster`, `model` and `job`.

The cluster gives the tensor-parallel group of GPUs, the model its dimensions and KV cache, and the
job the lengths of a request. `given` holds the fields that the user wrote, which take precedence.
The returned `Expansion` has the derived `fields`, the section behind each (`sources`), the inputs
that had an effect (`uses`), and `notes` for the user on every approximation.
"""

from collections.abc import Mapping
from typing import Any

from planner.models.base.quantities import COMPUTE, RATE, SIZE
from planner.models.costs.memory import kv_bytes
from planner.models.descriptions.cluster import Cluster
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    given_at,
    gpu_value,
    job_value,
    link_notes,
    quantity,
    single_pool,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer
from planner.models.descriptions.variants import FeatureName

_EXAMPLE_LENGTHS = {"prompt": "512", "output": "1024"}
"""The values that the error message suggests if the job lacks one of these fields."""
_APPROXIMATION_NOTES: dict[FeatureName, str] = {
    "experts": "Experts are split by tensor parallelism, and all layers are treated as identical.",
    "sparse_attention": "Sparse attention is costed as if it read the whole KV cache.",
    "linear_attention": "The memory and time of the linear-attention state are not counted.",
    "mamba": "The memory and time of the Mamba state are not counted.",
    "prediction_layers": "Multi-token prediction layers are left out.",
}


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `estimate`, unless the user has measured `operations`."""
    expansion = Expansion()
    if given.get("operations"):
        return expansion

    estimate: dict[str, Any] = {}
    if job is not None or model is not None:
        estimate["workload"] = _workload(expansion, job, given)

    job = job or Job()  # From here on, the defaults of a job suffice.

    # A `preset` is the name of a GPU, which takes the place of the cluster.
    if cluster is not None and given_at(given, "estimate.gpu.preset") is None:
        estimate["gpu"] = _gpus(expansion, cluster, model, job, given)

    if model is not None:
        estimate["model"] = _served_model(expansion, model, job)
        count = given_at(given, "estimate.gpu.count") or given_at(estimate, "gpu.count")
        if isinstance(count, int) and count > 1:
            expansion.notes += _tensor_parallel_notes(model, count)

    expansion.fields["estimate"] = estimate
    expansion.sources |= {
        "estimate.gpu": "cluster",
        "estimate.model": "model",
        "estimate.workload": "job",
    }
    return expansion


def _workload(expansion: Expansion, job: Job | None, given: Mapping[str, Any]) -> dict[str, float]:
    """Return the job's prompt and output lengths, except those that the user has given."""
    workload = {}
    for name, example in _EXAMPLE_LENGTHS.items():
        if given_at(given, f"estimate.workload.{name}") is None:
            workload[name] = job_value(job, name, example)
            expansion.uses.add(f"job.{name}")
    return workload


def _gpus(
    expansion: Expansion,
    cluster: Cluster,
    model: Transformer | None,
    job: Job,
    given: Mapping[str, Any],
) -> dict[str, Any]:
    """Return `estimate.gpu`: at most one NVLink domain, with the rates of the data sheet."""
    pool = single_pool(cluster)  # The cluster's identical nodes; a mixed cluster is refused.
    count = pool.gpus_per_domain
    which_gpus = "one NVLink domain"

    # Tensor parallelism must divide the heads evenly. That does not restrict MoE models, which
    # engines serve with data-parallel attention.
    if model is not None and not model.moe_layers and model.heads % count:
        count = _largest_tensor_group(model, count)
        which_gpus = f"the largest part of an NVLink domain that divides {model.heads} heads"

    given_count = given_at(given, "estimate.gpu.count")
    if pool.gpus > count and given_count is None:
        expansion.notes.append(
            f"The estimate is for one replica on {count} of the {pool.gpus:,} GPUs: {which_gpus}."
        )
    if isinstance(given_count, int) and given_count > pool.gpus_per_domain:
        expansion.notes.append(
            f"The {given_count:,} GPUs exceed the cluster's NVLink domain of "
            f"{pool.gpus_per_domain}, but all communicate at `estimate.gpu.link_bandwidth`. Set it "
            "to a GPU's network rate."
        )
    expansion.notes += link_notes(pool)
    expansion.uses |= {"cluster", "job.memory_share"}

    memory_bandwidth = gpu_value(pool, "memory_bandwidth")
    # A single GPU may have no link. It sends nothing, so any rate gives the same times.
    link_bandwidth = pool.gpu.link_bandwidth or memory_bandwidth

    # `speed` is relative to the data sheet, such as 0.8 for stragglers. `memory_share` is the
    # fraction of a GPU's memory that a plan may use.
    return {
        "count": count,
        "peak": quantity(gpu_value(pool, "peak") * pool.speed, COMPUTE),
        "memory": quantity(round(pool.gpu.memory * job.memory_share), SIZE),
        "memory_bandwidth": quantity(memory_bandwidth * pool.speed, RATE),
        "link_bandwidth": quantity(link_bandwidth, RATE),
    }


def _largest_tensor_group(model: Transformer, gpus: int) -> int:
    """Return the most GPUs that get equally many heads, with key heads split or copied evenly."""
    key_heads = model.effective_key_value_heads
    return max(
        count
        for count in range(1, min(gpus, model.heads) + 1)
        if model.heads % count == 0 and (key_heads % count == 0 or count % key_heads == 0)
    )


def _served_model(expansion: Expansion, model: Transformer, job: Job) -> dict[str, Any]:
    """Return `estimate.model`, and note the features that the roofline only approximates."""
    if not model.attention_layers:
        message = "the estimate sizes a batch by its KV cache, and the model has none"
        raise ExpansionError("model", message, "Give measured `operations`.")

    # The KV cache per token is the same for any context, unless a sliding window caps the cache.
    context = 1.0  # In tokens.
    if model.window_layers:
        # On average, a decoding request has its prompt and half of its output in the cache.
        prompt = job_value(job, "prompt", _EXAMPLE_LENGTHS["prompt"])
        context = prompt + job_value(job, "output", _EXAMPLE_LENGTHS["output"]) / 2
        expansion.notes.append(
            "With sliding-window attention, the KV cache per token is that of a request of "
            f"{context:,.0f} tokens, the mean while decoding."
        )
    kv_per_token = kv_bytes(model, context, job.parameter_bytes) / context

    if job.parameter_bytes != 2:
        expansion.notes.append(
            f"Activations and KV cache have {job.parameter_bytes:g} bytes per value, like the "
            "weights, and `peak` remains the 16-bit peak."
        )
    expansion.notes += [
        note for name, note in _APPROXIMATION_NOTES.items() if name in model.features
    ]
    expansion.uses |= {"model", "job.parameter_bytes"}

    return {
        "hidden": model.hidden,
        "layers": model.layers,
        "parameters": model.parameters,
        "active_parameters": model.active_parameters,
        "value_bytes": job.parameter_bytes,
        "kv_per_token": quantity(kv_per_token, SIZE),
    }


def _tensor_parallel_notes(model: Transformer, count: int) -> list[str]:
    """Return why tensor parallelism over `count` GPUs cannot run as it is estimated."""
    notes = []
    if model.heads % count:
        notes.append(
            f"{model.heads} heads do not divide among {count} GPUs. Set `estimate.gpu.count` to "
            "the degree of tensor parallelism."
        )

    # Latent attention (`key_value_rank`) caches one vector per token, which all heads share.
    cached_heads = 1 if model.key_value_rank else model.effective_key_value_heads
    if cached_heads < count:
        notes.append(
            "The KV cache is counted once, as with data-parallel attention. Plain tensor "
            f"parallelism over {count} GPUs keeps {count / cached_heads:.3g} copies, and the "
            "largest batch is smaller by that factor."
        )
    return notes
