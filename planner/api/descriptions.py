"""`Cluster`, `Pool`, `Transformer`, `Job` and `instance`: describe once, then ask any problem.

Each class extends the plain record of the same name with a constructor that goes through the file
loader, so that it accepts units and catalog names and reports all errors at once. The blocks under
`TYPE_CHECKING` tell type checkers which looser inputs the constructors take.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, cast

from planner.api.classes import documentation, signature
from planner.loading import load_document, load_instance
from planner.loading.documents.document import from_data
from planner.loading.shared.description_files import read_cluster_file, read_description
from planner.loading.shared.sources import catalog_entry
from planner.loading.validation.records import log, validate_record
from planner.models.base.instance import Instance
from planner.models.base.record import Record
from planner.models.descriptions import cluster, job, transformer

if TYPE_CHECKING:
    from pydantic._internal._model_construction import ModelMetaclass
else:
    ModelMetaclass = type(Record)


class _ShortSignature(ModelMetaclass):
    """Keeps pydantic's annotations, thousands of characters, out of the signature in `help`."""

    def __getattribute__(cls, name: str) -> Any:
        # Pydantic assigns a signature whenever it builds the class, so ours cannot be stored.
        if name == "__signature__":
            return signature(cast("type[Record]", cls))
        return super().__getattribute__(name)


class _Checked(Record, metaclass=_ShortSignature):
    """Reads its fields as a file's are read, and raises `InputError` with every error."""

    if not TYPE_CHECKING:

        def __init__(self, /, **fields: Any) -> None:
            # The loader returns a finished record, whose state this object takes over.
            self.__setstate__(self._read(fields).__getstate__())

        # Pydantic's `model_validate` calls a custom `__init__`, and ours validates in turn. This
        # flag, which pydantic's `RootModel` sets too, prevents that call.
        __init__.__pydantic_base_init__ = True

    @classmethod
    def _read(cls, fields: Mapping[str, Any]) -> Self:
        # The loader's functions return the document that they have read, and its record.
        _, record = validate_record(from_data(fields), cls)
        return record

    @classmethod
    def __pydantic_init_subclass__(cls, **options: Any) -> None:
        super().__pydantic_init_subclass__(**options)
        if cls.__module__ == __name__:
            cls.__doc__ = documentation(cls, {})


class Pool(cluster.Pool, _Checked):
    """Identical nodes of a `Cluster`.

    Examples
    --------
    >>> Pool(name="hopper", nodes=2, gpu="H100-80G").gpus
    16
    """

    if TYPE_CHECKING:

        def __init__(
            self, *, name: str, gpu: str | Mapping[str, Any] | Record, **fields: Any
        ) -> None: ...


class Cluster(cluster.Cluster, _Checked):
    """The machines of a site: pools of identical nodes, their fabrics and the links between them.

    Examples
    --------
    >>> nics = [{"fabric": "ib", "profile": "NDR", "count": 8}]
    >>> Cluster(pools=[Pool(name="hopper", hosts="gpu[01-08]", gpu="H100-80G", nics=nics)]).gpus
    64
    """

    if TYPE_CHECKING:

        def __init__(
            self,
            *,
            pools: Sequence[Mapping[str, Any] | cluster.Pool],
            name: str | None = ...,
            source: str | None = ...,
            fabrics: Mapping[str, Mapping[str, Any] | Record] = ...,
            groups: Mapping[str, str | Sequence[str]] = ...,
            links: Sequence[Mapping[str, Any] | Record] = ...,
            storage: Mapping[str, Any] | cluster.Storage | None = ...,
            pool: str | None = ...,
            nodes: int | None = ...,
            hosts: str | Sequence[str] = ...,
        ) -> None: ...

    @classmethod
    def _read(cls, fields: Mapping[str, Any]) -> Self:
        _, record = read_description(from_data(fields), cls)
        return record

    @classmethod
    def load(cls, path: str | Path) -> Self:
        """Read a file with `kind: cluster`; raises `InputError`."""
        _, record = read_cluster_file(path, cls)
        return record

    @classmethod
    def named(cls, name: str) -> Self:
        """Return a cluster of the catalog, such as `dgx_h100`; raises `InputError`."""
        return cls._read(catalog_entry(cluster.cluster_fields_of, name))

    def select(
        self,
        *,
        pool: str | None = None,
        nodes: int | None = None,
        hosts: str | Sequence[str] = (),
    ) -> Self:
        """Return the cluster restricted to these nodes, replacing an earlier selection."""
        # Drop the earlier selection: the `SELECTORS` are the fields `pool`, `nodes` and `hosts`.
        whole = self.model_dump(mode="json", exclude_unset=True, exclude=set(cluster.SELECTORS))
        selectors = {"pool": pool, "nodes": nodes, "hosts": hosts or None}
        given = {key: value for key, value in selectors.items() if value is not None}
        return self._read(whole | given)


class Transformer(transformer.Transformer, _Checked):
    """The shape of a decoder-only transformer: dense, mixture-of-experts or hybrid.

    Examples
    --------
    >>> Transformer.named("meta-llama/Meta-Llama-3-8B").parameters
    8030261248
    """

    if TYPE_CHECKING:
        # For type checkers, the constructor takes any sequence here.
        dense_layers: Sequence[int] = ()  # type: ignore[assignment]

    @classmethod
    def _read(cls, fields: Mapping[str, Any]) -> Self:
        _, record = read_description(from_data({"kind": "transformer", **fields}), cls)
        return record

    @classmethod
    def load(cls, path: str | Path) -> Self:
        """Read a Hugging Face `config.json`, or a file with `kind: transformer`.

        Raises `InputError`, also for an architecture whose parameters cannot be counted.
        """
        document, model = read_description(load_document(path), cls)
        for note in document.notes:
            log.warning("%s", note)
        return model

    @classmethod
    def named(cls, name: str) -> Self:
        """Return a model of the catalog, such as `llama-3-70b`; raises `InputError`."""
        return cls._read(catalog_entry(transformer.model_fields_of, name))


class Job(job.Job, _Checked):
    """A training job (batch and precision) or a serving job (request lengths).

    Examples
    --------
    >>> Job(sequence=4096, global_batch=64).gradient_bytes
    4.0
    """

    if TYPE_CHECKING:
        # For type checkers, these take any value, since a text such as `4.2 s` may be given.
        memory_share: Any = 0.92
        step_time: Any = None


def instance(
    problem: str,
    *,
    cluster: Cluster | str | Mapping[str, Any] | None = None,
    model: Transformer | str | Mapping[str, Any] | None = None,
    job: Job | Mapping[str, Any] | None = None,
    **fields: Any,
) -> Instance:
    """Return the instance of a problem for a cluster, a model and a job.

    Parameters
    ----------
    problem
        Its name, as `problems` lists it.
    cluster, model, job
        The descriptions: as objects, by name, or as the mappings that a file would hold.
    **fields
        The problem's own fields, which override those derived from the descriptions.
        Files are looked for in the working directory.

    Raises
    ------
    InputError
        With every error, also where the problem cannot express a description.
    """
    described = {"cluster": cluster, "model": model, "job": job}
    given = {key: value for key, value in described.items() if value is not None}
    return load_instance({"problem": problem, **given, **fields}, folder=Path())
