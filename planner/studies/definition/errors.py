"""Collects the validation errors of a study file, so that all are reported at once."""

from collections.abc import Iterator
from contextlib import contextmanager

from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path
from planner.models.base.errors import Finding, InputError


class ErrorCollector:
    """The errors that have been found in a document so far."""

    def __init__(self, document: Document) -> None:
        self.document = document
        self.findings: list[Finding] = []

    def add(self, code: str, place: Path, message: str, fix: str) -> None:
        """Record an error at a place in the document."""
        self.findings.append(self.document.finding(code, place, message, fix))

    @contextmanager
    def catching(self) -> Iterator[None]:
        """Record an `InputError` that ends the block, instead of passing it on."""
        try:
            yield
        except InputError as error:
            self.findings += error.findings

    def raise_if_any(self) -> None:
        """Raise one `InputError` with all recorded errors, if there are any."""
        if self.findings:
            raise InputError(self.document.report(self.findings))
