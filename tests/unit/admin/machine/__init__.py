"""`majula up`, `join`, `restart` and `down`."""
