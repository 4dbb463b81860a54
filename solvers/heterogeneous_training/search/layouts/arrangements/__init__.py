"""The clusters of each pipeline stage: the `arranger`, its `greedy` starts and its `moves`."""
