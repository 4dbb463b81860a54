"""Checks of a cluster description that involve several of its fields.

A *fabric* is one of the cluster's networks. It may only give a few rates, or list its hosts and
describe a full topology. An `Issue` is an error at a path `loc` inside the cluster, and a `Finding`
is one with its file and line. `sidecars` reads the data files that a fabric names.
"""

from collections.abc import Iterator

from planner.catalog import get
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path
from planner.loading.documents.tree import exists
from planner.loading.shared.fabrics import (
    topology_findings,
)
from planner.loading.validation.schema import field_names, kinds_at
from planner.loading.validation.synonyms import meant_field
from planner.loading.words import list_options, quote
from planner.models.base.errors import Finding, InputError, Issue
from planner.models.base.sidecar import SidecarReader
from planner.models.descriptions.cluster import Cluster
from planner.models.descriptions.fabric import PLAIN_FABRIC


def check_cluster(
    cluster: Cluster, document: Document, path: Path, sidecars: SidecarReader | None = None
) -> None:
    """Check the fields of the cluster at `path` against each other; raises `InputError`."""
    # A misspelt field also counts as missing, so other errors about its fabric are left out.
    misspellings = list(_unknown_fabric_fields(cluster))
    misspelt_fabrics = {issue.loc[:-1] for issue in misspellings}

    # A fabric that lists its hosts and lacks no field is a full topology, and is checked as one.
    findings: list[Finding] = []
    for name, fabric in cluster.fabrics.items():
        if fabric.lists_hosts and not fabric.missing and ("fabrics", name) not in misspelt_fabrics:
            findings += topology_findings(document, path, name, sidecars)

    for issue in (*cluster.cross_check(), *misspellings):
        if issue.loc not in misspelt_fabrics:
            place = (*path, *issue.loc)
            fix = " ".join([issue.fix, *_related_places(issue, document, path)])
            findings.append(document.finding(issue.code, place, issue.message, fix))
    if findings:
        raise InputError(document.report(findings))


def _related_places(issue: Issue, document: Document, path: Path) -> Iterator[str]:
    """Yield a sentence for each of an issue's other places that the user has written."""
    for loc in issue.related:
        place = (*path, *loc)
        if not exists(document.data, place):
            continue  # The value is a default, or comes from the catalog.

        other = document.finding(issue.code, place, "", "")  # It only serves to find the line.
        where = f"`{other.path}`"
        if other.line is not None:
            where += f" in line {other.line}"
        if other.file not in (None, document.file):
            where += f" of {other.file}"
        yield f"See {where}."


def _unknown_fabric_fields(cluster: Cluster) -> Iterator[Issue]:
    """Yield an issue for each key of a fabric that is no field of a topology of its kind.

    The record of a fabric accepts any key. The valid ones are those of `topology` in the problem
    `flow_splitting`.
    """
    for name, fabric in cluster.fabrics.items():
        # The keys in `PLAIN_FABRIC` are known to be valid, which often saves importing the problem.
        extra_keys = set(fabric.model_extra or ()) - PLAIN_FABRIC
        if not extra_keys:
            continue

        flow_instance = get("flow_splitting").model.instance
        topology = kinds_at(flow_instance, ("topology",), {"topology": {"kind": fabric.kind}})
        known = field_names(topology)
        for key in sorted(extra_keys.difference(known)):
            message = f"a `{fabric.kind}` has no field {quote(key)}"
            meant = meant_field((key,), known)
            fix = f"Did you mean `{meant}`?" if meant else list_options(known, "fields")
            yield Issue(code="unknown-key", loc=("fabrics", name, key), message=message, fix=fix)
