"""The messages between the planner and its worker process, as length-prefixed pickles.

The worker runs one *method*, a solver's algorithm, for each request. The planner sends a `Setting`
and a `Request`, and perhaps later a `Stop`. The worker replies with any number of `Report` or
`Part` messages, and finally with one `Last`.

Use this format only on the private pipes between a process and its own child: a pickle from
anywhere else could run any code.
"""

import pickle
from collections.abc import Mapping
from dataclasses import dataclass
from typing import IO, Any, Literal

from planner.models.base.artefacts import Plan
from planner.models.base.errors import Finding
from planner.solvers.contract import Answer, Budget, Progress

LOG_END = b"\0end of the request\n"
"""The line that the worker writes to its log at the end of each request."""

_LENGTH_BYTES = 8


@dataclass(frozen=True, slots=True)
class Stop:
    """Asks the worker to stop its current request."""


@dataclass(frozen=True, slots=True)
class Setting:
    """The planner's process environment, which the worker needs before it unpickles the request."""

    python_path: tuple[str, ...]
    """The planner's `sys.path`."""
    folder: str
    """Its working directory."""
    environment: Mapping[str, str]
    began: float
    """When the request began, by the monotonic clock that all processes of a machine share."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """A method and everything it is given."""

    entry: str
    """The function to run, as `package.module:function`.

    It takes the instance and a `Run`, which tracks the budget and receives reports. It returns an
    `Answer`, or is a generator whose values are sent as `Part` messages."""
    instance: Any
    budget: Budget
    """The limits of the solve, such as its time and its target gap."""
    seed: int
    options: Mapping[str, Any]
    previous: Plan | None
    """An earlier plan, from which the method may start."""
    reserve: float
    """Seconds of the time limit that are reserved for verifying the answer."""


@dataclass(frozen=True, slots=True)
class Report:
    """A progress report; `answer` is the new incumbent, or `None` if that has not changed."""

    progress: Progress
    answer: Answer | None


@dataclass(frozen=True, slots=True)
class Part:
    """One value that the request's function has yielded, if that is a generator.

    After all values, the `Last` message holds an empty `Answer`.
    """

    value: Any


FailureKind = Literal["input", "capability", "audit", "backend", "missing", "memory", "crash"]
"""The cause of a failure:

- `input`: the instance or an option is invalid;
- `capability`: the method does not support the instance;
- `audit`: a result failed verification;
- `backend`: any other error that the planner raised, such as the failure of a solver library;
- `missing`: a package could not be imported;
- `memory`: the method ran out of memory;
- `crash`: anything unexpected.
"""


@dataclass(frozen=True, slots=True)
class Failure:
    """Why the method gave no answer."""

    kind: FailureKind
    message: str
    findings: tuple[Finding, ...] = ()
    """The validation errors, for the kind `input`."""


@dataclass(frozen=True, slots=True)
class Last:
    """The final message of a request, with the method's answer or its failure."""

    message: Answer | Failure
    takes_more: bool
    """Whether the worker can take another request."""


def lacking(error: ImportError) -> str:
    """Return the message for a failed import: the package concerned, and how to fix it."""
    package = (error.name or "").partition(".")[0]
    if not package:
        return f"{error}. Repair the installation, or choose another method."

    is_missing = isinstance(error, ModuleNotFoundError)
    advice = "Install" if is_missing else "Reinstall"
    return f"{error}. {advice} the package `{package}`, or choose another method."


def pack(message: object) -> bytes:
    """Return a message as its length followed by its pickle."""
    content = pickle.dumps(message, protocol=pickle.HIGHEST_PROTOCOL)
    return len(content).to_bytes(_LENGTH_BYTES, "big") + content


def receive(stream: IO[bytes]) -> Any:
    """Read the next message; raises `EOFError` when the other side is gone."""
    return pickle.loads(receive_bytes(stream, receive_size(stream)))


def receive_size(stream: IO[bytes]) -> int:
    """Read how long the next message is; raises `EOFError` when the other side is gone."""
    prefix = stream.read(_LENGTH_BYTES)
    if len(prefix) < _LENGTH_BYTES:
        raise EOFError
    return int.from_bytes(prefix, "big")


def receive_bytes(stream: IO[bytes], size: int) -> bytes:
    """Read a message of known size without unpickling it; raises `EOFError` if it is cut short."""
    content = stream.read(size)
    if len(content) < size:
        raise EOFError
    return content
