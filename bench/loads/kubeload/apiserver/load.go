package main

import (
	"context"
	"log"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	compactKey        = "compact_rev_key"
	leaseRenewalS     = 10
	getsPerS          = 50
	listsPerS         = 30
	readers           = 60
	eventCountS       = 60
	requestTimeout    = time.Minute
	failuresLoggedMax = 3
)

// A load is one run at a fixed write rate. Node leases and clients' reads have constant rates, and pod replacements
// make up the other writes. Each interval has one compaction, and one list of each kind by each API server.
//
// Requests follow a schedule. A latency counts from the time when the request was due, so a stall is not hidden.
type load struct {
	*controlPlane
	command
	started  time.Time
	duration time.Duration
	group    sync.WaitGroup

	writes, gets, progress latencies
	failed, watchedWrites  atomic.Int64
}

type request struct {
	client, number int
	due            time.Time
}

// repeat schedules requests at a fixed rate, beginning after the fraction `phase` of a period.
// The clients take turns, and each has one request in flight.
func (l *load) repeat(perS, phase float64, clients int, send func(context.Context, request) error) {
	for client := range clients {
		l.group.Go(func() {
			for number := client; ; number += clients {
				offset := time.Duration((float64(number) + phase) / perS * float64(time.Second))
				due := l.started.Add(offset)
				if offset >= l.duration {
					return
				}
				time.Sleep(time.Until(due))
				ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
				l.recordError(send(ctx, request{client, number, due}))
				cancel()
			}
		})
	}
}

func (l *load) recordError(err error) {
	if err != nil && l.failed.Add(1) <= failuresLoggedMax {
		log.Print(err)
	}
}

func (l *load) recordWrite(due time.Time, isWatched bool) {
	l.writes.add(time.Since(due))
	if isWatched {
		l.watchedWrites.Add(1)
	}
}

func (l *load) writePod(ctx context.Context, r request) error {
	isWatched, err := l.podWriters[r.client].write(ctx)
	l.recordWrite(r.due, isWatched)
	return err
}

func (l *load) renewLease(ctx context.Context, r request) error {
	err := l.nodeLeases[r.client].put(ctx, l.server(r.client).caches[leaseKind].client, clientv3.NoLease)
	l.recordWrite(r.due, true)
	return err
}

func (l *load) getPod(ctx context.Context, r request) error {
	err := l.server(r.number).getPod(ctx, *l.podWriters[r.number%len(l.podWriters)].newest.Load())
	l.gets.add(time.Since(r.due))
	return err
}

// nthCache goes through all kinds of one API server, then those of the next.
func (l *load) nthCache(number int) (server *apiServer, kind int) {
	return l.server(number / *kindCount), number % *kindCount
}

func (l *load) listFromCache(ctx context.Context, r request) error {
	kind := r.number / len(l.servers) % *kindCount
	err := l.server(r.number).list(ctx, kind)
	// The cache of a kind that changes may become fresh without a progress response.
	if kind >= firstQuietKind {
		l.progress.add(time.Since(r.due))
	}
	return err
}

func (l *load) checkConsistency(ctx context.Context, r request) error {
	server, kind := l.nthCache(r.number)
	return server.caches[kind].listPages(ctx)
}

// countEvents reads the keys of the only kind that cannot be counted in a cache.
func (l *load) countEvents(ctx context.Context, r request) error {
	_, err := l.server(r.number).eventClient.KV.Get(ctx, eventPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	return err
}

// compact waits for the middle of an interval, and removes the history of the previous one. Kubernetes waits for a
// whole interval and removes as much, but then a run's writes would not be compacted until two runs later.
func (l *load) compact(ctx context.Context, r request) error {
	cache := l.servers[0].caches[firstQuietKind]
	revision, err := cache.storeRevision(ctx)
	if err != nil {
		return err
	}
	time.Sleep(time.Until(r.due.Add(*interval / 2)))
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_, err = cache.client.Txn(ctx).
		If(clientv3.Compare(clientv3.Version(compactKey), "=", l.compactVersion)).
		Then(clientv3.OpPut(compactKey, strconv.FormatInt(revision, 10))).
		Else(clientv3.OpGet(compactKey)).
		Commit()
	if err != nil {
		return err
	}
	l.compactVersion++
	_, err = cache.client.Compact(ctx, revision)
	return err
}

// verifyWatches waits for the caches, and checks that each API server has received one event for each write.
func (l *load) verifyWatches() {
	started := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	for _, server := range l.servers {
		var events int64
		for _, cache := range server.caches[:firstQuietKind] {
			check(cache.waitUntilFresh(ctx))
			events += cache.events.Swap(0)
		}
		// A failed write may or may not have been applied.
		if missing := l.watchedWrites.Load() - events; missing < 0 || missing > l.failed.Load() {
			log.Fatalf("%d writes caused %d watch events", l.watchedWrites.Load(), events)
		}
	}
	if time.Since(started) > cacheTimeout {
		l.recordError(errFallback)
	}
}

// saturate performs a number of the writes that replace pods. Each writer begins its next write when the last has ended.
func saturate(plane *controlPlane, options command) figures {
	l := &load{controlPlane: plane, command: options}
	var begun atomic.Int64
	for client := range min(options.InFlight, len(plane.podWriters)) {
		l.group.Go(func() {
			for begun.Add(1) <= options.Writes {
				ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
				l.recordError(l.writePod(ctx, request{client: client, due: time.Now()}))
				cancel()
			}
		})
	}
	l.group.Wait()
	l.verifyWatches()
	return figures{"failed": float64(l.failed.Load())}
}

func runLoad(plane *controlPlane, options command) figures {
	renewalsPerS := float64(*nodeCount) / leaseRenewalS
	if options.Rate <= renewalsPerS {
		log.Fatalf("the rate must exceed the %g lease renewals per second", renewalsPerS)
	}
	l := &load{controlPlane: plane, command: options, started: time.Now()}
	l.duration = time.Duration(options.Intervals) * *interval
	servers, caches := len(plane.servers), len(plane.servers)**kindCount
	intervalsPerS := 1 / interval.Seconds()

	// The phases differ so that independent requests are not always due at the same instant.
	l.repeat(options.Rate-renewalsPerS, 0, len(plane.podWriters), l.writePod)
	l.repeat(renewalsPerS, 0.25, *nodeCount, l.renewLease)
	l.repeat(getsPerS, 0.4, readers, l.getPod)
	l.repeat(listsPerS, 0.5, readers, l.listFromCache)
	l.repeat(intervalsPerS*float64(caches), 0.5, caches, l.checkConsistency)
	l.repeat(float64(servers)/eventCountS, 0.25, servers, l.countEvents)
	l.repeat(intervalsPerS, 0, 1, l.compact)
	l.group.Wait()
	l.verifyWatches()

	result := figures{"failed": float64(l.failed.Load())}
	l.writes.report(result, "write_p50_ms", 0.5)
	l.writes.report(result, "write_p99_ms", 0.99)
	l.gets.report(result, "get_p99_ms", 0.99)
	l.progress.report(result, "progress_p99_ms", 0.99)
	return result
}
