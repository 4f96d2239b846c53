"""What an operator sees: status, findings, metrics and alerts."""
