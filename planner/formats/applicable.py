"""Finds the exports that will work for a result, by asking the exporters themselves."""

import logging
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from planner.catalog.problem import resolve
from planner.formats.format import Format
from planner.formats.options import MissingOptionError, Options
from planner.formats.registry import formats
from planner.loading.output import skipping_generated
from planner.models.base.errors import CapabilityError, InputError

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result


def applicable(result: "Result", instance: "Instance") -> list[Format]:
    """Return the formats whose exporter accepts the result, or only asks for an option."""
    offered = [kind for kind in formats() if kind.serves(instance.problem)]
    with (
        tempfile.TemporaryDirectory(prefix="planner-") as folder,
        skipping_generated(),
        _without_logging(),
    ):
        return [kind for kind in offered if _accepts(kind, result, instance, Path(folder))]


def _accepts(kind: Format, result: "Result", instance: "Instance", folder: Path) -> bool:
    if kind.write is None:
        return False
    path = folder / f"export{kind.suffixes[0] if kind.suffixes else ''}"
    try:
        if kind.check is not None:
            resolve(kind.check)(result, instance)
        else:
            resolve(kind.write)(result, instance, path, Options(kind))
    except MissingOptionError:
        return True
    except CapabilityError:
        return False
    except InputError as error:
        return all(finding.code == "option-value" for finding in error.findings)
    return True


@contextmanager
def _without_logging() -> Iterator[None]:
    """Drop the log records of this thread: they are notes about files that are not kept."""
    thread = threading.get_ident()

    def is_from_another_thread(record: logging.LogRecord) -> bool:
        return record.thread != thread

    handlers = [*logging.getLogger("planner").handlers, *logging.getLogger().handlers]
    handlers += [logging.lastResort] if logging.lastResort else []
    for handler in handlers:
        handler.addFilter(is_from_another_thread)
    try:
        yield
    finally:
        for handler in handlers:
            handler.removeFilter(is_from_another_thread)
