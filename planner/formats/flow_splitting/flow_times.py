"""The completion time of every flow under max-min fair sharing, from the start of its step."""

# The column `rates` is `exact` if the simulation recomputed the fair rates whenever a subflow
# ended, and `batched` if it handled several ends at once. For a normalised instance:
#
#     step,flow,name,ends,time,rates
#     0,0,,host0 -> host4,1.5,exact

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.flow_splitting.instance import FlowSplitting
    from planner.results.result import Result

FORMAT = Format(
    name="flow-times",
    summary="The completion time of every flow when subflows share links max-min fairly.",
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.flow_times:write",
)


def write(result: "Result", instance: "FlowSplitting", path: Path, options: Options) -> list[Path]:
    """Write the table, with times in seconds or normalised."""
    import numpy as np

    from planner.models.flow_splitting.evaluation.fluid import simulated_samples, step_simulations
    from planner.models.flow_splitting.evaluation.labels import Labels
    from planner.models.flow_splitting.plan import PLANS

    if not isinstance(result.plan, PLANS) or result.violations:
        raise CapabilityError("the result has no feasible plan")
    labels = Labels(instance)

    # Simulate every step once, or under ECMP once for each random sample of the hash.
    samples = simulated_samples(instance, result.plan)
    simulations_by_sample = [step_simulations(instance, result.plan, sample) for sample in samples]

    rows = []
    for step, simulations in enumerate(zip(*simulations_by_sample, strict=True)):
        end_times = []  # [sample][flow]
        for simulation in simulations:
            all_subflows = np.arange(len(simulation.flow))
            end_times.append(simulation.ends(all_subflows))
        rates = "exact" if all(simulation.is_exact for simulation in simulations) else "batched"

        flows = instance.view.steps[step].flows
        for flow, mean_time in enumerate(np.mean(end_times, axis=0).tolist()):
            name = flows.names[flow] if flows.names else ""
            rows.append((step, flow, name, labels.flow_ends(flows, flow), mean_time, rates))

    is_in_seconds = not (instance.is_normalised or instance.workload.is_steady)
    head = ("step", "flow", "name", "ends", "time", "rates")
    return write_csv(path, head, rows, {"time": "s"} if is_in_seconds else None)
