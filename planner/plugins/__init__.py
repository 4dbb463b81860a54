"""Plug-ins that replace the expert-parallel load balancer (EPLB) of vLLM and SGLang.

The engines load these entry points at start-up. They do nothing unless `PLANNER_REBALANCE` is 1.
"""

import importlib
import logging
import os
from functools import partial


def _read(setting: str, log: logging.Logger) -> int | None:
    """Return the integer in the variable `PLANNER_<SETTING>`; `None` if it is unset or invalid."""
    name = f"PLANNER_{setting.upper()}"
    text = os.environ.get(name, "").strip()
    if text.isdecimal():
        return int(text)
    if text:
        log.error(f"topoplan: {name}={text!r} is ignored. Use an integer from 0; 1 means on.")
    return None


def _register(engine: str) -> None:
    log = logging.getLogger(f"{engine}.topoplan")  # vLLM shows only the loggers below its own.
    try:
        if _read("rebalance", log):
            plugin = importlib.import_module(f"planner.plugins.{engine}")
            settings = ("max_moves", "max_moves_per_gpu", "spread_groups")
            plugin.install(log=log, **{setting: _read(setting, log) for setting in settings})
    except Exception:
        log.exception(f"topoplan: cannot attach to this version of {engine}, which keeps its EPLB")


register_vllm = partial(_register, "vllm")
register_sglang = partial(_register, "sglang")
