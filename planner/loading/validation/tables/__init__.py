"""Readers of in-memory tables and arrays: by kind of field, as records, and as traffic demands."""
