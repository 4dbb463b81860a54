"""Reads the connection matrices (`.cm`) of the packet simulator htsim.

    Nodes 16
    Connections 2
    Triggers 1
    Failures 1
    0->1 id 1 start 0 size 1000000 send_done_trigger 1
    1->2 id 2 trigger 1 size 1000000
    trigger id 1 oneshot
    failure switch_type AGG switch_id 0 link_id 0

A connection with `send_done_trigger 1` or `recv_done_trigger 1` fires trigger 1 when it ends, and a
connection with `trigger 1` waits for that trigger. The reader sorts the connections into rounds:
round 0 waits for no trigger, and round r + 1 is started by the end of round r.
"""

import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import pairwise

from planner.formats.accounting import note_unused_keys
from planner.formats.source import Source, whole

MOST_CONNECTIONS = 200_000
_HEADER_KEYS = ("nodes", "connections", "triggers", "failures")
_FIRING_KEYS = ("send_done_trigger", "recv_done_trigger")
_ENDS = re.compile(r"([0-9]{1,15})->([0-9]{1,15})")  # As `0->1`.
_START_TIME = re.compile(r"[0-9]{1,20}(\.[0-9]*)?([eE][+]?[0-9]{1,2})?")  # As `0` or `1.5e+6`.
_NEVER = -1
"""The round of a connection that does not start."""
_LINE_FIX = (
    "Write `source->target id N start T size BYTES`, with `trigger N` in place of `start T`."
)
_TRIGGER_FIX = "Write `trigger id N oneshot`, `multishot` or `barrier count M`."
_FAILURE_FIX = "Write `failure switch_type AGG switch_id N link_id M`."


@dataclass(frozen=True, slots=True)
class Connection:
    """A message of `size` bytes between two hosts, and the round in which it starts."""

    source: int
    target: int
    size: int
    round: int


@dataclass(frozen=True, slots=True)
class Failure:
    """A link that is down: uplink number `link` of aggregation switch number `switch`."""

    line: int
    switch: int
    link: int


@dataclass(frozen=True, slots=True)
class Matrix:
    """The connections of a file, its failed links, and whether its `start` times differ."""

    connections: list[Connection]
    failures: list[Failure]
    starts_differ: bool


@dataclass(frozen=True, slots=True)
class _ConnectionLine:
    line: int
    source: int
    target: int
    values: dict[str, int]
    """All values but `start`, by key."""
    start: str
    """The start time as it is written; empty if there is none."""

    def fired_triggers(self) -> list[int]:
        """Return the IDs of the triggers that it fires when it ends."""
        return [self.values[key] for key in _FIRING_KEYS if key in self.values]


@dataclass(slots=True)
class _Trigger:
    """Starts its waiting connections all at once, or if it is `multishot` one at each firing."""

    is_multishot: bool = False
    firings_needed: int = 0
    """A barrier's count. `_connect_triggers` replaces 0 by the number of all its firings."""
    waiting: list[int] = field(default_factory=list)
    """The indices of the connections that wait for it."""
    firings: int = 0

    def fire(self) -> list[int]:
        """Return the indices of the connections that start now."""
        self.firings += 1
        if self.is_multishot:
            return self.waiting[self.firings - 1 : self.firings]  # Empty once all have started.
        return self.waiting if self.firings == self.firings_needed else []


def read_connections(file: Source, hosts: int) -> Matrix:
    """Read a `.cm` file for a fabric with so many `hosts`; raises `InputError` with its errors."""
    rows: list[_ConnectionLine] = []
    triggers: dict[int, _Trigger] = {}
    failures: list[Failure] = []
    announced: dict[str, int] = {}  # The counts in the header.
    for line, words in file.lines():
        key = words[0].lower()
        # `whole` parses an integer, and gives `None` for any other word.
        if key in _HEADER_KEYS and len(words) == 2 and whole(words[1]) is not None:
            announced[key] = int(words[1])
        elif key == "trigger":
            _add_trigger(file, line, words, triggers)
        elif key == "failure":
            failures += _read_failure(file, line, words)
        elif (row := _read_connection(file, line, words, hosts)) is not None:
            rows.append(row)
    file.stop_if_faulty()

    for name, count in (("connections", len(rows)), ("failures", len(failures))):
        if name in announced and announced[name] != count:
            message = f"the file announces {announced[name]} {name} and has {count}"
            file.add_error("import-count", message, "Correct the number, or complete the file.")
    if len(rows) > MOST_CONNECTIONS or not rows:
        message = f"the file has {len(rows)} connections"
        fix = f"Between 1 and {MOST_CONNECTIONS} can be imported."
        file.add_error("import-unsupported", message, fix)
    file.stop_if_faulty()

    known_keys = ("id", "size", "trigger", *_FIRING_KEYS)
    note_unused_keys(key for row in rows for key in row.values if key not in known_keys)

    _connect_triggers(file, rows, triggers)
    connections = [
        Connection(row.source, row.target, size=row.values["size"], round=start_round)
        for row, start_round in zip(rows, _start_rounds(file, rows, triggers), strict=True)
    ]
    start_times = {float(row.start) for row in rows if row.start}
    return Matrix(connections, failures, starts_differ=len(start_times) > 1)


def _read_connection(
    file: Source, line: int, words: list[str], hosts: int
) -> _ConnectionLine | None:
    """Return the connection in a line, or add an error to `file` and return `None`."""
    ends = _ENDS.fullmatch(words[0])
    values = None if ends is None else _values_by_key(words[1:])
    if ends is None or values is None:
        message = f"`{' '.join(words)[:60]}` is not a connection"
        file.add_error("import-syntax", message, _LINE_FIX, line=line)
        return None

    source, target = map(int, ends.groups())
    if max(source, target) >= hosts or source == target:
        message = f"`{words[0]}` does not join two of the hosts 0 to {hosts - 1}"
        file.add_error("import-reference", message, _LINE_FIX, line=line)
        return None

    start = values.pop("start", "")
    integers = {key: int(value) for key, value in values.items()}
    if not integers.get("size"):
        file.add_error("import-syntax", "the size is missing or zero", _LINE_FIX, line=line)
        return None
    return _ConnectionLine(line=line, source=source, target=target, values=integers, start=start)


def _values_by_key(words: list[str]) -> dict[str, str] | None:
    """Read `id 1 size 1000`; return `None` if a value is missing, repeated or not a number."""
    values: dict[str, str] = {}
    index = 0
    while index < len(words):
        key = words[index]
        value = words[index + 1] if index + 1 < len(words) else ""
        is_integer = value.isdecimal() and len(value) <= 15
        is_number = is_integer or (key == "start" and _START_TIME.fullmatch(value) is not None)

        # `addon` has no value, and `msg` (a message on a reused connection) need not have one.
        if key == "addon" or (key == "msg" and not is_number):
            index += 1
        elif is_number and key not in values:
            values[key] = value
            index += 2
        else:
            return None
    return values


def _add_trigger(file: Source, line: int, words: list[str], triggers: dict[int, _Trigger]) -> None:
    """Add the trigger of a line such as `trigger id 1 barrier count 4` to `triggers`."""
    word_after = dict(pairwise(words))
    trigger_id = whole(word_after.get("id", ""))
    count = whole(word_after.get("count", "0"))
    kinds = [word for word in words if word in ("oneshot", "multishot", "barrier")]
    if trigger_id is None or count is None or len(kinds) != 1:
        message = f"`{' '.join(words)[:60]}` is not a trigger"
        file.add_error("import-syntax", message, _TRIGGER_FIX, line=line)
    elif "barrier" in kinds:
        triggers[trigger_id] = _Trigger(firings_needed=count)
    else:
        triggers[trigger_id] = _Trigger(is_multishot="multishot" in kinds)


def _read_failure(file: Source, line: int, words: list[str]) -> Iterable[Failure]:
    """Yield the failure in a line, or add an error to `file`. AGG means an aggregation switch."""
    # The word `failure` is followed by three keys, each with its value.
    values = dict(zip(words[1::2], words[2::2], strict=False))
    switch, link = (whole(values.get(key, "")) for key in ("switch_id", "link_id"))
    if switch is None or link is None or len(words) != 7 or "switch_type" not in values:
        message = f"`{' '.join(words)[:60]}` is not a failure"
        file.add_error("import-syntax", message, _FAILURE_FIX, line=line)
    elif values["switch_type"] != "AGG":
        message = f"failures of {values['switch_type'][:20]} switches are not supported"
        fix = "htsim takes links between AGG and core down; name others in the instance."
        file.add_error("import-unsupported", message, fix, line=line)
    else:
        yield Failure(line, switch, link)


def _connect_triggers(
    file: Source, rows: list[_ConnectionLine], triggers: dict[int, _Trigger]
) -> None:
    """Tell each trigger how many firings it needs, and which connections wait for it."""
    firings = Counter(trigger_id for row in rows for trigger_id in row.fired_triggers())
    for trigger_id, count in firings.items():
        trigger = triggers.setdefault(trigger_id, _Trigger())
        if not trigger.firings_needed:  # Without a count of its own, it waits for all firings.
            trigger.firings_needed = count

    for index, row in enumerate(rows):
        awaited = row.values.get("trigger")
        if awaited is None:
            continue
        if awaited in firings:
            triggers[awaited].waiting.append(index)
        else:
            message = f"nothing fires the trigger {awaited}"
            file.add_error("import-reference", message, _LINE_FIX, line=row.line)
    file.stop_if_faulty()


def _start_rounds(
    file: Source, rows: list[_ConnectionLine], triggers: dict[int, _Trigger]
) -> list[int]:
    """Return the round in which each connection starts, by simulating the triggers."""
    rounds = [_NEVER] * len(rows)
    running = [index for index, row in enumerate(rows) if "trigger" not in row.values]
    current_round = 0
    while running:
        started_next = []
        for index in running:
            rounds[index] = current_round
            for trigger_id in rows[index].fired_triggers():
                started_next += triggers[trigger_id].fire()
        running = started_next
        current_round += 1

    if _NEVER in rounds:
        message = f"{rounds.count(_NEVER)} connections never start, this one first: "
        message += "their triggers form a cycle, or wait for more activations than occur"
        file.stop("import-reference", message, _TRIGGER_FIX, line=rows[rounds.index(_NEVER)].line)
    return rounds
