"""Turns a document into a typed instance, or into errors with their place and a fix."""
