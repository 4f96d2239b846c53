"""Calls in a gateway."""
