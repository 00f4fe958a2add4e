// kubeload puts the load of a large Kubernetes cluster on an etcd, through the client that Kubernetes uses.
//
//	kubeload -endpoints URL -pods 500000 -size 6000 fill
//	kubeload -endpoints URL -pods 500000 -size 6000 -rate 2000 -for 60s run
//
// run: guarded updates of pods and node leases at a fixed rate (0: as fast as -workers can), one watch with previous
// values for each API server, a paged list of all pods at intervals, compactions, and a linearizable read every 10 ms.
// With -after-defrag it then defragments each member under the same load, and continues for that duration.
// Latencies are measured from the time when a request was due, and include failed requests. The last line is JSON.
// SIGTERM ends -for early. With -verify, it then counts the acknowledged updates that the cluster no longer has.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	endpoints = flag.String("endpoints", "http://127.0.0.1:2379", "comma-separated client URLs")
	pods      = flag.Int("pods", 100000, "number of pods")
	size      = flag.Int("size", 6000, "size of a pod in bytes")
	nodes     = flag.Int("nodes", 5000, "number of node leases, 450 bytes each")
	rate      = flag.Int("rate", 2000, "updates per second; 0: unlimited")
	workers   = flag.Int("workers", 200, "maximum number of concurrent updates")
	servers   = flag.Int("servers", 3, "number of API servers; each watches pods and leases")
	length    = flag.Duration("for", 30*time.Second, "how long to run")
	listEvery = flag.Duration("list", 20*time.Second, "pause between lists of all pods; 0: none")
	compact   = flag.Duration("compact", 15*time.Second, "pause between compactions; 0: none")
	after     = flag.Duration("after-defrag", 0, "how long to run after a defragmentation; 0: no defragmentation")
	verify    = flag.Bool("verify", false, "after the run, read every updated key and report the lost updates")
	noise     = make([]byte, 2<<20)
)

type times struct {
	sync.Mutex
	all []time.Duration
}

func (t *times) add(d time.Duration) { t.Lock(); t.all = append(t.all, d); t.Unlock() }

func (t *times) summary() map[string]float64 {
	t.Lock()
	defer t.Unlock()
	if len(t.all) == 0 {
		return nil
	}
	slices.Sort(t.all)
	ms := func(q float64) float64 { return float64(t.all[int(q*float64(len(t.all)-1))].Microseconds()/100) / 10 }
	return map[string]float64{"n": float64(len(t.all)), "p50": ms(.5), "p99": ms(.99), "max": ms(1)}
}

func podKey(i int) string {
	return fmt.Sprintf("/registry/pods/team-%03d/web-%08x", i%500, uint32(i)*2654435761)
}

func value(n int) string { at := rand.Intn(len(noise) - n); return string(noise[at : at+n]) }

func connect() *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(*endpoints, ","), Logger: zap.NewNop()})
	if err != nil {
		log.Fatal(err)
	}
	return c
}

func fill(c *clientv3.Client) {
	batch := max(1, min(128, 600000 / *size))
	var next atomic.Int64
	var group sync.WaitGroup
	started := time.Now()
	for range 8 {
		group.Go(func() {
			for {
				first := int(next.Add(int64(batch))) - batch
				if first >= *pods {
					return
				}
				var puts []clientv3.Op
				for i := first; i < min(first+batch, *pods); i++ {
					puts = append(puts, clientv3.OpPut(podKey(i), value(*size)))
				}
				for try := 0; ; try++ {
					_, err := c.Txn(context.Background()).Then(puts...).Commit()
					if err == nil {
						break
					}
					if try == 5 {
						log.Fatal(err)
					}
				}
			}
		})
	}
	group.Wait()
	fmt.Printf("{\"filled\": %d, \"seconds\": %.1f}\n", *pods, time.Since(started).Seconds())
}

// update writes as the API server does: only if the key is unchanged since it was last seen.
// Otherwise it reads the key and retries.
func update(ctx context.Context, c *clientv3.Client, seen *sync.Map) error {
	key, n := fmt.Sprintf("/registry/leases/kube-node-lease/node-%05d", rand.Intn(*nodes)), 450
	if rand.Intn(2) == 0 {
		key, n = podKey(rand.Intn(*pods)), *size
	}
	known, _ := seen.LoadOrStore(key, int64(0))
	for revision := known.(int64); ; {
		a, err := c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).
			Then(clientv3.OpPut(key, value(n))).Else(clientv3.OpGet(key)).Commit()
		if err != nil {
			return err
		}
		if a.Succeeded {
			seen.Store(key, a.Header.Revision)
			return nil
		}
		revision = 0
		if kvs := a.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
			revision = kvs[0].ModRevision
		}
	}
}

func list(ctx context.Context, c *clientv3.Client, pages *times) error {
	from, revision := "/registry/pods/", int64(0)
	for {
		started := time.Now()
		a, err := c.Get(ctx, from, clientv3.WithRange("/registry/pods0"), clientv3.WithLimit(500), clientv3.WithRev(revision))
		if err != nil {
			return err
		}
		pages.add(time.Since(started))
		if !a.More {
			return nil
		}
		if revision == 0 {
			revision = a.Header.Revision
		}
		from = string(a.Kvs[len(a.Kvs)-1].Key) + "\x00"
	}
}

// lostUpdates counts the keys whose revision is older than the last acknowledged one.
func lostUpdates(c *clientv3.Client, seen *sync.Map) int64 {
	var lost atomic.Int64
	var group sync.WaitGroup
	slots := make(chan struct{}, *workers)
	for key, revision := range seen.Range {
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			a, err := c.Get(context.Background(), key.(string), clientv3.WithKeysOnly())
			if err != nil {
				log.Fatal(err)
			}
			var stored int64
			if len(a.Kvs) > 0 {
				stored = a.Kvs[0].ModRevision
			}
			if stored < revision.(int64) {
				lost.Add(1)
			}
		})
	}
	group.Wait()
	return lost.Load()
}

func every(ctx context.Context, pause time.Duration, do func()) {
	for pause > 0 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
			do()
		}
	}
}

func run(c *clientv3.Client) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	terminated, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	var reads, pages, lists times
	var updates [3]times // before, during and after the defragmentation
	var defragBegan, defragEnded atomic.Int64
	var events, failed, updated, expired atomic.Int64
	record := func(t *times, started time.Time, err error) {
		if ctx.Err() != nil {
			return
		}
		t.add(time.Since(started))
		if err != nil && failed.Add(1) <= 3 {
			log.Print(err)
		}
	}
	for range *servers {
		server := connect()
		for _, prefix := range []string{"/registry/pods/", "/registry/leases/"} {
			go func() {
				for a := range server.Watch(clientv3.WithRequireLeader(ctx), prefix, clientv3.WithPrefix(), clientv3.WithPrevKV()) {
					events.Add(int64(len(a.Events)))
				}
			}()
		}
	}
	var seen sync.Map
	var next atomic.Int64
	started := time.Now()
	for range *workers {
		go func() {
			for ctx.Err() == nil {
				due := time.Now()
				if *rate > 0 {
					due = started.Add(time.Duration(next.Add(1)) * time.Second / time.Duration(*rate))
					time.Sleep(time.Until(due))
				}
				err := update(ctx, c, &seen)
				if err == nil {
					updated.Add(1)
				}
				// An update belongs to the defragmentation if it overlaps with it.
				phase := 1
				if defragBegan.Load() == 0 {
					phase = 0
				} else if ended := defragEnded.Load(); ended != 0 && due.UnixNano() > ended {
					phase = 2
				}
				record(&updates[phase], due, err)
			}
		}()
	}
	reader, lister := connect(), connect()
	go every(ctx, 10*time.Millisecond, func() {
		due := time.Now()
		_, err := reader.Get(ctx, podKey(rand.Intn(*pods)))
		record(&reads, due, err)
	})
	go every(ctx, *listEvery, func() {
		due := time.Now()
		if err := list(ctx, lister, &pages); errors.Is(err, rpctypes.ErrCompacted) {
			expired.Add(1) // the list took longer than the history is kept
		} else {
			record(&lists, due, err)
		}
	})
	var before int64
	go every(ctx, *compact, func() {
		if a, err := c.Get(ctx, "compact_rev_key"); err == nil {
			if before > 0 {
				c.Compact(ctx, before)
			}
			before = a.Header.Revision
		}
	})
	select {
	case <-time.After(*length):
	case <-terminated.Done():
	}
	if *after > 0 {
		defragBegan.Store(time.Now().UnixNano())
		for _, endpoint := range c.Endpoints() {
			if _, err := c.Defragment(ctx, endpoint); err != nil {
				log.Fatal(err)
			}
		}
		defragEnded.Store(time.Now().UnixNano())
		time.Sleep(*after)
	}
	cancel()
	result := map[string]any{"update_ms": updates[0].summary(),
		"update_during_ms": updates[1].summary(), "update_after_ms": updates[2].summary(),
		"defrag_s": time.Duration(defragEnded.Load() - defragBegan.Load()).Seconds(), "read_ms": reads.summary(),
		"page_ms": pages.summary(), "list_ms": lists.summary(), "events": events.Load(), "failed": failed.Load(),
		"lists_expired": expired.Load(), "updates_per_s": float64(updated.Load()) / time.Since(started).Seconds()}
	if *verify {
		result["lost"] = lostUpdates(c, &seen)
	}
	json.NewEncoder(os.Stdout).Encode(result)
}

func main() {
	flag.Parse()
	rand.New(rand.NewSource(1)).Read(noise)
	switch flag.Arg(0) {
	case "fill":
		fill(connect())
	case "run":
		run(connect())
	default:
		log.Fatal("expected the subcommand fill or run")
	}
}
