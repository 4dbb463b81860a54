"""The dummy problem, with methods whose failure is selected by an instance's first number."""

import ctypes
import os
import signal
import time
from dataclasses import replace
from pathlib import Path

from planner_dummy import entry, solvers
from planner_dummy.solvers import methods

from planner.solvers.contract import Choice, Method

PROBLEM = replace(entry.PROBLEM, solvers="moody")
METHODS = (
    Method(
        name="moody",
        proves="heuristic",
        summary="Sorts, or not.",
        entry="moody:solve",
        isolated=True,
        options={"log": "File with a line for each call.", "pause": "Seconds to wait."},
    ),
    *(replace(each, uses_seed=each.name == "draw") for each in solvers.METHODS),
    Method(
        name="follower",
        proves="exact",
        summary="Sorts after `first`, or not.",
        entry="moody:follow",
        isolated=True,
        follows=lambda instance: instance.values[0] in FOLLOWED,
    ),
)
FOLLOWED = SORTS, RAISES, CRASHES, HANGS = 2000, 2001, 2002, 2003


def choose(instance):
    return (
        Choice("first", "it is quick")
        if instance.values[0] in FOLLOWED
        else solvers.choose(instance)
    )


SOLVER = replace(solvers.SOLVER, methods=METHODS, choose=choose)


def follow(instance, run):
    mood = instance.values[0]
    if mood == RAISES:
        raise RuntimeError("not today")
    if mood == CRASHES:
        os.kill(os.getpid(), signal.SIGSEGV)
    if mood == HANGS:
        ctypes.PyDLL(None).sleep(600)
    return methods.sort(instance, run)


def solve(instance, run):
    mood, log = int(instance.values[0]), Path(run.options["log"])
    with log.open("a") as file:
        file.write(f"{mood} {os.getpid()}\n")
    time.sleep(run.options.get("pause", 0))
    if mood in (1008, 1009):  # Has a plan at first, and crashes or hangs when it is to go on.
        mood = 1007 if run.previous is None else mood - 7
    if mood in (1005, 1007):
        run.report("solve", answer=methods.first(instance, run))
    if mood == 1010:  # Hangs after a plan with a bound that does not hold.
        wrong = methods.sort(instance, run).certificate.model_copy(update={"value": 1e6})
        run.report("solve", answer=replace(methods.first(instance, run), certificate=wrong))
    if mood == 1001 or (mood == 1006 and log.read_text().split()[::2].count("1006") == 1):
        os.kill(os.getpid(), signal.SIGSEGV)
    if mood in (1002, 1005, 1010):
        ctypes.PyDLL(None).sleep(600)  # Holds the interpreter.
    if mood == 1003:
        os._exit(7)
    if mood == 1004:
        bytearray(2**62)
    if mood in (1011, 1012):  # Both wait while the file `hold` lies beside the log.
        # 1012 finds the best plan without a proof, but only a poor one when it is to go on.
        if mood == 1012 and run.previous is None:
            run.report("solve", answer=replace(methods.sort(instance, run), certificate=None))
        else:
            run.report("solve", answer=methods.first(instance, run))
        while log.with_name("hold").exists():
            if run.stopping():
                return replace(run.incumbent, stopped_by=run.stopping())
            time.sleep(0.01)
    if mood == 1007 and run.previous is None:
        while not run.stopping():
            time.sleep(0.01)
        return replace(run.incumbent, stopped_by=run.stopping())
    return methods.sort(instance, run)
