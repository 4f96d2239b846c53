"""Tests of `majula.proxy`."""
