"""Warnings on what makes the predicted time of a plan less certain than usual.

`WARNINGS` documents each code, with its meaning, an example and a suggested fix.
"""

from collections.abc import Iterator

from planner.models.base.evaluation import PlanWarning
from planner.models.costs.activations.sdpa import NEEDS_NEW_PYTORCH, needs_new_pytorch
from planner.models.descriptions.shipped import SHIPPED, lacks_bf16, validation_notes
from planner.models.heterogeneous_training.costs.interconnect.topology import INSIDE
from planner.models.heterogeneous_training.evaluation.accuracy import error_of_constants
from planner.models.heterogeneous_training.evaluation.conditions import (
    clusters_with_shipped_constants,
    has_similar_trial,
    is_launch_bound,
    slow_hardware_of,
    trains_in_fp16,
    unfitted_options,
    used_clusters,
)
from planner.models.heterogeneous_training.evaluation.imbalance import routing_warnings
from planner.models.heterogeneous_training.simulation.iteration import Iteration

WARNINGS = {
    "outside-validated-range": (
        "The time of such plans has a larger error, so its likely range is wider.",
        "TCP between nodes, several PCIe cards, a GPU without bf16, or an offloaded optimizer",
        "Measure the plan with `planner trials`.",
    ),
    "gpu-partly-validated": (
        "The constants of a GPU rest on a few published runs.",
        "`MI250X`",
        "Measure a few runs, and fit them with `planner import training-runs`.",
    ),
    "pipelines-share-nics": (
        "Several pipelines share the NICs of a node, and such runs were often slower.",
        "TP 2 and several stages on nodes with 8 GPUs and 4 NICs",
        "Measure this plan and the best one whose TP groups fill a node.",
    ),
    "gpu-lacks-bf16": (
        "The plan uses GPUs without bf16, whose time is predicted from their fp16 peak.",
        "`V100-32G`, `T4`",
        "Train in fp16 and without `flash_attention`, or leave these GPUs out.",
    ),
    "even-routing-assumed": (
        "Time and memory are predicted for even routing, as most published benchmarks enforce.",
        "any model with experts",
        "Expect a lower throughput and more memory, or calibrate on runs with real routing.",
    ),
    "expert-headroom-low": (
        "The plan runs out of memory before a GPU gets 1.5 times the mean expert load.",
        "a given plan, or a job for which no plan with that headroom was found",
        "Add GPUs or recomputation, or state the load that you expect as `job.expert_load`.",
    ),
}

POOR_FIT = 0.25
"""Expected error above which a warning names the user's own constants."""


def accuracy_warnings(iteration: Iteration) -> Iterator[PlanWarning]:
    """Yield a warning for each thing that makes the predicted time of a plan less certain."""
    view = iteration.view
    uncalibrated = clusters_with_shipped_constants(iteration)  # Indices of clusters in use.

    if causes := ", and with ".join(_causes_of_larger_errors(iteration)):
        field = f"clusters[{uncalibrated[0]}].calibration" if uncalibrated else "model"
        message = f"The time is less certain with {causes}."
        yield PlanWarning(code="outside-validated-range", field=field, message=message)

    # A note says how far a GPU's shipped constants were validated. Clusters with the same GPU have
    # the same notes, and each note is given once.
    cluster_of_note = {}
    for cluster in uncalibrated:
        for note in validation_notes(view.clusters[cluster].gpu):
            cluster_of_note[note] = cluster
    for note, cluster in cluster_of_note.items():
        field = f"clusters[{cluster}].calibration"
        yield PlanWarning(code="gpu-partly-validated", field=field, message=note)

    for cluster in used_clusters(iteration):
        gpu_name = view.clusters[cluster].gpu.name
        if lacks_bf16(gpu_name):
            yield PlanWarning(
                code="gpu-lacks-bf16",
                field=f"clusters[{cluster}].gpu",
                message=f"`{gpu_name}` has no bf16 tensor cores{_fp16_advice(iteration)}.",
            )
            break

    shares_nics = any(_pipelines_share_nics(iteration, cluster) for cluster in uncalibrated)
    if shares_nics and not iteration.is_measured:
        yield PlanWarning(
            code="pipelines-share-nics",
            field="search.tensor",
            message="Several pipelines share the NICs of a node. Such runs published with vTrain "
            "were often slower than predicted, so measure the plan with `planner trials`.",
        )

    # The costs of mixture-of-experts layers depend on how evenly tokens are routed to the experts.
    if view.transformer.moe_layers:
        yield from routing_warnings(iteration, is_calibrated=not uncalibrated)


def _causes_of_larger_errors(iteration: Iteration) -> Iterator[str]:
    """Yield the conditions of a plan under which predictions miss by more than usual."""
    view = iteration.view
    # The constants state their relative error for this kind of plan, or `None` if it is unknown.
    error = error_of_constants(iteration) or 0.0
    has_own_constants = any(
        view.constants[index].name != SHIPPED for index in used_clusters(iteration)
    )
    if error > POOR_FIT and has_own_constants:
        yield f"a calibration that is expected to miss such runs by {100 * error:.0f} %"

    # The shipped constants are less reliable for options that none of their runs used, and on slow
    # hardware. A similar trial removes that doubt.
    if clusters_with_shipped_constants(iteration) and not has_similar_trial(iteration):
        yield from unfitted_options(view)
        yield from slow_hardware_of(iteration)
        if is_launch_bound(iteration):
            yield "layers that wait for the host to launch their kernels"


def _fp16_advice(iteration: Iteration) -> str:
    """Return the rest of the warning on a GPU without bf16."""
    if trains_in_fp16(iteration.view, iteration):
        advice = ", so the launch file trains in fp16, in which some models (Gemma 3) overflow"
    elif iteration.view.training.framework == "torchtitan":
        advice = ", and TorchTitan cannot train in fp16"
    else:
        advice = ", so edit the launch file to train the whole job in fp16"

    if iteration.view.training.flash_attention:
        advice += ". It cannot run FlashAttention 2 either, on which time and memory rest"
    elif needs_new_pytorch(iteration.view.training, iteration.view.transformer):
        advice += f". {NEEDS_NEW_PYTORCH}"
    return advice


def _pipelines_share_nics(iteration: Iteration, index: int) -> bool:
    """Return whether several TP groups of a node send between stages over fewer NICs than GPUs."""
    cluster = iteration.view.clusters[index]
    # A GPU with a `package` is one of several dies, as in an MI250X. Its dies share a NIC, and such
    # runs were predicted well.
    if cluster.gpu.package:
        return False

    # A boundary between two stages has the fabric `INSIDE` if it stays within an NVLink domain.
    # `layout.tensor` is the size of a stage's TP groups, and each replica has one such group.
    sends_use_nics = any(boundary.fabric != INSIDE for boundary in iteration.boundaries)
    groups_share_node = any(
        1 < layout.tensor < cluster.gpus_per_node and layout.replicas > 1
        for layout in iteration.layouts
    )
    nics = max((nic.count for nic in cluster.nics), default=0)
    return sends_use_nics and groups_share_node and nics < cluster.gpus_per_node
