"""Precedence between the phases of jobs: each starts when the previous one of its job ends."""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray


class PhaseOrder:
    """The order in which subflows start, given the job and the phase of each.

    Phases are numbered job by job, and within a job in the order in which they run. The methods
    take and return indices of subflows.
    """

    def __init__(self, job: IntArray, phase: IntArray) -> None:
        # Renumbering skips the phases without subflows.
        _, first_subflow, self._phase = np.unique(phase, return_index=True, return_inverse=True)
        job_of_phase = job[first_subflow]
        self._has_successor = np.diff(job_of_phase, append=-1) == 0

    def first(self) -> IntArray:
        """Return the subflows of each job's first phase."""
        has_predecessor = np.roll(self._has_successor, 1)
        return np.flatnonzero(~has_predecessor[self._phase])

    def next_start(self, running: IntArray, due: FloatArray) -> float:
        """Return when the next phase starts, if each running subflow completes when it is `due`."""
        phase_end = np.full(len(self._has_successor), -np.inf)
        np.maximum.at(phase_end, self._phase[running], due)
        is_awaited = self._has_successor & np.isfinite(phase_end)
        return float(phase_end[is_awaited].min(initial=np.inf))

    def released(self, completed: IntArray, running: IntArray) -> IntArray:
        """Return the subflows that start once `completed` have ended, while `running` go on."""
        has_ended = np.zeros_like(self._has_successor)
        has_ended[self._phase[completed]] = True
        has_ended[self._phase[running]] = False

        releases = has_ended & self._has_successor
        if not releases.any():
            return running[:0]
        return np.flatnonzero(np.roll(releases, 1)[self._phase])
