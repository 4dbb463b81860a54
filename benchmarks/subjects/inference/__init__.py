"""Expert placement and other problems of inference."""
