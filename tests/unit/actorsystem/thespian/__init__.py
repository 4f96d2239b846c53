"""The system base for Thespian."""
