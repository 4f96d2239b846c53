"""A `sitecustomize` that shifts the clocks of a node."""
