package main

import (
	"math"
	"slices"
	"sync"
	"time"
)

// latencies collects durations from several goroutines.
type latencies struct {
	mutex   sync.Mutex
	samples []time.Duration
}

func (l *latencies) add(duration time.Duration) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.samples = append(l.samples, duration)
}

// quantileMs uses the nearest rank. It needs at least one sample, and must not run concurrently with add.
func (l *latencies) quantileMs(quantile float64) float64 {
	slices.Sort(l.samples)
	rank := int(math.Ceil(quantile * float64(len(l.samples))))
	return l.samples[rank-1].Seconds() * 1000
}

// report sets a figure to a quantile, unless there is no sample.
func (l *latencies) report(result figures, name string, quantile float64) {
	if len(l.samples) > 0 {
		result[name] = l.quantileMs(quantile)
	}
}
