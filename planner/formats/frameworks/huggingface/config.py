"""Reads a model from its `config.json`, its folder or its repository on the Hugging Face Hub.

    {"model_type": "llama", "hidden_size": 4096, "num_hidden_layers": 32, ...}

This module finds or downloads the file. `planner.models.descriptions.hf_config` interprets it.
"""

import importlib
import logging
import re
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.accounting import note_unused_keys
from planner.formats.frameworks.huggingface.model import with_checkpoint
from planner.loading import load_document
from planner.loading.words import shorten
from planner.models.base.errors import refuse
from planner.models.base.sidecar import is_document

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer

INPUT_ERRORS = {
    "hub-unavailable": (
        "The `config.json` of a repository cannot be fetched from the Hugging Face Hub.",
        "a gated repository without a token",
        "Follow the message, or download the file and give its path.",
    ),
}

FILE = "config.json"
REPOSITORY = re.compile(r"\w[\w.-]*/\w[\w.-]*", re.ASCII)


def name_of(source: Path) -> str:
    """Return what to call the model of a file, a folder or a repository."""
    if source.name.lower() == FILE:
        name = source.resolve().parent.name
    else:
        name = source.stem if is_document(source.name) else source.resolve().name
    return re.sub(r"[^\w.-]+", "_", name)[:100] or "model"


def read_model(source: Path) -> "tuple[Transformer, list[str], int | None]":
    """Return the shape, the notes on the file, and the longest sequence that the model takes."""
    from planner.loading.shared.description_files import read_description
    from planner.models.descriptions.hf_config import is_hf_config, longest_sequence, unread_keys
    from planner.models.descriptions.transformer import Transformer

    document = load_document(_local_file(source))
    described, shape = read_description(document, Transformer)

    # Unread keys get no warning, since every config.json has some, such as `bos_token_id`.
    if is_hf_config(document.data):
        note_unused_keys(unread_keys(document.data), is_warning=False)

    max_sequence = shape.positions or longest_sequence(document.data)
    return shape, list(described.notes), max_sequence


def read_checkpoint(source: str | Path) -> "Transformer":
    """Return the shape in a file, folder or repository, with the place of its weights."""
    path = Path(source)
    shape, notes, _ = read_model(path)
    for note in notes:
        logging.getLogger(__name__).warning("%s", note)

    # The weights are in the folder of a config.json. A file of another name tells nothing of them.
    place = path.parent if path.name == FILE else source
    if is_document(str(place)):
        return shape
    return with_checkpoint(shape, place)


def _local_file(source: Path) -> Path:
    """Return the file to read; a repository id has its `config.json` downloaded."""
    if source.is_dir():
        return source / FILE

    # A mistyped path must not be sent to the Hub.
    is_path = source.exists() or source.parent.exists() or is_document(source.name)
    if is_path or not REPOSITORY.fullmatch(source.as_posix()):
        return source
    return _download(source.as_posix())


def _download(repository: str) -> Path:
    """Return the `config.json` of a repository, in the cache of `huggingface_hub`."""
    try:
        hub = importlib.import_module("huggingface_hub")
    except ImportError:
        message = f"`{repository}` is not a file, and a repository id needs `huggingface_hub`"
        fix = "Install the extra `hub`: pip install '.[hub]' in the repository; or give the file."
        raise refuse("hub-unavailable", message, fix) from None

    try:
        return Path(hub.hf_hub_download(repository, FILE))
    except Exception as error:  # Its errors and those of its HTTP client have no common base.
        reason = shorten(" ".join(str(error).split()), 200)
        message = f"{FILE} of `{repository}` cannot be fetched ({reason})"
        fix = (
            "Check the id and the connection; for a gated model run `hf auth login`. "
            "Or download the file and give its path."
        )
        raise refuse("hub-unavailable", message, fix) from None
