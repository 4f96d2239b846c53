"""Gateways of several nodes."""
