"""`planner check`: validates and summarises an instance, or a cluster or model description."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from planner.cli import show
from planner.cli.kinds import explaining_wrong_files
from planner.cli.options import FILE, set_option, verb

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.models.descriptions.cluster import Cluster
    from planner.models.descriptions.transformer import Transformer


@verb("check", "fabric.yaml")
@click.argument("file", type=FILE)
@set_option
@click.option(
    "--expanded",
    is_flag=True,
    help="Print the instance with GPU, cluster and model names expanded to their values.",
)
def command(*, file: Path, overrides: tuple[str, ...], expanded: bool, as_json: bool) -> None:
    """Validate an instance file and summarise it.

    FILE may also describe a cluster or a model, or be a Hugging Face config.json. All errors are
    listed at once, each with its code, location and a suggested fix. Quantities are shown as they
    were parsed, and warnings about the input go to stderr. Nothing is solved.
    """
    from planner.api.check import checked
    from planner.models.base.instance import Instance

    with explaining_wrong_files(instances=[file]):
        loaded = checked(file, overrides)

    if expanded:
        _print_expanded(loaded, as_json=as_json)
    elif isinstance(loaded, Instance):
        _print_instance(loaded, as_json=as_json)
    else:
        _print_description(loaded, as_json=as_json)

    if isinstance(loaded, Instance):
        _print_warnings(loaded)


def _print_warnings(instance: "Instance") -> None:
    from planner.results.run_warnings import input_warnings

    if warnings := input_warnings(instance):
        from planner.results.field_names import names_in  # Slow to import, and seldom needed.

        for warning in names_in(instance).messages(warnings):
            show.note(f"warning: {warning}")


def _print_expanded(loaded: "Instance | Cluster | Transformer", *, as_json: bool) -> None:
    from planner.formats.yaml_writer import instance_text
    from planner.models.base.instance import Instance

    if isinstance(loaded, Instance):
        data = loaded.expanded_data()
    else:
        data = {"kind": loaded.kind} | loaded.model_dump(mode="json", exclude_defaults=True)
    if as_json:
        show.document(data)
    else:
        show.line(instance_text(data).rstrip())


def _print_description(loaded: "Cluster | Transformer", *, as_json: bool) -> None:
    from planner.loading.validation.figures import figures

    if as_json:
        head = {"ok": True, "kind": loaded.kind, "name": loaded.name, "summary": loaded.summary()}
        size_fields = ("gpus",) if loaded.kind == "cluster" else ("parameters", "active_parameters")
        sizes = {name: getattr(loaded, name) for name in size_fields}
        show.document(head | sizes | {"quantities": figures(loaded)})
    else:
        show.wrapped(loaded.summary(), "ok: ")
        show.facts(figures(loaded).items())


def _print_instance(instance: "Instance", *, as_json: bool) -> None:
    from planner.loading.validation.figures import figures, written_figures

    # A problem need not define a summary of its instances.
    summarise = getattr(instance, "summary", None)
    summary = summarise() if callable(summarise) else f"{instance.problem} `{instance.name}`"

    if as_json:
        show.document(
            {
                "ok": True,
                "problem": instance.problem,
                "name": instance.name,
                "schema_version": instance.schema_version,
                "sha256": instance.sha256(),
                "summary": summary,
                "quantities": figures(instance),
            }
        )
    else:
        show.wrapped(summary, "ok: ")
        show.facts(written_figures(instance).items())
