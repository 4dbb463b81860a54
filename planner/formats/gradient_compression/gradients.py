"""Measure the size and error (Euclidean norm) of each compression choice on saved gradients."""

# The file has one array per parameter, for example:
#
#     numpy.savez("grads.npz", **{"block.weight": weight_grad, "block.bias": bias_grad})
#
# A *choice* names a compression: `rank4` is a low-rank approximation, `top1%` keeps the largest
# entries, and `bits8` quantises. Its parsed *setting* has the key `rank`, `density` or `bits`,
# except for the choice `dense`, which does not compress.

import math
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.gradient_compression.layer_settings import parse_choice
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.loading.limits import ARRAY_BYTES
from planner.models.base.arrays import FloatArray
from planner.models.base.errors import refuse

_DEFAULT_CHOICES = "rank2,rank3,rank4,rank5,rank6,rank8"
_VALUE_BYTES = 4
"""Bytes of an uncompressed value, and of an index."""
_BUCKET_SIZE = 1024
"""Consecutive values that are quantised with one minimum and maximum."""

FORMAT = Format(
    name="gradients",
    summary="Saved gradients (`numpy.savez`), on which compressed sizes and errors are measured.",
    problems=("gradient_compression",),
    suffixes=(".npz",),
    read=f"{__name__}:read",
    signature="planner.formats.gradient_compression.gradients:signature",
    options={
        "choices": (
            "compression settings to measure, such as `bits4,bits8,top1%` "
            f"(default: `{_DEFAULT_CHOICES}`)"
        ),
        "uniform": (
            "the current uniform setting, whose error is the budget (default: the middle choice)"
        ),
    },
)


def signature(sample: Sample) -> Match:
    """Match a NumPy archive; the match is certain if its arrays are named like parameters."""
    names = sample.members  # The files in a zip archive; empty for any other file.
    is_archive = names and all(name.endswith(".npy") for name in names)
    has_parameters = any(name.endswith(("weight.npy", "bias.npy")) for name in names)
    return Match.of(is_archive and has_parameters, possible=is_archive)


def read(source: Path, options: Options) -> dict[str, Any]:
    """Return the instance, a row per layer and choice."""
    # The option reads `rank2,rank4` or `[rank2, rank4]`. If it is empty, the name "" stands in, so
    # that it is refused below.
    names = re.findall(r"[^\s,\[\]']+", options.text("choices", _DEFAULT_CHOICES)) or [""]
    uniform = options.text("uniform", names[(len(names) - 1) // 2])

    settings = {}
    for name in (*names, uniform):
        setting = parse_choice(name)
        if setting is None:
            option = "choices" if name in names else "uniform"
            fix = "Write `rank4`, `bits8` or `top1%`."
            raise options.refuse(option, f"`{name}` is unknown", fix)
        settings[name] = setting
    if "uniform" not in options:
        note(f"The error of `{uniform}` is the budget; `uniform` sets another.", is_warning=False)

    rows = []
    parameters = 0
    for layer, gradient in _arrays(source):
        parameters += gradient.size
        rows += [
            {"layer": layer, "choice": name, "size": f"{size} B", "error": float(f"{error:.6g}")}
            for name, size, error in _measure_choices(gradient, settings)
        ]

    return {
        "problem": "gradient_compression",
        "schema_version": 2,
        "name": source.stem,
        "uniform": uniform,
        "parameters": parameters,
        "choices": rows,
    }


def _arrays(source: Path) -> Iterator[tuple[str, FloatArray]]:
    """Yield each array with its name, one at a time, because all together may be very large."""
    try:
        with source.open("rb") as file, np.lib.npyio.NpzFile(file) as archive:
            if archive.zip and any(npy.file_size > ARRAY_BYTES for npy in archive.zip.filelist):
                raise ValueError(f"an array has more than {ARRAY_BYTES >> 20} MiB")

            for name, array in archive.items():
                if getattr(array, "dtype", None) not in ("f2", "f4", "f8"):  # 2, 4 or 8 bytes.
                    raise ValueError(f"`{name}` is not a numpy array of floats")
                if not np.isfinite(array).all():
                    raise ValueError(f"`{name}` holds NaN or an infinity")
                yield name, array.astype(float)
    except Exception as error:  # Any failure of the parsers means that the archive is invalid.
        fix = "Save finite gradients by name with `numpy.savez`, or give a table as `choices`."
        raise refuse("import-syntax", f"`{source.name}` cannot be read: {error}", fix) from None


def _measure_choices(
    gradient: FloatArray, settings: Mapping[str, Any]
) -> Iterator[tuple[str, int, float]]:
    """Yield the name, bytes and error of `dense`, and of each setting that is smaller than that."""
    dense_size = _VALUE_BYTES * gradient.size
    yield "dense", dense_size, 0.0

    # Vectors, such as biases, are not compressed.
    if gradient.ndim < 2 or not gradient.size:
        return

    matrix = gradient.reshape(len(gradient), -1)
    values = gradient.ravel()
    spectrum = None  # The squared singular values, computed once for all low-rank settings.
    for name, setting in settings.items():
        if rank := setting.get("rank"):
            # Two factors are sent. The best approximation keeps the largest singular values.
            if spectrum is None:
                spectrum = _squared_singular_values(matrix)
            size = _VALUE_BYTES * rank * sum(matrix.shape)
            squared_error: float = spectrum[:-rank].sum()
        elif density := setting.get("density"):
            # The entries of the largest magnitude are sent, each as a value and an index.
            entries = max(1, round(density * values.size))
            size = 2 * _VALUE_BYTES * entries
            squared_error = np.partition(values**2, -entries)[:-entries].sum()
        elif bits := setting.get("bits"):
            size, squared_error = _quantise(values, bits)
        else:  # `dense` was yielded above.
            continue

        if size < dense_size:
            yield name, size, math.sqrt(squared_error)


def _squared_singular_values(matrix: FloatArray) -> FloatArray:
    """Return the squared singular values, ascending: the eigenvalues of the smaller Gram matrix."""
    rows, columns = matrix.shape
    wide = matrix if rows < columns else matrix.T
    return np.asarray(np.linalg.eigvalsh(wide @ wide.T).clip(0))


def _quantise(values: FloatArray, bits: int) -> tuple[int, float]:
    """Return the bytes and the expected squared error of quantisation with stochastic rounding."""
    # Repeating the last value fills the last bucket without changing its range.
    padding = -values.size % _BUCKET_SIZE
    buckets = np.pad(values, (0, padding), "edge").reshape(-1, _BUCKET_SIZE)  # [bucket, value]

    # The levels are evenly spaced from a bucket's minimum to its maximum. A value that lies x above
    # a level has the variance x (step - x).
    step = np.ptp(buckets, axis=1, keepdims=True) / (2**bits - 1)
    nonzero_step = np.where(step > 0, step, 1)
    above_level = (buckets - buckets.min(axis=1, keepdims=True)) % nonzero_step
    variance = above_level * (step - above_level)

    # Each bucket also sends its minimum and maximum.
    size = math.ceil(bits * values.size / 8) + 2 * _VALUE_BYTES * len(buckets)
    return size, float(variance.ravel()[: values.size].sum())
