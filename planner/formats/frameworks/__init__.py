"""Readers and writers for training frameworks, shared by the formats of all problems."""
