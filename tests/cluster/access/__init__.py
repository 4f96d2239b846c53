"""Tokens, the rights of other nodes, their withdrawal, and the audit."""
