"""Processes, disks, memory and clocks that fail below all features."""
