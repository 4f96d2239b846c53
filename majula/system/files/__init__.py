"""Private files, atomic writes, locks, the user, and the usual folders."""
