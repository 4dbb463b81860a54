"""Where a server listens and keeps its jobs, and what it takes at most."""

from dataclasses import dataclass, field
from pathlib import Path

from planner.solvers.resources import cores


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Times are in seconds, sizes in bytes."""

    data: Path
    """The folder of the stored jobs and studies."""
    host: str = "127.0.0.1"
    port: int = 8650
    token: str | None = field(default=None, repr=False)
    names: tuple[str, ...] = ()
    """Further names under which it is reached, such as that of a reverse proxy."""
    workers: int = field(default_factory=lambda: max(1, cores() // 2))
    """Long solves at once, and cases of a study at once; short jobs have slots of their own."""
    cluster: str | None = None
    """The address of the Dask scheduler whose workers solve the cases of studies."""
    max_time: float = 3600.0
    """The longest time limit that a solve or a case may ask for."""
    max_memory: float | None = None
    """The memory limit of each worker process."""
    errand_time: float = 30.0
    """The time limit of a computation for which a request waits, such as a check or a plot."""
    body: int = 10_000_000
    """The size limit of a request."""
    queue: int = 100
    """Jobs that may wait."""
    cases: int = 10_000
    """Cases that a study may have."""
    streams: int = 50
    """Event streams that may be open."""
    kept_jobs: int = 500
    kept_bytes: float = 2_000_000_000
    """Beyond this size, or beyond `kept_jobs`, the oldest finished jobs are removed."""

    @property
    def time(self) -> float:
        """The time limit of a solve or a case that names none."""
        return min(60.0, self.max_time)
