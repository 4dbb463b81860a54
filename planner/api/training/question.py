"""The arguments of `train` as an instance of `heterogeneous_training` in the shared form."""

import logging
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, cast

from pydantic import TypeAdapter, ValidationError

from planner.api.sources import InstanceSource, result_of, stored_result
from planner.api.training.summary.assumptions import assumptions
from planner.formats.frameworks.huggingface import config as hf_config
from planner.formats.yaml_writer import InstanceData, instance_text
from planner.loading import load_document, load_instance
from planner.loading.changes.overrides import Overrides, parse_overrides
from planner.loading.changes.written import for_result, unabridged
from planner.loading.documents.paths import format_path
from planner.loading.shared.gpus import Gpus, check_precision, cluster_of, read_gpus, resized
from planner.loading.shared.sources import catalog_entry, named_cluster, read_cluster_file
from planner.loading.validation.notes import without_notes
from planner.loading.words import quote
from planner.models.base.errors import Finding, InputError, refuse
from planner.models.base.sidecar import is_document
from planner.models.descriptions import names
from planner.models.descriptions.catalog import model_catalog, model_fields_of
from planner.models.descriptions.cluster import Cluster, Price, cluster_fields_of
from planner.models.descriptions.job import Framework, Optimizer, Precision, Tokens
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.validation.issues import MAX_BATCH
from planner.results.result import Result
from planner.solvers.heterogeneous_training.search.layouts.alternatives import SIMPLICITY_MARGIN

ModelSource = Transformer | str | Path
ClusterSource = Cluster | str | Path
Prices = float | str | Mapping[str, float]

SIMPLEST = ("search.simplest_within", SIMPLICITY_MARGIN)

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Question:
    """The data of an instance, before `overrides`."""

    data: Mapping[str, Any]
    overrides: Overrides
    gpus: Sequence[Gpus]
    """What the cluster was made from; empty if the user described it."""
    price: float | Mapping[str, float] | None = None
    """The `price` of every pool."""
    model_argument: str | None = None
    """The name or file that the user gave."""
    cluster_argument: str | None = None
    """Likewise."""
    measurements_argument: str | None = None
    """Likewise."""
    site: Mapping[str, Any] | None = None
    """The user's cluster, if `gpus` gives the size of one of its pools."""

    @property
    def changes(self) -> list[tuple[str, Any]]:
        """The overrides as pairs of path and value."""
        return [(format_path(path), value) for path, value in parse_overrides(self.overrides)]

    def instance(self) -> HeterogeneousTraining:
        """Return the validated instance; raises `InputError`."""
        prices = [] if self.price is None else [("cluster.pools[*].price", self.price)]
        overrides = [*prices, *self.changes]
        try:
            loaded = load_instance(self.data, overrides=overrides, folder=Path())
        except InputError as error:
            raise InputError(
                replace(x, file="--price", path="") if prices and x.path.endswith(".price") else x
                for x in error.findings
            ) from None
        if not isinstance(loaded, HeterogeneousTraining) or loaded.cost_model != 2:
            message = "`train` plans a `model` of `heterogeneous_training` under cost model 2"
            fix = "Leave out this change, or save the instance and give it to `planner solve`."
            raise refuse("choice-unsupported", message, fix, path="--set")
        return loaded

    @property
    def has_usual_nodes(self) -> bool:
        """Whether `gpus` alone says what the nodes are."""
        changed = {path[0] for path, _ in parse_overrides(self.overrides)}
        return bool(self.gpus) and not self.site and not changed & {"cluster", "clusters"}

    def on(self, gpus: Sequence[Gpus]) -> "Question":
        """Return the same job on other GPUs."""
        cluster = resized(self.site, gpus) if self.site else cluster_of(gpus)
        return replace(self, data={**self.data, "cluster": cluster}, gpus=gpus)

    def with_measurements(self, source: InstanceSource | Result | None) -> "Question":
        """Return the question with the `measurements` of a result or an instance added."""
        if source is None:
            return self
        file = str(source) if isinstance(source, str | Path) else None
        source = result_of(file) if file and stored_result(Path(file)) else source
        holder = load_instance(source.instance if isinstance(source, Result) else source)
        if not (runs := holder.data().get("measurements")):
            fix = "Give the result of `planner measured`, or an instance with `measurements`."
            raise refuse(
                "missing-key", f"{quote(file or holder.name)} has none", fix, "measurements"
            )
        earlier = [run for run in self.data.get("measurements", ()) if run not in runs]
        data = {**self.data, "measurements": earlier + runs}
        return replace(self, data=data, measurements_argument=file)

    def simplest(self) -> "Question":
        """Return the question for the simplest plan that is nearly as fast as the fastest."""
        return replace(self, overrides=[SIMPLEST, *self.changes])

    def with_job(self, fields: Mapping[str, Any]) -> "Question":
        """Return the question with other values for some fields of `job`."""
        replaced = {(part, name) for part in ("job", "training") for name in fields}
        kept = [
            (format_path(path), value)
            for path, value in parse_overrides(self.overrides)
            # Another framework has other layouts to choose from.
            if path[:2] not in replaced and not (path[0] == "search" and "framework" in fields)
        ]
        job = {**self.data["job"], **fields}
        return replace(self, data={**self.data, "job": job}, overrides=kept)


def job_fields(
    *,
    batch: int,
    sequence: int,
    precision: Precision = "bf16",
    framework: Framework | None = None,
    tokens: float | str | None = None,
    lora: int | None = None,
    qlora: int | None = None,
    optimizer: Optimizer | None = None,
) -> dict[str, Any]:
    """Return the field `job` for the arguments of `train`; raises `InputError`."""
    if lora is not None and qlora is not None:
        fix = "Keep one: --qlora is --lora on 4-bit frozen weights."
        raise refuse("one-of", "both --lora and --qlora are given", fix)
    rank = lora if qlora is None else qlora
    fields = {
        "sequence": sequence,
        "global_batch": batch,
        "precision": precision,
        "framework": framework,
        "tokens": None if tokens is None else read_tokens(tokens),
        "adapter": None if rank is None else {"rank": rank},
        "frozen_precision": None if qlora is None else "nf4",
        "optimizer": optimizer,
    }
    return {name: value for name, value in fields.items() if value is not None}


def question(
    model: ModelSource,
    gpus: str | Mapping[str, int] | None,
    cluster: ClusterSource | None,
    job: Mapping[str, Any],
    overrides: Overrides,
    price: Prices | None = None,
) -> Question:
    """Return the question for a model, its machines and the fields of `job`."""
    if gpus is None and cluster is None:
        fix = "Give either --gpus, as in `--gpus H100:64`, or `--cluster site.yaml`."
        raise refuse("one-of", "no GPUs are given", fix)
    _check_batch(job["global_batch"], job["sequence"])
    kinds = [] if gpus is None else read_gpus(gpus)
    check_precision(kinds, job["precision"])
    data: dict[str, Any] = {
        "problem": "heterogeneous_training",
        "schema_version": 2,
        "name": model_name(model),
        **({"cluster": cluster_of(kinds)} if cluster is None else _cluster_fields(cluster)),
        "model": _model(model),
        "job": dict(job),
    }
    posed = Question(
        data,
        overrides,
        kinds,
        price=None if price is None else read_prices(price),
        model_argument=str(model) if isinstance(model, str | Path) else None,
        cluster_argument=str(cluster) if isinstance(cluster, str | Path) else None,
    )
    if kinds and cluster is not None:
        site = data["cluster"]
        posed = replace(posed, site={"base": site} if isinstance(site, str) else site).on(kinds)
    others = [change for change in posed.changes if not change[0].startswith("measurements")]
    if others != posed.changes:
        # Runs given with --set belong to this question, not to the variants that advice solves.
        with without_notes():
            runs = posed.instance().data().get("measurements", [])
        posed = replace(posed, overrides=[*others, ("measurements", runs)])
    return posed


def _check_batch(batch: object, sequence: object) -> None:
    """Refuse a batch that is probably counted in tokens."""
    if isinstance(batch, int) and isinstance(sequence, int) and batch > MAX_BATCH and sequence > 0:
        sequences = max(round(batch / sequence), 1)
        message = f"the batch counts sequences, at most {MAX_BATCH:,}, and {batch:,} are given"
        fix = f"For {batch:,} tokens in sequences of {sequence:,}, give {sequences}."
        raise refuse("training-too-large", message, fix, path="batch")


def _model(model: ModelSource) -> str | dict[str, Any]:
    """Return the field `model`; a file is copied into it."""
    if isinstance(model, Transformer):
        return _fields(model)
    if name := _catalog_name(model):
        if names.has_unknown_release(str(model), name, model_catalog()):
            log.warning(
                "%s is read as `%s`. Releases may differ in RoPE and other settings: for a launch "
                "file, give the model's config.json.",
                quote(str(model)),
                name,
            )
        return str(model)  # The TRL export needs the repository or variant, such as `-instruct`.
    try:
        return _fields(hf_config.read_checkpoint(model))
    except InputError as error:
        raise InputError(map(_for_train, error.findings)) from None


def _for_train(finding: Finding) -> Finding:
    """Return an error of a `config.json` with a fix that needs no instance file."""
    if "`model: {" not in finding.fix:
        return finding
    return replace(finding, fix=f"{finding.fix} `train` takes a YAML file with these fields.")


def model_name(model: ModelSource) -> str:
    """Return what the instance for a model is called; raises `InputError` for an unknown name."""
    if isinstance(model, Transformer):
        return model.name or "model"
    return _catalog_name(model) or hf_config.name_of(Path(model))


def _catalog_name(model: str | Path) -> str | None:
    """Return the entry of the catalog that is meant, or `None` for a file or a repository."""
    if not isinstance(model, str) or is_document(model):
        return None
    is_known = len(names.matches(model, model_catalog())) == 1
    if _exists(model) and (not is_known or _exists(Path(model) / hf_config.FILE)):
        return None
    if "/" in model:
        # A repository that the catalog knows needs no download; a mistyped path is no name.
        is_path = _exists(Path(model).parent) or model.count("/") > 1
        if is_path or not is_known:
            return None
    return cast("str", catalog_entry(_model_fields, model)["name"])


def _model_fields(name: object) -> dict[str, Any]:
    otherwise = "give the model's config.json"
    code = "architecture-unknown"
    return model_fields_of(
        names.find(name, model_catalog(), code=code, what="model", otherwise=otherwise)
    )


def _exists(path: str | Path) -> bool:
    return os.path.exists(path)  # noqa: PTH110  `Path.exists` raises for a name that is too long.


def _fields(described: Transformer | Cluster) -> dict[str, Any]:
    return {"kind": described.kind, **described.model_dump(mode="json", exclude_unset=True)}


def _cluster_fields(cluster: ClusterSource) -> dict[str, Any]:
    """Return `cluster` and any `measurements`; a file is copied, so that they stand alone."""
    if isinstance(cluster, Cluster):
        return {"cluster": _fields(cluster)}
    if isinstance(cluster, str) and not is_document(cluster) and not _exists(cluster):
        if "base" not in (named := named_cluster(cluster)):
            return {"cluster": named}
        name: str = catalog_entry(cluster_fields_of, named["base"])["name"]
        return {"cluster": named | {"base": name} if "nodes" in named else name}
    document = load_document(cluster)
    given = document.data if isinstance(document.data, Mapping) else {}
    if given.get("problem") == "heterogeneous_training" and "clusters" in given:
        # An instance, as `import training-runs` writes it with the fitted constants.
        values = load_instance(cluster).data()
        links = {"links": values["links"]} if "links" in values else {}
        runs = {"measurements": values["measurements"]} if "measurements" in values else {}
        return {"cluster": {"pools": values["clusters"], **links}, **runs}
    document, _ = read_cluster_file(cluster, Cluster, document)
    return {"cluster": dict(document.data)}


def read_tokens(tokens: float | str) -> float:
    """Return a number of tokens such as `15T`, `300B` or `15e12`; raises `InputError`."""
    try:
        return TypeAdapter(Tokens).validate_python(tokens)
    except ValidationError:
        message = f"{quote(str(tokens))} is no number of tokens from 1 to 1e15"
        fix = "Write it as in 15T, 1.4T, 300B or 15e12."
        raise refuse("out-of-range", message, fix, path="tokens") from None


def read_prices(prices: Prices) -> float | dict[str, float]:
    """Return prices per GPU-hour such as `2.5` or `H100=2.5,H200=3.2`; raises `InputError`."""
    given: Any = prices
    if isinstance(prices, str) and re.search("[=:]", prices):
        entries = (entry.replace(":", "=").partition("=") for entry in prices.split(","))
        given = {name.strip(): price.strip() for name, _, price in entries}
    try:
        return TypeAdapter[float | dict[str, float]](Price | dict[str, Price]).validate_python(
            given
        )
    except ValidationError:
        message = f"{quote(str(prices))} is not a price per GPU-hour"
        fix = "Write it without a currency, as in 2.5 or H100=2.5,H200=3.2."
        raise refuse("out-of-range", message, fix, path="price") from None


def text_of(instance: HeterogeneousTraining, *, is_assumed: bool) -> str:
    """Return the YAML file of an instance, with overrides applied."""
    comments = {
        "cluster": "Nodes and NICs as such GPUs usually have them: change what differs."
        if is_assumed
        else "",
        "search": "What plans may choose from; degrees that are not listed are free.",
    }
    written = unabridged(for_result(instance), instance.data())
    header = ["Written by `planner train`; `planner solve` gives the same plan."]
    return instance_text(InstanceData(written, header=header, comments=comments))


def assumptions_if_trainable(instance: HeterogeneousTraining) -> tuple[str, ...]:
    """Return what `train` would print as assumed; nothing for an instance that it refuses."""
    return tuple(assumptions(instance)) if instance.cost_model == 2 else ()
