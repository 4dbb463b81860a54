"""The values of an example instance that follow from several fields of its form together.

`values` holds the filled fields by their `path` in `forms.yaml`.
"""

from typing import Any

from planner.models.base.errors import refuse

_SERVERS = "cluster.pools[0].nodes"
_NICS = "cluster.pools[0].nics[0].count"
_RAILS = "cluster.fabrics.eth.rails"
_FAILED_LINKS = "cluster.fabrics.eth.failed_links"
_PASS = "workload.tokens_per_pass"


def with_derived_values(values: dict[str, Any]) -> dict[str, Any]:
    """Return the changes to a problem's example; raises `InputError`."""
    values = dict(values)
    if _RAILS in values:  # The form offers either no rails, or as many as a node has NICs.
        values[_RAILS] = {"count": values[_NICS]}

    # The example's pass is a prefill. That of a decoding server defaults to its requests.
    if values.get("workload.phase") == "decode":
        values.setdefault(_PASS, None)

    if "second.operation" in values:
        return _with_two_jobs(values)
    return values


def _with_two_jobs(values: dict[str, Any]) -> dict[str, Any]:
    """Replace the collective by two jobs, of which the second has the last servers."""
    second_servers = values.pop("second.servers")
    first_servers = values[_SERVERS] - second_servers
    if min(first_servers, second_servers) < 2:
        message = f"each job needs at least 2 of the {values[_SERVERS]:,} servers"
        raise refuse("axis-form", message, "Change this number, or `Servers`.", "second.servers")

    # `ranks` and `offset` count NICs, server by server.
    nics = values[_NICS]
    first = {key: values.pop(f"workload.collective.{key}") for key in ("operation", "size")}
    first["ranks"] = first_servers * nics
    second = {key: values.pop(f"second.{key}") for key in ("operation", "size")}
    second |= {"ranks": second_servers * nics, "offset": first["ranks"]}

    # A failure under one job would spare the other, and so understate what a design needs.
    if _FAILED_LINKS in values:
        values[_FAILED_LINKS] = [["leaf*", spine] for _, spine in values[_FAILED_LINKS]]

    jobs = [{"name": "first", "collective": first}, {"name": "second", "collective": second}]
    return values | {"workload.collective": None, "workload.jobs": jobs}
