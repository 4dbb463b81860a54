"""The search for a layer graph: `bisection` over `cut_program`, which uses `stage_variants`."""
