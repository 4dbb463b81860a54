"""The plan of expert placement, and the placement that serving engines use by default.

For the objective `step_load`, a plan is made from all recorded steps. It then carries a *trial*: a
second plan, made without the last steps, which shows how well the method does on traffic that it
has not seen.
"""

from typing import Literal

import numpy as np
from pydantic import Field

from planner.models.base.arrays import FloatTable, IntArray, IntegerTable
from planner.models.base.artefacts import Plan
from planner.models.base.record import Record
from planner.models.expert_placement.view import View


class Trial(Record):
    """What the same method finds without the held-out steps, so that it can be scored on them."""

    experts: IntegerTable
    shares: FloatTable | None = None
    checksum: int
    """CRC-32 of the steps that it was planned on; with other steps the trial is ignored."""


class Placement(Plan):
    """The physical-to-logical expert map: with c slots per GPU, slot q is on GPU q // c."""

    kind: Literal["placement"] = "placement"
    experts: IntegerTable
    """Expert in each slot [MoE layers, slots]; -1 for none."""
    shares: FloatTable | None = None
    """With `split: uneven`, each slot's share of the tokens of its expert; equal if not given."""
    trial: Trial | None = Field(default=None, exclude_if=lambda trial: trial is None)
    """For `step_load`: the plan that the `evaluation_...` metrics refer to."""

    def by_gpu(self, view: View) -> IntArray:
        """Return the experts as [L, G, c]."""
        return self.experts.reshape(view.layers, view.gpus, view.slots)


PLANS = (Placement,)


def held_out_pair(view: View, plan: Placement) -> tuple[View, Placement] | None:
    """Return a view with held-out tokens and a plan that has not seen them; `None` without one.

    A view is the instance as arrays. Its `profile` is the traffic for planning, and its
    `evaluation` is the held-out traffic, if there is any.
    """
    if view.evaluation is not None:  # The plan itself was made without the held-out tokens.
        return view, plan

    # For `step_load`, `view.trial` is the same view with the last steps held out. The checksum
    # tells whether the plan's trial was made from the steps that remain in it.
    trial = plan.trial
    if view.trial is None or trial is None or trial.checksum != view.trial.profile.checksum:
        return None
    return view.trial, Placement(experts=trial.experts, shares=trial.shares)


def changes(old: Placement, new: Placement) -> int | None:
    """Return how many slots hold another expert; `None` if the plans differ in size."""
    is_comparable = old.experts.shape == new.experts.shape
    return int((old.experts != new.experts).sum()) if is_comparable else None


def into_slots(view: View, gpu_of: IntArray) -> IntArray:
    """Return the placement [L, G, c] that has expert e of layer l on the GPU `gpu_of[l, e]`.

    Columns of `gpu_of` beyond the E experts are ignored. Slots that stay empty hold -1.
    """
    placed = np.full((len(gpu_of), view.gpus, view.slots), -1)
    for layer, gpu_of_expert in enumerate(gpu_of[:, : view.experts]):
        experts = np.argsort(gpu_of_expert, kind="stable")
        gpus = gpu_of_expert[experts]

        # Number the experts of each GPU from 0: the sorted GPUs [0, 0, 1] give the slots [0, 1, 0].
        slots = np.arange(len(gpus)) - np.searchsorted(gpus, gpus)
        placed[layer, gpus, slots] = experts
    return placed


def contiguous(view: View) -> IntArray:
    """Return the engines' default [L, G, c]: experts in index order, wrapping into spare slots."""
    if not view.may_replicate:  # Each expert is placed once, and spare slots stay empty.
        gpu_of = np.arange(view.experts) * view.gpus // view.experts
        return into_slots(view, np.tile(gpu_of, (view.layers, 1)))

    expert_of_slot = np.arange(view.slots_per_layer) % view.experts
    return np.tile(expert_of_slot.reshape(view.gpus, view.slots), (view.layers, 1, 1))
