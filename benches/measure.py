#!/usr/bin/env python3
"""Measures the figures of docs/performance.md beside their peers. See --help."""

from harness.command import main

if __name__ == "__main__":
    main()
