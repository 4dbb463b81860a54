"""Describes a training result as records, tables and text."""
