"""Baselines that put a prefix of the layers, in running order, on the device.

A split is a mask [nodes] of the nodes on the device, where node 0 is the network's input. Its
*loads* are the seconds on the device, the bytes uploaded, the seconds in the cloud and the bytes
downloaded, and `instance.pace` converts them into four times. The objective is their maximum (the
period) or their sum (the latency).
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import agrees
from planner.models.network_split.certificate import EnumerationCertificate
from planner.models.network_split.enumeration import optimum
from planner.models.network_split.evaluate import SplitPlan, evaluate
from planner.models.network_split.instance import Mask, NetworkSplit, View
from planner.solvers.contract import Answer, Run


def answer(instance: NetworkSplit, *splits: Mask) -> Answer:
    """Evaluate some splits and return the best; of equally good splits the first."""
    names = instance.view.names
    answers = []
    for local in splits:
        device_layers = np.flatnonzero(local)[1:]
        plan = SplitPlan(device=tuple(names[node] for node in device_layers))
        answers.append(Answer(plan=plan, objective=evaluate(instance, plan).objective.value))
    return min(answers, key=lambda candidate: candidate.objective or 0)


def prefix_loads(view: View) -> FloatArray:
    """Return the loads [nodes, 4], where row k has the nodes 0 to k on the device."""
    # An output that no layer reads counts as its own last reader.
    last_reader = np.arange(len(view.names))
    np.maximum.at(last_reader, view.tail, view.head)

    # An output is sent from when its node joins the prefix until its last reader does. Rounding
    # can make the running sum slightly negative.
    no_longer_sent = np.bincount(last_reader, view.output)
    bytes_sent = np.cumsum(view.output - no_longer_sent).clip(0)

    cloud_seconds = view.cloud.sum() - view.cloud.cumsum()
    bytes_downloaded = view.download.sum() - view.download.cumsum()
    return np.column_stack([view.device.cumsum(), bytes_sent, cloud_seconds, bytes_downloaded])


def best_prefix(instance: NetworkSplit) -> Mask:
    """Return the best split that cuts the list of layers in two."""
    times = prefix_loads(instance.view) * instance.pace
    if instance.objective_name == "period":
        objectives = times.max(axis=1)
    else:
        objectives = times.sum(axis=1)
        objectives[:-1] += instance.uplink.latency  # The longest prefix does not use the link.

    # The prefix must include every node that has to stay on the device.
    last_pinned = np.flatnonzero(instance.must_stay)[-1]
    objectives[:last_pinned] = np.inf
    return np.arange(len(objectives)) <= int(objectives.argmin())


def single_cut(instance: NetworkSplit, run: Run) -> Answer:
    """Return the best prefix, which on a chain is the optimum."""
    return answer(instance, best_prefix(instance))


def device(instance: NetworkSplit, run: Run) -> Answer:
    """Return all layers on the device."""
    return answer(instance, np.ones(len(instance.view.names), bool))


def cloud(instance: NetworkSplit, run: Run) -> Answer:
    """Return all layers in the cloud."""
    return answer(instance, np.arange(len(instance.view.names)) == 0)


def opening(instance: NetworkSplit, run: Run) -> Answer | None:
    """Report the best prefix as an initial solution.

    Return it if enumeration proves that its period is optimal. `None` lets the main method run.
    """
    prefix = single_cut(instance, run)
    run.report("single cut", answer=prefix)
    if instance.objective_name != "period" or run.stopping():
        return None

    best_period = optimum(instance)
    if best_period is not None and agrees(prefix.objective or 0, best_period):
        return replace(prefix, certificate=EnumerationCertificate(value=best_period))
    return None
