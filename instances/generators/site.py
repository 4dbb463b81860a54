"""Write the made-up dump of the tutorial, and the tables that OpenSM's `updn` gives it on ibsim.

Run `python -m instances.generators.site` in the checkout; CONTRIBUTING.md lists the packages.
"""

import lzma
import tempfile
from pathlib import Path

from benchmarks.support.fabrics import simulated, site

FOLDER = Path(__file__).parents[1] / "fabrics"
HEADER = "# A made-up InfiniBand fabric of 32 GPU servers, and its forwarding tables.\n"


def main() -> None:
    """Write `site.ibnetdiscover` and `site.lfts.xz`."""
    dump = HEADER + site().blocks()
    with tempfile.TemporaryDirectory() as folder, simulated(dump, Path(folder), "updn"):
        tables = (Path(folder) / "opensm-lfts.dump").read_bytes()
    (FOLDER / "site.ibnetdiscover").write_text(dump)
    (FOLDER / "site.lfts.xz").write_bytes(lzma.compress(tables))


if __name__ == "__main__":
    main()
