"""Routes, collectives and rank order on a fabric."""
