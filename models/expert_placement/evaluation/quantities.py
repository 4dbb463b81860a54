"""The quantity of a placement that `constraints` can limit: the replicas of an expert on a GPU.

Its entries are the array [L, G, E], flattened. A failed GPU has a label, but no entries.
"""

from collections.abc import Sequence
from weakref import WeakKeyDictionary

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Evaluation
from planner.models.base.plan_quantity import Cells, Column, PlanQuantity
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.fields import Constraint
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.costs.replicas import replicas_by_gpu
from planner.models.expert_placement.evaluation.violations import malformations
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement, held_out_pair
from planner.models.expert_placement.view import View

_COMPILED: WeakKeyDictionary[View, tuple[tuple[Constraint, ...], list[Rule]]] = WeakKeyDictionary()
"""The latest rules of each view, which several parts of a solve and of its answer need."""


def copies_of(view: View, placed: IntArray) -> FloatArray:
    """Return the entries [..., L G E] of placements [..., L, G, c]."""
    counts = replicas_by_gpu(placed, view.experts)
    return counts.reshape(*placed.shape[:-3], -1).astype(np.float64)


def expert_rules(instance: ExpertPlacement) -> list[Rule]:
    """Return the compiled `constraints` of an instance."""
    # Instances that differ only in their constraints may share a view.
    constraints, rules = _COMPILED.get(instance.view, ((), []))
    if constraints != instance.constraints:
        rules = rules_of(instance, QUANTITIES)
        _COMPILED[instance.view] = instance.constraints, rules
    return rules


def meets_rules(view: View, rules: Sequence[Rule], placed: IntArray) -> bool:
    """Return whether a placement [L, G, any number of slots] meets all rules."""
    if not rules:
        return True
    copies = copies_of(view, placed)
    return all(rule.is_met(copies) for rule in rules)


def trial_breaks_rules(view: View, rules: Sequence[Rule], plan: Placement) -> bool:
    """Return whether a plan would be scored by a trial that violates a rule."""
    pair = held_out_pair(view, plan) if rules and view.trial else None
    if pair is None or any(malformations(*pair)):
        return False
    _, trial = pair
    return not meets_rules(view, rules, trial.by_gpu(view))


def _cells(instance: ExpertPlacement) -> Cells:
    view = instance.view
    topology = instance.topology
    shape = (view.layers, view.gpus, view.experts)
    layer, gpu, expert = np.indices(shape, sparse=True)

    def column(label_count: int, label: IntArray) -> Column:
        of_cell = np.broadcast_to(label.astype(np.int32), shape).ravel()
        return Column([str(number) for number in range(label_count)], of_cell)

    busiest_first = np.argsort(-view.profile.loads, axis=1, kind="stable")
    load_rank = busiest_first.argsort(axis=1)  # [L, E]
    gpu_number = view.working[gpu]
    columns = {
        "layer": column(view.layers, layer),
        "gpu": column(topology.gpus, gpu_number),
        "node": column(topology.nodes, gpu_number // (topology.gpus // topology.nodes)),
        "expert": column(view.experts, expert),
        "load_rank": column(view.experts, load_rank[:, None]),
    }
    return Cells(columns=columns, entry=np.arange(np.prod(shape)))


def _values(instance: ExpertPlacement, plan: Placement, _: Evaluation) -> FloatArray | None:
    view = instance.view
    if any(malformations(view, plan)):
        return None
    return copies_of(view, plan.by_gpu(view))


def _refuses(instance: ExpertPlacement, is_homogeneous: bool) -> tuple[str, str] | None:
    """Return why the search cannot take constraints on this instance, and what works."""
    if not instance.balances:
        message = f"`objective: {instance.objective}` takes no constraints"
        return message, "Keep experts on given GPUs with `pin`, or write `objective: load`."
    if instance.limits_moves and not instance.limits.distinct_gpus:
        message = "a limit on moves takes constraints only with `limits.distinct_gpus`"
        return message, "Set that to true, or give moves a price instead of a limit."
    return None


def _refuses_rule(rule: Rule) -> tuple[str, str] | None:
    """Refuse a row that couples layers, since each layer is fitted on its own."""
    terms = rule.matrix.tocoo()
    layer = rule.cells.columns["layer"].of_cell[terms.col]
    spans_layers = ((np.diff(terms.row) == 0) & (np.diff(layer) != 0)).any()

    # A sum of non-negative terms is 0 exactly if it is so in each layer.
    is_ban = rule.upper == 0 and (terms.data >= 0).all()
    is_off = not rule.constraint.limits
    if not spans_layers or is_ban or is_off:
        return None
    message = f"`{rule.name}` adds up several layers, which only `at_most: 0` may do"
    return message, "Add `layer` to `for_each`, or select one layer in `where`."


COPIES = PlanQuantity(
    name="copies",
    meaning="The replicas of an expert on a GPU, for the load objectives. A sum stays within "
    "one layer, unless its limit is `at_most: 0`.",
    columns={
        "layer": "the MoE layer, from 0, as in `pin`; exports also count the dense layers",
        "gpu": "the GPU, from 0; a failed one keeps its number",
        "node": "the GPU's node, from 0",
        "expert": "the expert, from 0",
        "load_rank": "0 for the layer's busiest expert on the planned loads; ties by number",
    },
    cells=_cells,
    values=_values,
    is_integer=True,
    refuses=_refuses,
    refuses_rule=_refuses_rule,
)
QUANTITIES = (COPIES,)
