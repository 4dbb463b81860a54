"""The clusters of each pipeline stage: the `arranger`, `greedy` starts, `moves` and `repair`."""
