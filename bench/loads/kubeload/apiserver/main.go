// apiserver sends an etcd cluster the requests of a Kubernetes control plane, through the client that Kubernetes uses.
//
// It simulates one API server for each endpoint. After it has created the objects, it prints "{}". Then it reads
// commands from standard input, and responds to each with one line of JSON:
//
//	{"do": "list", "stream": true}                  list every cached kind, as an API server does when it starts
//	{"do": "watch"}                                 start the watch caches
//	{"do": "run", "rate": 300, "intervals": 3}      apply the load for three compaction intervals (see load.go)
//	{"do": "saturate", "writes": 20000, "inflight": 200}    replace pods as fast as possible
//
// Wrong data ends the program with status 1.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"io"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"time"
)

var (
	endpoints   = flag.String("endpoints", "", "comma-separated client URLs")
	caFile      = flag.String("cacert", "", "CA certificate")
	certFile    = flag.String("cert", "", "client certificate")
	keyFile     = flag.String("key", "", "client key")
	profileName = flag.String("profile", "1.34", "Kubernetes version: 1.34 or 1.38")
	podCount    = flag.Int("pods", 30000, "number of pods")
	nodeCount   = flag.Int("nodes", 1000, "number of nodes")
	kindCount   = flag.Int("kinds", 150, "number of cached kinds, including pods and leases")
	interval    = flag.Duration("interval", 5*time.Minute, "interval of compactions and consistency checks")
)

// A profile has the differences between versions of kube-apiserver.
type profile struct {
	watchesPreviousValues bool
	getsFromCache         bool
}

var profiles = map[string]profile{
	"1.34": {watchesPreviousValues: true},
	"1.38": {getsFromCache: true},
}

type command struct {
	Do        string
	Stream    bool
	Rate      float64
	Intervals int
	Writes    int64
	InFlight  int
}

type figures map[string]float64

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// firstList lists everything from each member in turn, as a new API server, and reports the median duration.
func firstList(stream bool) figures {
	var durations latencies
	for endpoint := range strings.SplitSeq(*endpoints, ",") {
		server := newAPIServer(endpoint, profile{})
		// Two collections empty gRPC's buffer pools, so that an earlier list does not affect this one.
		runtime.GC()
		runtime.GC()
		started := time.Now()
		check(server.listAll(context.Background(), stream))
		durations.add(time.Since(started))
		server.close()
	}
	return figures{"seconds": durations.quantileMs(0.5) / 1000}
}

func execute(plane *controlPlane, request command) figures {
	switch request.Do {
	case "list":
		return firstList(request.Stream)
	case "watch":
		for _, server := range plane.servers {
			server.startWatches()
		}
	case "run":
		return runLoad(plane, request)
	case "saturate":
		return saturate(plane, request)
	default:
		log.Fatalf("unknown command %q", request.Do)
	}
	return figures{}
}

func main() {
	flag.Parse()
	version, known := profiles[*profileName]
	if !known || *endpoints == "" || *podCount < 1 || *nodeCount < 1 || *kindCount <= firstQuietKind {
		log.Fatal("expected -endpoints, a -profile of 1.34 or 1.38, and at least 1 pod, 1 node and 3 kinds")
	}
	// The generator shares the cores with the members, so it trades memory for CPU time.
	debug.SetGCPercent(400)
	plane := newControlPlane(strings.Split(*endpoints, ","), version)
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	check(output.Encode(figures{}))
	for {
		var request command
		err := input.Decode(&request)
		if err == io.EOF {
			return
		}
		check(err)
		check(output.Encode(execute(plane, request)))
	}
}
