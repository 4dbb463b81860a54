"""Builds the `Relaxation` of the period bound; `construction` calls the other modules."""
