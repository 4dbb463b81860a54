"""The `bound` on qubit time at end nodes and `cut_vertices`, from tables of `heights`."""
