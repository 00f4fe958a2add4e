package main

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

const (
	podBytes            = 10000
	leaseBytes          = 450
	eventBytes          = 700
	quietObjectBytes    = 2000
	objectsPerQuietKind = 10
	namespaces          = 500
	podWritersMax       = 600 // three API servers with the default --max-mutating-requests-inflight
	fillConcurrency     = 64
)

var (
	noise      = randomBytes(1 << 20)
	lastSerial atomic.Uint32
)

func randomBytes(size int) []byte {
	data := make([]byte, size)
	rand.New(rand.NewSource(1)).Read(data)
	return data
}

// An object is a key with the revision that its only writer saw last, which is 0 if the key does not exist.
type object struct {
	key      string
	size     int
	revision int64
}

// newObject makes a unique key. Consecutive keys are far apart, as generated names are.
func newObject(prefix string, size int) *object {
	serial := lastSerial.Add(1)
	return &object{key: fmt.Sprintf("%steam-%03d/web-%08x", prefix, serial%namespaces, serial*2654435761), size: size}
}

// put creates or updates the object in a guarded transaction.
func (o *object) put(ctx context.Context, client *kubernetes.Client, lease clientv3.LeaseID) error {
	value := noise[rand.Intn(len(noise)-o.size):][:o.size]
	options := kubernetes.PutOptions{GetOnFailure: o.revision != 0, LeaseID: lease}
	response, err := client.OptimisticPut(ctx, o.key, value, o.revision, options)
	if err != nil {
		return err
	}
	if !response.Succeeded {
		return o.conflict(response.KV)
	}
	o.revision = response.Revision
	return nil
}

func (o *object) delete(ctx context.Context, client *kubernetes.Client) error {
	response, err := client.OptimisticDelete(ctx, o.key, o.revision, kubernetes.DeleteOptions{GetOnFailure: true})
	if err == nil && !response.Succeeded {
		return o.conflict(response.KV)
	}
	return err
}

// conflict handles a failed guard. That happens only after a write that was applied but not acknowledged.
func (o *object) conflict(stored *mvccpb.KeyValue) error {
	o.revision = stored.GetModRevision()
	return fmt.Errorf("the guard of %s failed", o.key)
}

type podStep int

const (
	update podStep = iota
	readAndUpdate
	remove
	create
	recordEvent
)

// replacement has the writes that replace one pod, as in a rolling update.
var replacement = []podStep{
	readAndUpdate, recordEvent, update, // graceful deletion, "Killing", the last status
	readAndUpdate, remove, // the kubelet's deletion
	create, update, recordEvent, // creation, binding, "Scheduled"
	update, recordEvent, recordEvent, recordEvent, update, update, // statuses, "Pulled", "Created", "Started"
}

// A podWriter replaces its pods one after another, beginning with the oldest.
type podWriter struct {
	server *apiServer
	pods   []*object
	step   int
	newest atomic.Pointer[string] // a key for clients to get
}

// write performs the next step, and reports whether it causes a watch event.
func (w *podWriter) write(ctx context.Context) (bool, error) {
	step := replacement[w.step%len(replacement)]
	slot := w.step / len(replacement) % len(w.pods)
	w.step++
	client := w.server.caches[podKind].client
	switch step {
	case recordEvent:
		lease, err := w.server.eventLease(ctx)
		if err != nil {
			return false, err
		}
		return false, newObject(eventPrefix, eventBytes).put(ctx, w.server.eventClient, lease)
	case remove:
		return true, w.pods[slot].delete(ctx, client)
	case create:
		w.pods[slot] = newObject(kindPrefix(podKind), podBytes)
		defer w.newest.Store(&w.pods[slot].key)
	case readAndUpdate:
		if err := w.server.readPod(ctx, w.pods[slot].key); err != nil {
			return false, err
		}
	}
	return true, w.pods[slot].put(ctx, client, clientv3.NoLease)
}

// A controlPlane has the API servers and the objects.
type controlPlane struct {
	servers        []*apiServer
	podWriters     []*podWriter
	nodeLeases     []*object
	compactVersion int64
}

func newControlPlane(endpoints []string, version profile) *controlPlane {
	plane := &controlPlane{}
	for _, endpoint := range endpoints {
		plane.servers = append(plane.servers, newAPIServer(endpoint, version))
	}
	for kind := firstQuietKind; kind < *kindCount; kind++ {
		plane.createObjects(kind, objectsPerQuietKind, quietObjectBytes)
	}
	plane.nodeLeases = plane.createObjects(leaseKind, *nodeCount, leaseBytes)
	pods := plane.createObjects(podKind, *podCount, podBytes)
	writers := min(podWritersMax, len(pods))
	for number := range writers {
		share := pods[number*len(pods)/writers : (number+1)*len(pods)/writers]
		// The writers begin at different steps, so that the mix is the same at all times.
		writer := &podWriter{server: plane.server(number), pods: share, step: number % len(replacement)}
		writer.newest.Store(&share[len(share)-1].key)
		plane.podWriters = append(plane.podWriters, writer)
	}
	return plane
}

// server distributes numbered clients or requests over the API servers.
func (p *controlPlane) server(number int) *apiServer {
	return p.servers[number%len(p.servers)]
}

func (p *controlPlane) createObjects(kind, count, size int) []*object {
	objects := make([]*object, count)
	var group sync.WaitGroup
	for worker := range fillConcurrency {
		group.Go(func() {
			for number := worker; number < count; number += fillConcurrency {
				objects[number] = newObject(kindPrefix(kind), size)
				check(objects[number].put(context.Background(), p.server(number).caches[kind].client, clientv3.NoLease))
			}
		})
	}
	group.Wait()
	return objects
}
