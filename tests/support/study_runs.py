"""Processes and Dask clusters on loopback, for tests that run studies."""

import contextlib
import subprocess
import sys
import time

import pytest

QUIET_DASK = pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")


def table(run):
    return run.to_frame().drop(columns="seconds").to_csv()


def until(condition):
    for _ in range(3000):
        if condition():
            return
        time.sleep(0.02)
    pytest.fail("it never happened")


@contextlib.contextmanager
def process(*words):
    command = [sys.executable, "-m", *map(str, words)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as child:
        try:
            yield child
        finally:
            child.kill()


def local_cluster(workers, port=0):
    """Return a cluster in this process, with one thread for each worker."""
    from distributed import LocalCluster

    loopback = {"protocol": "tcp://", "host": "127.0.0.1", "dashboard_address": "127.0.0.1:0"}
    return LocalCluster(
        n_workers=workers,
        threads_per_worker=1,
        processes=False,
        scheduler_port=port,
        worker_dashboard_address="127.0.0.1:0",
        **loopback,
    )
