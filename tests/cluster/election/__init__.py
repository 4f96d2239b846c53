"""Election groups."""
