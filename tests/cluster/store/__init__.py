"""Stores, on SQLite and on JetStream."""
