"""Reads the parts of a model beyond a dense transformer from a Hugging Face `config.json`."""
