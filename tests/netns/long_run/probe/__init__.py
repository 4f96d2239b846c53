"""Holds only `sitecustomize`, so that nothing else of this folder lands on PYTHONPATH."""
