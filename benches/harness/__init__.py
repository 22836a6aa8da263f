"""The harness behind measure.py. A step starts databases, gives them work under the meter, and records figures.

The modules, each of which uses only those above it:

- `answers`: rows in one form for all databases, and their comparison.
- `databases`: one wrapper for Meridian and for each peer. Only a started wrapper needs its peer's package.
- `meter`: wall time and processor time.
- `report`: the figures as tables, on the terminal and in docs/performance.md.
- `run`: the programs and sizes that a step works with, and the figures that it records.
- `comparison`: the same work for several databases.
- `loads`, `readings`, `senders`: generated requests, a day of readings, and concurrent senders on a cluster.
- `shape`: the workloads of the directory `shapes`.
- `steps`: the measurements.
- `command`: the command line.
"""
