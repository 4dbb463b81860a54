"""Size limits on input, so that a hostile file cannot fill the memory.

A *document* is a YAML, JSON or TOML file. A *side-car* is a data file that a document refers to.
"""

MEBIBYTE = 2**20

DOCUMENT_BYTES = 64 * MEBIBYTE
"""Size of an instance file; larger tables belong in side-cars."""
TOML_BYTES = 16 * MEBIBYTE
"""Size of a TOML file; its reader is the slowest."""
VALUES = 2_000_000
"""Values in a document, after expanding YAML aliases."""
MAX_DEPTH = 100
"""Levels of lists and mappings."""
MAX_DIGITS = 400
"""Digits of an integer."""
MAX_FINDINGS = 200
"""Errors that are reported one by one."""

SIDECAR_BYTES = 256 * MEBIBYTE
"""Size of an `.npz` side-car."""
CSV_BYTES = 32 * MEBIBYTE
"""Size of a `.csv` side-car."""
ARRAY_BYTES = 512 * MEBIBYTE
"""Size of all arrays of a side-car, unpacked."""
ARRAYS = 100
"""Arrays in one `.npz` side-car."""
MAX_ROWS = 100_000
"""Rows of a file that stands for a list of records."""
MAX_ROW_CELLS = VALUES // 4
"""Cells of such a file; they are stored in the result, which must stay readable."""
MAX_COLUMNS = 5_000
"""Columns of a table; a wide one has a column per expert."""
CELL = 1_000
"""Characters in a cell of a table."""
