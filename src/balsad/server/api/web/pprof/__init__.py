"""The /debug/pprof endpoints: CPU and memory profiles in the formats of `go tool pprof`."""
