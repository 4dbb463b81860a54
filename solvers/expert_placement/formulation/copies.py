"""The variables `copies`, which count the replicas of an expert on a GPU.

A large model creates each on first use: DeepSeek-V3 on 32 GPUs has 475,136 of them, and a user's
constraints mention few.
"""

import itertools
from collections.abc import Iterator, Mapping
from typing import Any

from planner.models.expert_placement.evaluation.quantities import copies_of
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View
from planner.solvers.libraries.interface import Assignment

Index = tuple[int, int, int]
"""A layer, a working GPU and an expert, as in the arrays [L, G, E]."""


def counts_of_plan(view: View, copies: Mapping[Index, Any], plan: Placement) -> Assignment:
    """Return the value that a plan gives to each of some `copies`."""
    counts = copies_of(view, plan.by_gpu(view)).reshape(view.layers, view.gpus, view.experts)
    return [(variable, int(counts[index])) for index, variable in copies.items()]


class CopyEntries:
    """The variables by entry of the quantity `copies`, given them by layer, expert and GPU."""

    def __init__(self, view: View, variables: Mapping[tuple[int, int, int], Any]) -> None:
        self._view = view
        self._variables = variables

    def __getitem__(self, entry: int) -> Any:
        view = self._view
        layer_and_gpu, expert = divmod(entry, view.experts)
        layer, gpu = divmod(layer_and_gpu, view.gpus)
        return self._variables[layer, expert, int(view.working[gpu])]


class LazyCopies(Mapping[tuple[int, int, int], Any]):
    """The variables of a PuLP `model` by layer, expert and GPU; GPUs count failed ones too."""

    def __init__(self, view: View, model: Any) -> None:
        self.model = model
        self.most = 1 if view.fields.limits.distinct_gpus else view.slots
        """The most replicas of an expert on one GPU."""
        self.created: dict[Index, Any] = {}
        self._layers = range(view.layers)
        self._experts = range(view.experts)
        self._position_of = {gpu: position for position, gpu in enumerate(view.working.tolist())}

    def __getitem__(self, key: tuple[int, int, int]) -> Any:
        if key not in self:
            *_, last_gpu = self._position_of
            last = self._layers[-1], self._experts[-1], last_gpu
            raise KeyError(
                f"there is no {key!r}; the keys are (layer, expert, working GPU), up to {last}"
            )

        layer, expert, gpu = map(int, key)
        index = layer, self._position_of[gpu], expert
        if index not in self.created:
            name = f"copies({layer},{expert},{gpu})"
            variable = self.model.add_variable(name, 0, self.most, "Integer")
            # Only a variable in a row is a column, whose bounds a solve then observes.
            self.model.add(variable >= 0, f"uses_{name}")
            self.created[index] = variable
        return self.created[index]

    def __contains__(self, key: object) -> bool:
        if not isinstance(key, tuple) or len(key) != 3:
            return False
        layer, expert, gpu = key
        return layer in self._layers and expert in self._experts and gpu in self._position_of

    def __iter__(self) -> Iterator[tuple[int, int, int]]:
        for layer, gpu, expert in itertools.product(self._layers, self._position_of, self._experts):
            yield layer, expert, gpu

    def __len__(self) -> int:
        return len(self._layers) * len(self._experts) * len(self._position_of)
