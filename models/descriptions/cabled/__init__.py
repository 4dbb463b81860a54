"""Fabrics whose input lists where each server is cabled: their readers, and oversubscription."""
