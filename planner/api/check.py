"""`check`: what is wrong with an instance, as a list instead of an exception."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.loading import load_instance
from planner.loading.changes.overrides import Overrides
from planner.models.base.errors import Finding, InputError
from planner.models.base.instance import Instance

if TYPE_CHECKING:
    # At run time `sources` would import the result classes, which slows `planner check` down.
    from planner.api.sources import InstanceSource
    from planner.models.descriptions.cluster import Cluster
    from planner.models.descriptions.transformer import Transformer


def check(source: "InstanceSource", *, overrides: Overrides = ()) -> tuple[Finding, ...]:
    """Return every error of an instance, a cluster file or a model file; empty if there is none.

    Each finding has a code, the file, line and path, a message and a suggested fix.
    """
    try:
        checked(source, overrides)
    except InputError as error:
        return error.findings
    return ()


def checked(source: "InstanceSource", overrides: Overrides) -> "Instance | Cluster | Transformer":
    """Return the instance, cluster or model that `source` holds; raises `InputError`.

    A source is loaded as an instance first. For a cluster file or a model file, that fails with the
    code `description-kind`, and the file is then read as a description.
    """
    try:
        return load_instance(source, overrides=overrides)
    except InputError as error:
        kind_errors = [finding for finding in error.findings if finding.code == "description-kind"]
        # A file that the instance names can be of the wrong kind too; its errors name that file.
        if (
            not isinstance(source, str | Path)
            or not kind_errors
            or kind_errors[0].file != str(source)
        ):
            raise

    from planner.loading.shared.description_files import read_any_description

    return read_any_description(source, overrides)
