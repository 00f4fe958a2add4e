package main

import (
	"context"
	"log"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

const (
	pageSize         = 10000
	progressInterval = 100 * time.Millisecond
)

// The client selects a watch stream by the context's metadata, so watches and progress requests share this context.
var watchContext = clientv3.WithRequireLeader(context.Background())

// A cache is an API server's watch cache of one kind, with its own connection. It keeps only the revision.
type cache struct {
	client *kubernetes.Client
	prefix string
	events atomic.Int64

	mutex        sync.Mutex
	revision     int64
	advanced     chan struct{} // closed and replaced when the revision changes
	nextProgress time.Time     // the earliest time for another progress request
}

// storeRevision reads a key that does not exist, for the revision in the response header.
func (c *cache) storeRevision(ctx context.Context) (int64, error) {
	response, err := c.client.Kubernetes.Get(ctx, strings.TrimSuffix(c.prefix, "/"), kubernetes.GetOptions{})
	return response.Revision, err
}

func (c *cache) startWatch(previousValues bool) {
	revision, err := c.storeRevision(context.Background())
	check(err)
	c.revision, c.advanced = revision, make(chan struct{})
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(revision + 1), clientv3.WithProgressNotify()}
	if previousValues {
		options = append(options, clientv3.WithPrevKV())
	}
	responses := c.client.Watch(watchContext, c.prefix, options...)
	go func() {
		for response := range responses {
			check(response.Err())
			c.receive(response)
		}
		log.Fatalf("the watch of %s ended", c.prefix)
	}()
}

func (c *cache) receive(response clientv3.WatchResponse) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for _, event := range response.Events {
		if event.Kv.ModRevision <= c.revision {
			log.Fatalf("%s: an event of revision %d followed revision %d", c.prefix, event.Kv.ModRevision, c.revision)
		}
		c.revision = event.Kv.ModRevision
		c.events.Add(1)
	}
	if response.IsProgressNotify() {
		c.revision = max(c.revision, response.Header.Revision)
	}
	close(c.advanced)
	c.advanced = make(chan struct{})
}

// waitUntilFresh reads the store's revision, and requests progress every 100 ms until the cache has reached it.
func (c *cache) waitUntilFresh(ctx context.Context) error {
	revision, err := c.storeRevision(ctx)
	for err == nil {
		c.mutex.Lock()
		if c.revision >= revision {
			c.mutex.Unlock()
			return nil
		}
		advanced, pause := c.advanced, time.Until(c.nextProgress)
		if pause <= 0 {
			c.nextProgress = time.Now().Add(progressInterval)
			c.mutex.Unlock()
			err = c.client.RequestProgress(watchContext)
			continue
		}
		c.mutex.Unlock()
		select {
		case <-advanced:
		case <-time.After(pause):
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return err
}

// listPages lists the kind from the store, with all pages at the revision of the first.
func (c *cache) listPages(ctx context.Context) error {
	options := kubernetes.ListOptions{Limit: pageSize}
	var received, announced int64
	for {
		page, err := c.client.Kubernetes.List(ctx, c.prefix, options)
		if err != nil {
			return err
		}
		if options.Revision == 0 {
			options.Revision, announced = page.Revision, page.Count
		}
		received += int64(len(page.Kvs))
		if page.Count <= pageSize || len(page.Kvs) == 0 {
			c.checkCount(received, announced)
			return nil
		}
		options.Continue = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

func (c *cache) listStream(ctx context.Context) error {
	chunks, err := c.client.GetStream(ctx, c.prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	var received, announced int64
	for chunk := range chunks {
		if err := chunk.Err(); err != nil {
			return err
		}
		received += int64(len(chunk.Kvs))
		announced = chunk.Count
	}
	c.checkCount(received, announced)
	return nil
}

func (c *cache) checkCount(received, announced int64) {
	if received != announced || received == 0 {
		log.Fatalf("a list of %s had %d objects and a count of %d", c.prefix, received, announced)
	}
}
