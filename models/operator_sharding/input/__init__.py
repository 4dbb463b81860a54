"""The input fields, and their translation into a graph of operators."""
