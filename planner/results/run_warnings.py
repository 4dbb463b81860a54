"""Warnings about the user's input, the selected hosts and failed solvers.

Most warnings come from evaluating a plan, and `verify` recomputes those. The ones listed here
depend on how the input was written or how the run went, so they are only stored. `WARNINGS` gives
the meaning, an example and the fix for each code; some of the codes are raised by other modules.
"""

import re
from collections.abc import Iterator

from planner.catalog import get
from planner.loading.documents.paths import Path, format_path, parse_path
from planner.loading.documents.tree import at
from planner.models.base.evaluation import PlanWarning
from planner.models.base.instance import Instance
from planner.models.constraints.check import rule_warnings
from planner.results.wording import STOPS
from planner.solvers.contract import Answer

WARNINGS = {
    "default-replaced": (
        "A file of version 1 relies on a default that version 2 replaces.",
        "an all-reduce without `algorithm`",
        "Write `schema_version: 2`, or give the field.",
    ),
    "tcp-rate-assumed": (
        "At half the assumed rate of TCP between pools, the plan loses to one pool or RDMA fabric.",
        "an interleaved pipeline across two rooms that `TCP-100` joins",
        "Measure the rate with nccl-tests, and give its share as the `efficiency` of the NICs.",
    ),
    "baseline-advised": (
        "The answer advises current practice or another setting instead of the plan.",
        "8 rings on 7 spines, where tuned ECMP is faster than pinned paths",
        "Follow the headline, or solve with the method or the setting that is named.",
    ),
    "domains-uneven": (
        "A training job has unequal shares of NVLink domains that span several nodes.",
        "the first 64 nodes of four NVL72 racks",
        "Select equally many hosts of each domain, as the message does.",
    ),
    "ecmp-excluded": (
        "Every target is pinned, although leaving some to ECMP would be faster.",
        "8 rings on 7 spines with `routes: per_target`",
        "Write `routes: per_target_or_ecmp`.",
    ),
    "ecmp-single-connection": (
        "The method `ecmp` hashes each flow once, where NCCL opens several connections.",
        "a ring with `routes: per_target`",
        "Write `routes: per_target_or_ecmp`, or give the option `queue_pairs: 1`.",
    ),
    "field-unused": (
        "A field of the instance has no effect on the answer.",
        "a link's `length` beside fixed `capabilities`",
        "Remove it, or change what the message names.",
    ),
    "model-restricted": (
        "The solver model leaves out a kind of plan that the instance allows.",
        "a timetable under `mode: auto`",
        "Also solve what the message names.",
    ),
    "names-alike": (
        "Two nodes have names that differ only in case or punctuation.",
        "`OSL` and `osl`",
        "Spell them alike if they are one node.",
    ),
    "previous-unmatched": (
        "An earlier plan cannot be matched by name to the instance, so it is not evaluated.",
        "a timetable whose demands were reordered",
        "Use a plan that was solved for this instance.",
    ),
    "size-overruled": (
        "The size of a pool was changed, but a selection decides the job's nodes.",
        "`--set 'cluster.pools[0].nodes=6'` beside `cluster.nodes: 3`",
        "Change `cluster.nodes` or `cluster.hosts`.",
    ),
    "solver-failed": (
        "A solver crashed or ran out of memory, so the plan may be far from the best.",
        "an unsupported version of OR-Tools",
        "Check the installation with `pip check`, or choose another method.",
    ),
}
ALSO_FROM_BASELINES = ("expert-groups-ignored",)
"""The evaluators' codes that a comparison with baselines can raise too."""


def failure_warnings(answer: Answer) -> tuple[PlanWarning, ...]:
    """Return one warning if a solver crashed or ran out of memory."""
    causes = answer.failures  # One sentence for each solver that failed during the run.
    if not causes and answer.stopped_by in ("crash", "memory"):
        causes = (f"It was stopped by {STOPS[answer.stopped_by]}",)
    if not causes:
        return ()

    details = " ".join(f"{cause.rstrip('.')}." for cause in causes)
    fix = "Allow more memory" if answer.stopped_by == "memory" else "Check the installation"
    message = f"{details} {fix}, or try another `method`."
    if answer.plan is not None:
        message = f"A solver failed, so this plan is only the best one found without it. {message}"
    return (PlanWarning(code="solver-failed", field="method", message=message),)


def input_warnings(instance: Instance) -> tuple[PlanWarning, ...]:
    """Return the warnings that hold for every plan of an instance, and without a plan."""
    return (
        *instance._input_warnings(),
        *rule_warnings(get(instance.problem).model, instance),
        *_replaced_defaults(instance),
        *_unused_field_warnings(instance),
        *_overruled_sizes(instance),
    )


def selection_warnings(instance: Instance, plan: object) -> tuple[PlanWarning, ...]:
    """Return the warnings about the hosts on which a valid plan runs."""
    if instance.problem != "heterogeneous_training":
        return ()
    from planner.results.rack_warnings import rack_warnings

    return tuple(rack_warnings(instance, plan))


def unused_fields(instance: Instance) -> Iterator[tuple[str, str]]:
    """Yield the path of each field without effect and the reason, also within the `cluster`."""
    # A topology that comes from a fabric of the cluster has the same fields as that fabric.
    sources = instance._derivation.sources if instance._derivation else {}
    fabric, _ = parse_path(sources.get("topology", ""))
    for text, reason in instance._unused():
        path, _ = parse_path(text)
        yield format_path(path), reason
        if fabric[:2] == ("cluster", "fabrics") and path[0] == "topology":
            yield format_path((*fabric, *path[1:])), reason

    for path in _overridden_profiles(instance._written):
        yield format_path(path), "the NIC has its own `protocol` and `bandwidth`"


def _overridden_profiles(written: object) -> Iterator[Path]:
    """Yield the `profile` of each NIC that also states both values that a profile gives."""
    for pools in (("cluster", "pools"), ("clusters",)):
        for pool in _entries(written, pools):
            for nic in _entries(written, (*pool, "nics")):
                if all(at(written, (*nic, key)) for key in ("profile", "protocol", "bandwidth")):
                    yield *nic, "profile"


def _entries(data: object, path: Path) -> list[Path]:
    """Return the paths of the entries of the list at `path`, if there is a list."""
    entries = at(data, path)
    return [(*path, index) for index in range(len(entries))] if isinstance(entries, list) else []


def _replaced_defaults(instance: Instance) -> Iterator[PlanWarning]:
    """Warn of each field that a file of version 1 omits, if version 2 has another default."""
    if instance.schema_version != 1:
        return

    # Old files must keep their meaning, so version 1 keeps its defaults. Each `default` describes a
    # field in which the versions differ.
    for default in instance._own_defaults():
        is_omitted = default.is_unset(instance) and not instance._is_written(default.path)
        if not is_omitted:
            continue

        # `stored` reads the field from an instance, and `applied` sets it as version 2 would.
        # `matters` is the problem's own test of whether the difference deserves a warning.
        old = default.stored(instance)
        new = default.stored(default.applied(instance))
        if old != new and default.matters(instance):
            assumed = "leaves it unset" if old is None else f"assumes `{old}`"
            message = (
                f"`{default.path}` is not given, so `schema_version: 1` {assumed}. For "
                f"{default.meaning}, add `{default.field}: {new}` or write `schema_version: 2`."
            )
            yield PlanWarning(code="default-replaced", field=default.path, message=message)


def _overruled_sizes(instance: Instance) -> Iterator[PlanWarning]:
    """Warn if `--set` resizes a pool, while `cluster.nodes` or `cluster.hosts` fixes the job."""
    # The overrides are keyed by paths such as `cluster.pools[0].nodes`. A pool is a group of nodes
    # of the site, from which `cluster.nodes` or `cluster.hosts` selects those of the job.
    overrides = instance.origin.overrides
    resized_paths = [
        path for path in overrides if re.fullmatch(r"cluster\.pools\[.+\]\.(nodes|hosts)", path)
    ]
    if not resized_paths:
        return

    cluster = (instance._written or {}).get("cluster", {})
    if not isinstance(cluster, dict):  # The user gave only the name of a cluster.
        return

    for selector in ("nodes", "hosts"):
        field = f"cluster.{selector}"
        if cluster.get(selector) and field not in overrides:
            message = (
                f"`{resized_paths[0]}` changes the site but not the size of the job, whose nodes "
                f"`{field}` selects. To resize the job, change `{field}`."
            )
            yield PlanWarning(code="size-overruled", field=field, message=message)


def _unused_field_warnings(instance: Instance) -> Iterator[PlanWarning]:
    """Warn of fields that the user wrote and that have no effect, once for each reason."""
    paths_by_reason: dict[str, list[str]] = {}
    for path, reason in unused_fields(instance):
        # A section written as `{}` sets nothing, so it gets no warning.
        is_empty_section = instance._written and instance._written.get(path) == {}
        if instance._is_written(path) and not is_empty_section:
            paths_by_reason.setdefault(reason, []).append(path)

    for reason, paths in paths_by_reason.items():
        names = ", ".join(f"`{path}`" for path in paths)
        verb = "has" if len(paths) == 1 else "have"
        message = f"{names} {verb} no effect: {reason}."
        yield PlanWarning(code="field-unused", field=paths[0], message=message)
