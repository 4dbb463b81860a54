"""Reads the tables and arrays that an instance or an importer names."""
