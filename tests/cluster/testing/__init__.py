"""Tests of `majula.testing` and of the rigs themselves."""
