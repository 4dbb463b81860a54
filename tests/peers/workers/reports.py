"""Runs a function on each file of the command line, and writes what it returns beside the file."""

import json
import os
import sys
import traceback
from pathlib import Path


def in_fork(function, *arguments):
    """Return what a function returns, as JSON data, without keeping any state that it changes."""
    reader, writer = os.pipe()
    if not os.fork():
        try:
            outcome = {"value": function(*arguments)}
        except BaseException:
            outcome = {"error": traceback.format_exc()}
        with os.fdopen(writer, "w", encoding="utf-8") as pipe:
            json.dump(outcome, pipe)
        os._exit(0)
    os.close(writer)
    with os.fdopen(reader, encoding="utf-8") as pipe:
        outcome = json.load(pipe)
    os.wait()
    if "error" in outcome:
        raise RuntimeError(outcome["error"])
    return outcome["value"]


def report_each(function):
    """Write FILE.report as JSON; it holds only `error` if the function raised."""
    for name in sys.argv[1:]:
        try:
            found = in_fork(function, Path(name))
        except RuntimeError as error:
            found = {"error": str(error)}
        Path(f"{name}.report").write_text(json.dumps(found), encoding="utf-8")
