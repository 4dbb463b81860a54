"""The phrases of reasons and violations that earlier versions worded differently.

Results store these texts, and `verify` compares them word for word. To reword one, add the former
and the present phrase here. `{name}` stands for one word or number, which is carried over. The
phrases of a problem are replaced in order, so a phrase goes before any shorter one it contains.
"""

import functools
import re

from planner.models.base.evaluation import Reason

REWORDED: dict[str, dict[str, str]] = {
    "batch_overlap": {
        " rhythms for ": " schedules for ",
    },
    "checkpoint_resharding": {
        "the shards of `layout.new` with their copies": "`layout.new` with its replicas",
        " makes {n} shards, and `devices.new` has {m} devices, one for each.": (
            " has {n} shards, each of which needs a device, but `devices.new` has {m} devices."
        ),
        "or cut the state into": "or split the state into",
        "is no new device": "is not a new device",
        "the transfers cut the state": "the transfers split the state",
    },
    "entanglement_scheduling": {
        "always meet on a qubit": "always collide on a qubit",
        "A repetition of one leaves the other a window in which it can start nowhere": (
            "A repetition of one blocks every start in a window of the other"
        ),
        "and no schedule has both": "and no schedule contains both",
        "hold more than these qubits have slots": "need more slots than these qubits have",
        "No starts of these mandatory demands keep windows, jitter and pools together": (
            "No start times of these mandatory demands satisfy all window, jitter and qubit limits"
        ),
        "Protocols that are not offered may do:": "Other protocols may work:",
        "say what is offered": "select the candidates",
        "holds more of {n} than there is": "needs more of {n} than is available",
        "Nothing is offered to it": "It has no candidate protocol",
        "No offered protocol": "No candidate protocol",
        "; one that takes any time is found for": "; with no limit on duration, a protocol reaches",
        "no naming of its qubits": "no assignment of its qubits",
    },
    "expert_placement": {
        "it takes `limits.slots_per_gpu": "this needs `limits.slots_per_gpu",
        "experts and needs it for": "experts but needs",
        "its busiest GPU takes": "its busiest GPU receives",
        "finds the least peak": "finds the minimum peak",
    },
    "flow_splitting": {
        "bring one back": "restore one",
        "bring back a link": "restore a link",
    },
    "gossip_rates": {
        "no edge that may be used joins": "no usable edge connects",
        "that leaves the others of its worker, or all others, no room": (
            "that leaves no budget for the other edges of its worker or of the network"
        ),
        "a round has {n} of them at most": "a round allows at most {n}",
        "it can do ": "the worker's limit is ",
        "` alone asks for": "` alone requires",
        "joining the network takes": "connecting the network needs",
        "the edges in use leave {n} pieces": "the edges in use form {n} connected components",
    },
    "gradient_compression": {
        "The least errors add up": "The smallest errors add up",
        "raise `budget` to that": "raise `budget` to at least that",
        "the sum": "total error",
    },
    "heterogeneous_training": {
        "plan is not for this instance": "plan does not match this instance",
        "warm-up than the one before": "warm-up than the previous stage",
        "a multiple of its tensor degree": "a multiple of its TP degree",
        "is not offered": "is not allowed by `search`",
        "the stages do not have every layer once": (
            "the stages do not contain every layer exactly once"
        ),
        "no such variant for tensor degree": "no such variant for TP",
        "a data degree does not divide": "a DP degree does not divide",
        "do not suit the nodes": "do not fit evenly into the nodes",
        "tensor groups of": "TP groups of",
        "has no profile for tensor": "has no profile for TP",
        "tensor degree {n} does not divide the heads": "TP {n} does not divide the heads",
        "interleaving needs several stages, whose number divides the micro-batches": (
            "interleaving needs PP above 1, and PP must divide the number of micro-batches"
        ),
        "the tensor degree must": "TP must",
        "the expert degree must": "EP must",
        "twice the context degree": "2 x CP",
        "the context degree must": "CP must",
        "the expert tensor degree must": "expert TP must",
        "has an expert degree of 1": "needs EP 1",
        "has an expert tensor degree of 1": "needs expert TP 1",
        "need an expert tensor degree of 1": "need expert TP 1",
        "expert times expert tensor degree": "EP x expert TP",
        "tensor times context degree": "TP x CP",
        "data times context degree": "DP x CP",
        "shard group times tensor degree": "shard group x TP",
        "experts with a tensor degree above 1": "experts with TP above 1",
        "TorchTitan has no prediction layers": (
            "TorchTitan does not support multi-token prediction layers"
        ),
        "shards over the context ranks": "shards over the CP ranks",
        "must be at least the tensor degree": "must be at least TP",
        "an expert degree above the tensor degree": "EP above TP",
        "the least tensor, context, data and pipeline degrees": (
            "the smallest TP, CP, DP and PP degrees"
        ),
        "than clusters, and none is mixed": "than clusters, and no stage spans clusters",
        "No stages hold all layers.": "The layers do not fit into any stages.",
        "No setting has enough GPUs, groups that suit the nodes": (
            "No configuration meets all of these: enough GPUs, groups that fit the nodes"
        ),
        "that data degree times micro-batch divides (with interleaving, times the stages too)": (
            "divisible by DP x micro-batch size (x PP with interleaving)"
        ),
        "data degree times micro-batch": "DP x micro-batch size",
        "Every setting is out of memory; the closest lacks": (
            "Every configuration runs out of memory; the closest is short by"
        ),
        "or allow more in `search`": "or allow more values in `search`",
        "and no plan does without. Give all of them a card on one fabric": (
            "and every plan needs one. Give them all a NIC on the same fabric"
        ),
        "No plan that fits uses them all.": "No feasible plan uses all clusters.",
        "Too few GPUs have the memory": "Too few GPUs have enough memory",
        "Here ": "In these, ",
        " settings": " configurations",
        "tensor {t}, pipeline {p}, data {d}, ": "TP {t}, PP {p}, DP {d}, ",
        ", context {n}, ": ", CP {n}, ",
        ", expert {n}, ": ", EP {n}, ",
        ", expert tensor {n}, ": ", expert TP {n}, ",
    },
    "hierarchical_sharding": {
        "there are {n} schedules, none with the number {index}": (
            "there is no schedule {index}; the instance has {n}"
        ),
        "{state} splits {n} children of level {level} by {degree}": (
            "the degree {degree} of {state} does not divide the fanout {n} of level {level}"
        ),
        "is no multiple of": "is not a multiple of",
        "there is nothing gathered to keep, or a second copy beside it": (
            "`keep` needs sharded parameters and no secondary copy"
        ),
        "a second copy over neighbouring ranks": "a secondary copy over consecutive ranks",
        "MiCS ended with release": "MiCS was removed after release",
        "MiCS: all three states over one run of neighbouring ranks": (
            "MiCS (all three states over one block of consecutive ranks)"
        ),
        "and gathers kept, freed, or resharded to a run of neighbours in that mesh": (
            "with gathered parameters kept, freed, or resharded over consecutive ranks of that mesh"
        ),
        "factors of their own for the three states over neighbouring ranks, gradients split like": (
            "a separate sharding factor for each state over consecutive ranks, with gradients"
            " sharded like"
        ),
        "and the plan several": "but the plan has several",
        "experts share their state over other devices": (
            "experts are replicated over different devices"
        ),
        " knows ": " supports only ",
        "cannot send these bits": "does not support these bit widths",
        "; {part} ({field}) binds.": "; the largest part is {part} ({field}).",
        "; {first} {second} ({field}) binds.": "; the largest part is {first} {second} ({field}).",
        "or lower that term": "or reduce that part",
        ". Widen ": ". Relax ",
    },
    "job_scheduling": {
        "has a mean completion time below": "has a mean job completion time below",
        "the longest paths take": "the critical paths take",
        " on any number": " with any number of executors",
    },
    "model_placement": {
        "No packing keeps the pinned models and hosts the others. Add a node, or memory.": (
            "No placement fits both the pinned and the on-demand models. Add a node or memory."
        ),
        "Models on demand": "On-demand models",
        "all nodes offer": "all nodes together have",
    },
    "operator_sharding": {
        "where no signature makes one": "where no operator produces one",
        "the largest term of the smallest is": "the largest part of the smallest plan is",
        "plans of kind `stages` go with": "plans of kind `stages` need",
        "is no {what}, or is named twice": "is not a known {what}, or is listed twice",
        "stages; on offer:": "stages; allowed:",
        "entries, the mesh {n}": "entries, but the mesh has {n} dimensions",
        "` is none of": "` is not one of",
        "` is {length} long and has no {n} even shards": (
            "` has length {length} and cannot be split into {n} equal shards"
        ),
        "the stages do not share {n} layers evenly": "the stages do not divide {n} layers evenly",
    },
    "passing_order": {
        "Every order locks.": "Every passing order deadlocks.",
    },
    "rcpsp": {
        "the lags round the cycle": "the lags around the cycle",
        "To mend it,": "To fix this,",
        "asks for {n} of `": "needs {n} of `",
        "No choice of modes and starts keeps every limit": (
            "No choice of modes and start times satisfies all constraints"
        ),
        "Modes that keep one of these budgets": "Modes that stay within one of these budgets",
        "breaks some time lag": "violates a time lag",
    },
    "wan_training": {
        "No ring passes every site once. List more pairs, also those routed over other sites.": (
            "No ring visits every site exactly once. List more pairs, including those routed "
            "through other sites."
        ),
        "not each of ": "the ring must visit each of ",
        "the best variant computes {share} of the time.": (
            "the best variant reaches a utilisation of {share}."
        ),
        "or open other `choices`": "or widen `choices`",
        "The least of any variant that": "The minimum over all variants that",
        "keeps the other limits": "meet the other limits",
        "is allowed": "are allowed",
    },
}
"""Problem -> former phrase -> present phrase."""

PLACEHOLDER = re.compile(r"\{(\w+)\}")


def present_wording(problem: str, text: str) -> str:
    """Return the text of a reason or violation with every former phrase replaced."""
    for pattern, replacement in _substitutions(problem):
        text = pattern.sub(replacement, text)
    return text


@functools.cache
def _substitutions(problem: str) -> list[tuple[re.Pattern[str], str]]:
    return [
        (_pattern(former), PLACEHOLDER.sub(r"\\g<\1>", present))
        for former, present in REWORDED.get(problem, {}).items()
    ]


def _pattern(phrase: str) -> re.Pattern[str]:
    # `split` alternates between literal text and the name of a placeholder.
    parts = PLACEHOLDER.split(phrase)
    parts[::2] = map(re.escape, parts[::2])
    # The length limit keeps the search linear in an edited text of any size.
    parts[1::2] = [rf"(?P<{name}>\S{{1,200}})" for name in parts[1::2]]
    return re.compile("".join(parts))


def present_reason(problem: str, reason: Reason) -> Reason:
    """Return a reason in the present wording."""
    where = present_wording(problem, reason.where)
    message = present_wording(problem, reason.message)
    return reason.model_copy(update={"where": where, "message": message})
