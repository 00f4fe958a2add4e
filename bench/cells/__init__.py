"""The groups of cells that `bench.run` measures. A cell is one workload, run on each server."""
