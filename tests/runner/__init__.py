"""The implementation of tests/run. docs/design/testing.md describes its behaviour."""
