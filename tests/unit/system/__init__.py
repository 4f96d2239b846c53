"""Tests of `majula.system`."""
