"""Tests of file transfer."""
