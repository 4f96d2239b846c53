"""Warnings about a configuration."""
