"""`train`: from a model and some GPUs to a layout, in the terms of those who train models."""
