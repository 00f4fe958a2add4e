// A service that registers itself with naming/endpoints and campaigns in a concurrency.Election, on one session.
//
//	registry ENDPOINT,... PREFIX NAME TTL_SECONDS
//
// It prints what it believes to be: "follower" or "leader". Like most such services it watches only its session, and
// starts again when that ends. SIGUSR1 makes a leader resign and queue again; SIGTERM revokes the session.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
)

const retryPause = 200 * time.Millisecond

type service struct {
	client       *clientv3.Client
	prefix, name string
	ttl          int
	resign       chan os.Signal
}

func main() {
	ttl, err := strconv.Atoi(os.Args[4])
	if err != nil {
		log.Fatal(err)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ",")})
	if err != nil {
		log.Fatal(err)
	}
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	s := service{client, os.Args[2], os.Args[3], ttl, make(chan os.Signal, 1)}
	signal.Notify(s.resign, syscall.SIGUSR1)
	for running.Err() == nil {
		log.Print(s.runSession(running))
		time.Sleep(retryPause)
	}
}

func (s service) runSession(running context.Context) error {
	session, err := concurrency.NewSession(s.client, concurrency.WithTTL(s.ttl))
	if err != nil {
		return err
	}
	defer session.Close()
	defer fmt.Println("follower")
	ctx, cancel := context.WithCancel(running)
	defer cancel()
	go func() {
		<-session.Done()
		cancel()
	}()

	target := s.prefix + "services"
	manager, err := endpoints.NewManager(s.client, target)
	if err != nil {
		return err
	}
	err = manager.AddEndpoint(ctx, target+"/"+s.name, endpoints.Endpoint{Addr: s.name}, clientv3.WithLease(session.Lease()))
	if err != nil {
		return err
	}
	return s.campaign(ctx, concurrency.NewElection(session, s.prefix+"election"))
}

func (s service) campaign(ctx context.Context, election *concurrency.Election) error {
	for {
		fmt.Println("follower")
		if err := election.Campaign(ctx, s.name); err != nil {
			return err
		}
		fmt.Println("leader")
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.resign:
			if err := election.Resign(ctx); err != nil {
				return err
			}
		}
	}
}
