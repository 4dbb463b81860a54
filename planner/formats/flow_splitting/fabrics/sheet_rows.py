"""Finds the rows of a cable sheet that are not working network cables.

Sheets also list power and console cables, management ports, and cables that are planned or down.
Such a row is skipped, and the cell that shows why is quoted to the user as the reason. Types, ports
and statuses are compared after `fold`, which removes case, spaces and punctuation.
"""

import re
from collections.abc import Mapping

from planner.formats.flow_splitting.fabrics.sheet_columns import (
    DEVICE_COLUMNS,
    PORT_COLUMNS,
    TYPE_COLUMNS,
)
from planner.formats.options import Options
from planner.formats.source import Source, whole_cell
from planner.loading.words import fold, quote

Cells = Mapping[str, str]
"""The cells of a row by column. A column that the sheet lacks gives an empty cell."""

_CONNECTED = re.compile(
    r"connected|(link)?up|active|ok|installed|in(service|use)|live|online|enabled|y(es)?|true|1"
)
_NOT_CONNECTED = re.compile(
    r"planned|decom\w*|(dis|not|un)connect(ed)?|\w*(down|disabled)|failed|faulty|broken|offline"
    r"|inactive|spare|reserved|unused|removed|retired|pending|maintenance|no?|false|0"
)
_NON_NETWORK_TYPE = re.compile(
    r"(dcim)?(power|console)(\w*port|outlet|feed|cable|cord)?|circuit\w*"
)
_NON_FABRIC_PORT = re.compile(r"psu|pwr|power|outlet|console|mgmt|management|bmc|ipmi|idrac|ilo")
NO_PORT = re.compile(r"n/?a|tb[acd]|none|null|unknown|[-?\u2013\u2014]*", re.IGNORECASE)
"""A cell that names no port: an empty one, or one such as `n/a`, `TBD` or a dash."""
_PANEL = re.compile(r"(?<![a-z])(patch|odf)|panel|(front|rear) ?port", re.IGNORECASE)


def skip_reasons(file: Source, rows: Mapping[int, Cells], options: Options) -> dict[int, str]:
    """Return, by line, why each row is skipped; the reason is empty for a working network cable.

    Raises `InputError` for an unknown status, and for a working cable to a patch panel.
    """
    reasons = {line: _reason_in_row(file, line, cells, options) for line, cells in rows.items()}

    # A cable that is listed from both ends is down if either row says so.
    reason_of_reverse = {}
    for line, reason in reasons.items():
        if reason:
            near, far = _ends(rows[line])
            reason_of_reverse[far, near] = reason

    for line, cells in rows.items():
        # Without both ports, the two rows may describe different cables between the same devices.
        has_ports = not any(NO_PORT.fullmatch(cells[column]) for column in PORT_COLUMNS)
        if has_ports and not reasons[line]:
            reasons[line] = reason_of_reverse.get(_ends(cells), "")
    return reasons


def _ends(cells: Cells) -> tuple[tuple[str, str], tuple[str, str]]:
    """Return the device and the port at each end of a row's cable."""
    near = (cells["from_column"], cells["from_port_column"])
    far = (cells["to_column"], cells["to_port_column"])
    return near, far


def _reason_in_row(file: Source, line: int, cells: Cells, options: Options) -> str:
    """Return the cell that shows that a row is not a working network cable; empty if it is one."""
    for column in TYPE_COLUMNS:
        if _NON_NETWORK_TYPE.fullmatch(fold(cells[column])):
            return cells[column]

    # The option `rate` fills in empty rates, but must not make a fabric link of a power cable.
    if not cells["rate_column"]:
        for column in PORT_COLUMNS:
            if _NON_FABRIC_PORT.match(fold(cells[column])):
                return cells[column]

    if whole_cell(cells["count_column"]) == 0:
        return "count 0"
    if not _is_connected(file, line, cells["status_column"], options):
        return cells["status_column"]

    for column in (*TYPE_COLUMNS, *DEVICE_COLUMNS):
        if _PANEL.search(cells[column]):
            message = f"{quote(cells[column])} is a patch panel"
            fix = "Write one row for the whole path, with the devices at its two ends."
            file.stop("import-unsupported", message, fix, line=line)
    return ""


def _is_connected(file: Source, line: int, status: str, options: Options) -> bool:
    """Return whether a status means that the cable works; raises `InputError` if it is unknown."""
    user_statuses = map(fold, options.text("connected", "").split(","))
    if not status or fold(status) in user_statuses or _CONNECTED.fullmatch(fold(status)):
        return True

    # Once the user has listed the statuses of working cables, all others mean that a cable is down.
    if "connected" in options or _NOT_CONNECTED.fullmatch(fold(status)):
        return False

    fix = (
        "List further statuses of working cables in the option `connected`; other unknown "
        "ones are then left out. The option `status_column=none` ignores the column."
    )
    file.stop("import-syntax", f"the status {quote(status)} is unknown", fix, line=line)
