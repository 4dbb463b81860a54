"""Turns exceptions into error responses, which give cause and fix but never a traceback."""

import logging
import secrets
from collections.abc import Iterable
from http import HTTPStatus

from planner.loading.output import NO_SPACE
from planner.models.base.errors import (
    AuditError,
    CapabilityError,
    Finding,
    InputError,
    PicklableError,
)
from planner.service.bodies import Trouble
from planner.solvers.resources import limit_message

# For the reference of errors: the meaning of each code, an example and the fix.
INPUT_ERRORS = {
    "not-possible": (
        "A method, format or table does not support what a request asks for (HTTP 422).",
        "the export of a result without a plan",
        "The message names an alternative.",
    ),
    "server-error": (
        "The server or one of its workers failed (HTTP 500).",
        "a lack of memory",
        "Look up the id of the message in the server's log.",
    ),
}

log = logging.getLogger(__name__)

MEDIA_TYPE = "application/problem+json"
CLUSTER_FIX = (
    "Finished cases stay in this study's table. Have the Dask cluster of `planner serve --cluster` "
    "checked, and send the study again."
)


class Refusal(PicklableError):
    """Ends a request with a status of 400 or more; it can be pickled, so workers may raise it."""

    def __init__(
        self, status: int, code: str, detail: str, fix: str, findings: Iterable[Finding] = ()
    ) -> None:
        super().__init__(detail)
        title = HTTPStatus(status).phrase
        self.trouble = Trouble(
            status=status, title=title, code=code, detail=detail, fix=fix, findings=tuple(findings)
        )


def store_unusable(cause: object, fix: str | None = None) -> Refusal:
    """Return the answer to a request that the server's disk cannot serve now."""
    fix = fix or "Free space on the server's disk and try again; a restart repairs a damaged store."
    return Refusal(503, "store-unusable", f"the server cannot use its store: {cause}", fix)


def is_storage_error(error: Exception) -> bool:
    """Return whether the server's disk is the cause of an error, rather than the request."""
    if isinstance(error, InputError):
        return error.findings[0].code in ("store-unusable", "disk-full")
    return isinstance(error, OSError) and error.errno in NO_SPACE


def is_cluster_error(error: Exception) -> bool:
    """Return whether the server's Dask cluster is the cause of an error."""
    return isinstance(error, InputError) and error.findings[0].code == "cluster-unusable"


def trouble_of(error: Exception) -> Trouble:
    """Return the response to an error; server-side errors are logged."""
    if isinstance(error, Refusal):
        return error.trouble
    if is_storage_error(error):
        log.error("%s", error)  # It names paths of the server, which clients are not shown.
        return store_unusable("a file cannot be written or read").trouble

    if isinstance(error, InputError):
        first = error.findings[0]
        if is_cluster_error(error):  # The request itself is valid.
            return Refusal(503, first.code, first.message, CLUSTER_FIX).trouble
        return Refusal(422, first.code, first.message, first.fix, error.findings).trouble

    # The request asks for something unsupported, or a result fails verification. These errors have
    # cause and fix in one text.
    if isinstance(error, CapabilityError | AuditError):
        return Refusal(422, "not-possible", str(error).rstrip("."), fix="").trouble

    # Only its message tells a worker that exceeded `--max-memory` from a real lack of memory.
    is_over_memory_limit = isinstance(error, MemoryError) and str(error) == limit_message()
    if is_over_memory_limit:
        fix = "Send a smaller instance, use the command line, or have the limit raised."
        return Refusal(422, "server-limit", str(error), fix).trouble

    # The client gets only an id, under which the log has the traceback.
    log_id = secrets.token_hex(4)
    log.error("error %s", log_id, exc_info=error)
    if isinstance(error, MemoryError):
        detail = "the server ran out of memory"
    else:
        detail = "the planner failed"
    fix = f"The server's log has more under {log_id}."
    return Refusal(500, "server-error", detail, fix).trouble
