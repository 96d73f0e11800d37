"""The implementation of tests/run. docs/building.md describes its behaviour."""
