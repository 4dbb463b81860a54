"""`planner serve`: the planner in a browser, and over HTTP."""

import contextlib
import os
import threading
from pathlib import Path
from typing import Any

import click

from planner.cli import show
from planner.cli.options import FILE, Limit, verb


@verb("serve", "--open", "--host 0.0.0.0 --token-file token --data /srv/topoplan")
@click.option("--open", "opens", is_flag=True, help="Open the page in a browser.")
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    metavar="N",
    help="Port to listen on; 8650 if not given, 0 for any that is free.",
)
@click.option(
    "--data",
    type=FILE,
    metavar="DIR",
    help="Where jobs are kept; ~/.local/share/topoplan if not given.",
)
@click.option("--host", metavar="ADDRESS", help="Listen there, not on 127.0.0.1; needs a token.")
@click.option("--token-file", type=FILE, help="File with the token that every request must bring.")
@click.option(
    "--allow-host",
    "names",
    multiple=True,
    metavar="NAME",
    help="A further name of the server, such as that of a reverse proxy.",
)
@click.option(
    "--max-time",
    type=Limit("time"),
    metavar="TIME",
    help="Longest time limit of a solve or a case; 1 h if not given.",
)
@click.option(
    "-j",
    "--workers",
    type=click.IntRange(1, 1024),
    metavar="N",
    help="Solves at once; half of the cores if not given.",
)
def command(
    *, opens: bool, data: Path | None, token_file: Path | None, as_json: bool, **more: Any
) -> None:
    """Serve a page and an HTTP API that check, solve and compare.

    Ctrl-C ends it. Jobs are kept: those that have not ended go on after the next start.
    """
    import webbrowser

    from planner.loading.documents.files import read_text
    from planner.service.server import opened
    from planner.service.settings import Settings

    data = data or Path(os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share", "topoplan")
    token = None if token_file is None else read_text(token_file, 2**20).strip()
    given = {name: value for name, value in more.items() if value is not None}
    settings = Settings(data=data, token=token, **given)
    with contextlib.suppress(KeyboardInterrupt), opened(settings) as server:
        server.keep_warm()
        if as_json:
            show.document({"url": server.url, "data": str(data)})
        else:
            show.line(f"topoplan is at {server.url}")
            show.note(f"Jobs are kept in {data}. Ctrl-C ends the server.")
            if token is not None:
                show.note("In a browser give any user name, and the token as the password.")
        if opens:
            threading.Thread(target=webbrowser.open, args=(server.url,), daemon=True).start()
        server.answer()
