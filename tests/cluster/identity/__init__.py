"""Keys, certificates, invites and removals."""
