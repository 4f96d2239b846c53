"""`majula backup` and `majula restore`."""
