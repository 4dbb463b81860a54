"""The stages of the method `routing`, and the `state` of a step that they improve."""
