"""Reads `ModelSettings` from a Hugging Face `config.json`; start with `read`."""
