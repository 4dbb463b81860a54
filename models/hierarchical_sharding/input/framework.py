"""The framework for which a job is priced, from `job.framework` or else `policy.frameworks`."""

from collections.abc import Sequence

from planner.models.descriptions.expansion import given_at
from planner.models.hierarchical_sharding.input.fields import Fields

LIBRARIES: dict[str | None, list[str]] = {
    "megatron": ["megatron_fsdp"],
    "torchtitan": ["fsdp2"],
    "deepspeed": ["deepspeed"],
}
"""The sharding library of each `job.framework`. Only for these frameworks does the estimate follow
the framework's own loss and activations."""


def sole_framework(allowed: Sequence[object]) -> str | None:
    """Return the `job.framework` whose library is the only one in `policy.frameworks`, if any."""
    libraries = {str(name).removesuffix("_mics") for name in allowed}
    return next((name for name, own in LIBRARIES.items() if libraries == set(own)), None)


def framework_of(instance: Fields) -> str | None:
    """Return the `job.framework` that either field selects, or `None`."""
    framework: str | None = given_at(instance._written or {}, "job.framework")
    if framework is None and instance.policy.selects_framework:
        return sole_framework(instance.policy.frameworks)
    return framework
