"""An instance of model placement as arrays, and the four resources of a node."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray

# The resources of a node, as columns of arrays. Only resident copies use the two `ON_GPU`.
RESOURCES = 4
MEMORY, SLOTS, HOST, TIME = range(RESOURCES)
ON_GPU = slice(MEMORY, SLOTS + 1)
LIMITS = ("nodes.memory", "nodes.slots", "nodes.host_memory", "limits.busy")
"""The input field that limits each resource."""

ROUNDING_FACTOR = 1 + 1e-9
"""Factor by which a plan may exceed a limit, as rounding error; bounds allow for it."""
STATIC = "fixed resident models"
"""The class of plans for which the bounds hold, in the words shown to the user."""


@dataclass(frozen=True, slots=True, eq=False)
class View:
    """M models on N nodes of K kinds, in bytes and seconds; an absent limit is infinite."""

    models: list[str]
    nodes: list[str]
    size: FloatArray
    """[M]: the weights of each model, which it takes in host memory."""
    loaded_size: FloatArray
    """[M]: weights and cache, which it takes in GPU memory."""
    rate: FloatArray
    """[M]: requests per second."""
    work: FloatArray
    """[M]: rate x run time, the number of nodes that the model's requests would keep busy."""
    replicas: IntArray
    """[M]: the required resident copies; a model that has any is never loaded on demand."""
    kind: IntArray
    """[N]: the kind of each node."""
    capacity: FloatArray
    """[N, 4]: memory and slots for resident copies, host memory, and the limit on busy time."""
    available: FloatArray
    """[N, 2]: memory and slots, including the spare ones that are kept for on-demand copies."""
    load_time: FloatArray
    """[M, K]: the time of one load."""
    on_demand_waiting: FloatArray
    """[M, K]: the model's part of the objective if it is served on demand on this kind of node.
    It is infinite where that is not allowed."""
    trace: IntArray | None
    """The model of each request, in the order of time."""
    pins: NDArray[np.bool_]
    """[M, N]: where `pin` requires a resident copy."""

    def uses(self, model: IntArray, share: FloatArray, resident: IntArray | int) -> FloatArray:
        """Return the resources [copies, 4] that copies take; `resident` is 1 or 0."""
        slots = np.broadcast_to(resident, model.shape)
        memory = self.loaded_size[model] * slots
        host_memory = self.size[model] * (1 - slots)
        return np.column_stack([memory, slots, host_memory, self.work[model] * share])
