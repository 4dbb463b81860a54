"""The parts of `expand`: the `hardware`, the optimizer `step`, and its `overlap` with compute."""
