"""Requests and answers of the routes for `planner train`."""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.record import Record
from planner.models.descriptions.job import Framework, Kernels, Loss, Optimizer, Precision
from planner.results.outline import Outline
from planner.service.bodies import Body, Imported, UploadBody

Count = Annotated[int, Field(ge=1, le=10**12)]
ShortText = Annotated[str, Field(max_length=1000)]


class TrainingBody(UploadBody):
    """The arguments of `planner train`."""

    model: str = Field(examples=["llama-3-8b"], max_length=200)
    """A model of the catalog, or the name of a Hugging Face `config.json` in `files`."""
    gpus: str = Field(examples=["H100:64,A100-80G:32"], max_length=1000)
    """`NAME:COUNT` or `NAME:NODESxGPUS` for each kind of GPU."""
    batch: int = Field(ge=1, le=10**12, examples=[256])
    """Global batch size, in sequences."""
    sequence: int = Field(ge=1, le=10**12, examples=[4096])
    """Sequence length, in tokens."""
    precision: Precision = "bf16"
    framework: Framework | None = None
    """By default `megatron`, unless the other fields imply another."""
    lora: Count | None = None
    qlora: Count | None = None
    optimizer: Optimizer | None = None
    loss: Loss | None = None
    kernels: Kernels | None = None
    offload: Literal["none", "optimizer"] | None = None
    tokens: float | ShortText | None = None
    price: float | ShortText | None = None
    name: str = Field("", max_length=100)
    """Of the instance; by default that of the model."""


class SizingBody(TrainingBody):
    """The arguments of `planner train` with ranges in `gpus`, such as `H100:8..256`."""

    deadline: ShortText | None = None


class DiagnosisBody(UploadBody):
    """The arguments of `planner train --from`; `file` and `model` may name one of `files`."""

    file: str
    gpus: ShortText | None = None
    model: str | None = Field(None, max_length=200)
    sequence: Count | None = None
    mean_sequence: Count | None = None
    define: dict[str, ShortText] = Field(default={})


class Variant(Record):
    """The arguments of `planner train` that can be changed on a result."""

    model_config = Body.model_config

    gpus: ShortText
    batch: Count
    tokens: float | ShortText | None = None
    price: float | ShortText | None = None


class TrainingChoices(Record):
    """The values that the training form offers."""

    models: list[str]
    gpus: list[str]
    frameworks: list[str]
    precisions: list[str]
    options: dict[str, list[str]]
    """The values of `optimizer`, `loss`, `kernels` and `offload`."""


class Summary(Record):
    """What `planner train` prints for a result."""

    outline: Outline
    launch: tuple[str, str] | None
    """The format and the usual name of its launch file."""
    remedies: list[Imported]
    """An instance for each row of the last section of `outline.answer`, if it lists changes."""
    arguments: Variant | None
    """`null` if `gpus` cannot describe the nodes of the instance."""


class Diagnosed(Record):
    """What `planner train --from` prints, and the text of its result file."""

    outline: Outline
    result: str
