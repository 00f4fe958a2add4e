package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
)

// The cached kinds. The objects of a quiet kind never change.
const (
	podKind = iota
	leaseKind
	firstQuietKind
)

const (
	eventPrefix    = "/registry/events/"
	eventLeaseTTLS = 3660
	eventsPerLease = 1000
	leaseReuse     = time.Minute
	cacheTimeout   = 3 * time.Second
)

var errFallback = errors.New("a watch cache was more than 3 s behind, so the read went to the store")

func kindPrefix(kind int) string {
	switch kind {
	case podKind:
		return "/registry/pods/"
	case leaseKind:
		return "/registry/leases/"
	}
	return fmt.Sprintf("/registry/kind-%03d/", kind)
}

// An apiServer uses one member, as kubeadm configures it. Events have no watch cache.
type apiServer struct {
	profile
	caches      []*cache // by kind
	eventClient *kubernetes.Client

	leaseMutex   sync.Mutex
	lease        clientv3.LeaseID
	leaseGranted time.Time
	leaseUses    int
}

func connect(endpoint string) *kubernetes.Client {
	tls, err := transport.TLSInfo{TrustedCAFile: *caFile, CertFile: *certFile, KeyFile: *keyFile}.ClientConfig()
	check(err)
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: tls, Logger: zap.NewNop()})
	check(err)
	// Connect now, so that no measurement includes a handshake.
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_, err = client.KV.Get(ctx, compactKey, clientv3.WithSerializable())
	check(err)
	return client
}

func newAPIServer(endpoint string, version profile) *apiServer {
	server := &apiServer{profile: version, eventClient: connect(endpoint)}
	for kind := range *kindCount {
		server.caches = append(server.caches, &cache{client: connect(endpoint), prefix: kindPrefix(kind)})
	}
	return server
}

func (s *apiServer) close() {
	check(s.eventClient.Close())
	for _, cache := range s.caches {
		check(cache.client.Close())
	}
}

func (s *apiServer) startWatches() {
	for _, cache := range s.caches {
		cache.startWatch(s.watchesPreviousValues)
	}
}

// listAll lists all cached kinds concurrently.
func (s *apiServer) listAll(ctx context.Context, stream bool) error {
	failures := make([]error, len(s.caches))
	var group sync.WaitGroup
	for kind, cache := range s.caches {
		list := cache.listPages
		if stream {
			list = cache.listStream
		}
		group.Go(func() { failures[kind] = list(ctx) })
	}
	group.Wait()
	return errors.Join(failures...)
}

// readFromCache waits until the cache is fresh. If that takes too long, it reads from the store and reports an error.
func readFromCache(ctx context.Context, cache *cache, readFromStore func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, cacheTimeout)
	defer cancel()
	err := cache.waitUntilFresh(limited)
	if err != nil && limited.Err() != nil {
		return errors.Join(errFallback, readFromStore(ctx))
	}
	return err
}

// list serves a client's list.
func (s *apiServer) list(ctx context.Context, kind int) error {
	return readFromCache(ctx, s.caches[kind], s.caches[kind].listPages)
}

// getPod serves a client's get.
func (s *apiServer) getPod(ctx context.Context, key string) error {
	if !s.getsFromCache {
		return s.readPod(ctx, key)
	}
	return readFromCache(ctx, s.caches[podKind], func(ctx context.Context) error { return s.readPod(ctx, key) })
}

func (s *apiServer) readPod(ctx context.Context, key string) error {
	_, err := s.caches[podKind].client.Kubernetes.Get(ctx, key, kubernetes.GetOptions{})
	return err
}

// eventLease returns the lease for a new Event. Up to 1,000 Events of the same minute share one.
func (s *apiServer) eventLease(ctx context.Context) (clientv3.LeaseID, error) {
	s.leaseMutex.Lock()
	defer s.leaseMutex.Unlock()
	if s.leaseUses == eventsPerLease || time.Since(s.leaseGranted) > leaseReuse {
		response, err := s.eventClient.Grant(ctx, eventLeaseTTLS)
		if err != nil {
			return clientv3.NoLease, err
		}
		s.lease, s.leaseGranted, s.leaseUses = response.ID, time.Now(), 0
	}
	s.leaseUses++
	return s.lease, nil
}
