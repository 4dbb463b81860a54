"""`planner serve`: starts the web interface and the HTTP API."""

import contextlib
import os
import threading
from pathlib import Path
from typing import Any

import click

from planner.cli import show
from planner.cli.options import FILE, Limit, verb

MAX_TOKEN_FILE_BYTES = 2**20


def _parse_size(text: str) -> float:
    """Return the bytes of a size such as `4GB`; click uses this as the type of an option."""
    from planner.models.base.quantities import SIZE, parse

    with contextlib.suppress(ValueError):
        if (size := parse(text, SIZE)) > 0:
            return size
    raise click.BadParameter("give a positive size with its unit, such as 4GB or 512MiB.")


# `verb` makes this a subcommand, and adds the option `--json` (`as_json`). The arguments after the
# name are the examples on the help page.
@verb("serve", "--open", "--host 0.0.0.0 --token-file token --data /srv/topoplan")
@click.option("--open", "opens_browser", is_flag=True, help="Open the page in a browser.")
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    metavar="N",
    help="Port to listen on; 8650 by default, 0 for any free port.",
)
@click.option(
    "--data",
    type=FILE,
    metavar="DIR",
    help="Job folder; by default topoplan in $XDG_DATA_HOME or ~/.local/share.",
)
@click.option(
    "--host",
    metavar="ADDRESS",
    help="Address to listen on; any but the default 127.0.0.1 needs a token.",
)
@click.option("--token-file", type=FILE, help="File with the token that every request must send.")
@click.option(
    "--allow-host",
    "names",
    multiple=True,
    metavar="NAME",
    help="Also accept this host name, such as a reverse proxy's; repeatable.",
)
@click.option(
    "--max-time",
    type=Limit("time"),
    metavar="TIME",
    help="Maximum time limit of a solve or study case; 1 h by default.",
)
@click.option(
    "--max-memory",
    type=_parse_size,
    metavar="SIZE",
    help="Memory limit of a solve, study case or request, such as 4GB (Linux); none by default.",
)
@click.option(
    "--keep-jobs",
    "kept_jobs",
    type=click.IntRange(1),
    metavar="N",
    help="Finished jobs to keep, besides pinned ones; 500 by default.",
)
@click.option(
    "--keep-size",
    "kept_bytes",
    type=_parse_size,
    metavar="SIZE",
    help="Their total; 2GB by default.",
)
@click.option(
    "-j",
    "--workers",
    type=click.IntRange(1, 1024),
    metavar="N",
    help="Concurrent long solves; by default half the number of cores.",
)
@click.option("--cluster", metavar="ADDRESS", help="Run studies on this Dask scheduler.")
def command(
    *,
    opens_browser: bool,
    data: Path | None,
    token_file: Path | None,
    as_json: bool,
    **options: Any,
) -> None:
    """Start the web interface and the HTTP API.

    Ctrl-C stops the server. Jobs are stored, and unfinished ones resume at the next start.
    """
    import webbrowser

    from planner.loading.documents.files import read_text
    from planner.service import audit
    from planner.service.server import opened
    from planner.service.settings import Settings

    data = data or Path(os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share", "topoplan")
    token = None if token_file is None else read_text(token_file, MAX_TOKEN_FILE_BYTES).strip()

    # The other options are named after fields of `Settings`, which supplies their defaults.
    given = {name: value for name, value in options.items() if value is not None}
    settings = Settings(data=data, token=token, **given)

    # `audit.to_stderr` writes the log, in which it masks the token.
    with contextlib.suppress(KeyboardInterrupt), audit.to_stderr(token), opened(settings) as server:
        server.keep_warm()  # Starts worker processes now, and keeps them while they are idle.
        if as_json:
            show.document({"url": server.url, "data": str(data)})
        else:
            show.line(f"topoplan is at {server.url}")
            show.note(f"Jobs are stored in {data}. Ctrl-C stops the server.")
            if token is not None:
                show.note("In a browser, enter any user name, and the token as the password.")
        if opens_browser:
            threading.Thread(target=webbrowser.open, args=(server.url,), daemon=True).start()
        server.answer()  # Serves requests until it is stopped.
