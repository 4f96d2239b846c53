"""This process: its event loop, memory, limits and signals."""
