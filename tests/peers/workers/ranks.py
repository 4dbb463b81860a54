"""Runs a function on several ranks of this machine, on its CPU."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

import torch
from torch import distributed
from torch.multiprocessing import start_processes


def run_ranks(function, ranks, *arguments, backend="gloo"):
    """Call `function` in a process per rank; raises if one of them does."""
    with TemporaryDirectory() as folder:
        store = (Path(folder) / "store").as_uri()
        given = (ranks, store, backend, function, arguments)
        # A fork has what is imported already, which takes longer than all the rest.
        start_processes(_run, given, nprocs=ranks, start_method="fork")


def _run(rank, ranks, store, backend, function, arguments):
    torch.set_num_threads(1)
    _use_one_thread_per_group()
    os.environ |= {"RANK": str(rank), "LOCAL_RANK": str(rank), "WORLD_SIZE": str(ranks)}
    distributed.init_process_group(backend, init_method=store, rank=rank, world_size=ranks)
    function(*arguments)
    distributed.destroy_process_group()


def _use_one_thread_per_group():
    """Avoid a data race in PyTorch 2.13, which corrupts the heap.

    Both threads of a gloo group store the name of their last collective in one string, without a
    lock. Two coalesced all-gathers that end together can abort the rank.
    """
    gloo = distributed.ProcessGroupGloo
    construct = gloo.__init__

    def with_one_thread(group, store, rank, size, timeout, enable_reconfigure=False):
        assert not enable_reconfigure  # Newer PyTorch passes this argument.
        options = gloo._Options()
        options._devices = [gloo.create_device(interface="lo")]
        options._timeout = timeout
        options._threads = 1
        construct(group, store, rank, size, options)

    gloo.__init__ = with_one_thread
