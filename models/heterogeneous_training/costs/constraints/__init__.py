"""The user's `constraints` on a pipeline: their quantities, and the limits that they imply."""
