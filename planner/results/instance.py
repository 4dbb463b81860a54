"""Rebuilds the instance that is embedded in a result."""

from dataclasses import replace
from pathlib import Path

from planner.catalog import get
from planner.loading.validation.validate import folder_reader
from planner.models.base.errors import InputError
from planner.models.base.instance import Instance
from planner.results.records import ResultRecord


def instance_of(result: ResultRecord, data_dir: str | Path | None = None) -> Instance:
    """Return the instance of a result, loading it on first use.

    Data files are read from `data_dir`, or else beside the result file. Raises `InputError` where
    they are missing.
    """
    if result._instance is None or data_dir is not None:
        result._instance = reload_instance(result, data_dir)
    return result._instance


def known_instance(result: ResultRecord) -> Instance | None:
    """Return the instance of a result, `None` where its data files are missing."""
    try:
        return instance_of(result)
    except InputError:
        return None


def question_rows(instance: Instance) -> list[tuple[str, str]]:
    """Return the rows that restate a question: its problem's, or else the instance's summary."""
    hook = get(instance.problem).model.question
    return list(hook(instance) if hook else instance._question())


def reload_instance(result: ResultRecord, data_dir: str | Path | None = None) -> Instance:
    """Return the instance of a result, validated again from its stored data.

    Data files are read from `data_dir`, or else beside the result file. Raises `InputError` as
    loading any instance does.
    """
    sidecars = result._sidecars if data_dir is None else folder_reader(Path(data_dir))
    record = result.instance
    if result.provenance.corrects is not None:  # Its overrides did not change the runs' setup.
        record = record.model_copy(update={"overrides": {}})
    try:
        return record._loaded(sidecars)
    except InputError as error:
        undecoded = [finding for finding in error.findings if finding.code == "file-encoding"]
        if not undecoded:
            raise
        # The result holds the digest of the file's bytes, which the conversion changes.
        fix = f"{undecoded[0].fix} Then solve again, since this result fits only the old file."
        raise InputError([replace(undecoded[0], fix=fix)]) from None
