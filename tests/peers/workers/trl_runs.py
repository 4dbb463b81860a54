"""Runs TRL's own SFT script to its end on each configuration, with the output in FILE.out."""

import sys

from trl.scripts import sft

ON_CPU = ["--use_cpu", "--attn_implementation", "sdpa"]

for path in sys.argv[1:]:
    words = ["--config", path, "--output_dir", f"{path}.out", *ON_CPU]
    sft.main(*sft.make_parser().parse_args_and_config(words))
