"""Entry points of vLLM and SGLang. They do nothing unless `PLANNER_REBALANCE` is 1."""

import importlib
import logging
import os
from functools import partial


def _read(setting: str, log: logging.Logger) -> int | None:
    name = f"PLANNER_{setting.upper()}"
    if (text := os.environ.get(name, "").strip()) and not text.isdecimal():
        log.error(f"topoplan: {name}={text!r} is ignored. Use an integer from 0; 1 means on.")
    return int(text) if text.isdecimal() else None


def _register(engine: str) -> None:
    log = logging.getLogger(f"{engine}.topoplan")  # vLLM shows only the loggers below its own.
    try:
        if _read("rebalance", log):
            plugin = importlib.import_module(f"planner.plugins.{engine}")
            settings = ("max_moves", "max_moves_per_gpu", "spread_groups")
            plugin.install(log, **{setting: _read(setting, log) for setting in settings})
    except Exception:
        log.exception(f"topoplan: cannot attach to this version of {engine}, which keeps its EPLB")


register_vllm = partial(_register, "vllm")
register_sglang = partial(_register, "sglang")
