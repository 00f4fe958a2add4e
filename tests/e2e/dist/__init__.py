"""Tests of the release artifacts as users install them. `make dist` builds them, `make dist-test` runs these tests.

Without the files the tests are skipped; so are those that need containers, without root and podman.
"""
