// Package testserver starts a server of its own for each of Kubernetes' storage tests.
//
// It stands in for k8s.io/apiserver/pkg/storage/etcd3/testserver, which runs an etcd inside of the test program:
// tests.kit.judges compiles the storage tests with this file in its place. JUDGED_COMMAND is the program to start, with its
// first arguments, separated by spaces.
package testserver

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

const startTimeout = 120 * time.Second

// T is what is asked of a test: a *testing.T, or the TContext of Kubernetes.
type T interface {
	Cleanup(func())
	Error(args ...any)
	Errorf(format string, args ...any)
	Fail()
	FailNow()
	Failed() bool
	Fatal(args ...any)
	Helper()
	Logf(format string, args ...any)
	Name() string
	TempDir() string
}

// freeURL returns a URL on localhost whose port nobody listened on a moment ago.
func freeURL(t T) url.URL {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return url.URL{Scheme: "http", Host: listener.Addr().String()}
}

// newTestConfig returns what a test may change before its server starts.
func newTestConfig(t T) *embed.Config {
	config := embed.NewConfig()
	config.Dir = t.TempDir()
	client, peer := freeURL(t), freeURL(t)
	config.ListenClientUrls, config.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
	config.ListenPeerUrls, config.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
	config.InitialCluster = config.InitialClusterFromName(config.Name)
	return config
}

func joined(urls []url.URL) string {
	texts := make([]string, len(urls))
	for index, one := range urls {
		texts[index] = one.String()
	}
	return strings.Join(texts, ",")
}

func arguments(config *embed.Config) []string {
	flags := []string{
		"--name=" + config.Name,
		"--data-dir=" + config.Dir,
		"--listen-client-urls=" + joined(config.ListenClientUrls),
		"--advertise-client-urls=" + joined(config.AdvertiseClientUrls),
		"--listen-peer-urls=" + joined(config.ListenPeerUrls),
		"--initial-advertise-peer-urls=" + joined(config.AdvertisePeerUrls),
		"--initial-cluster=" + config.InitialCluster,
		"--log-level=error",
	}
	if config.QuotaBackendBytes > 0 {
		flags = append(flags, fmt.Sprintf("--quota-backend-bytes=%d", config.QuotaBackendBytes))
	}
	if tls := config.ClientTLSInfo; tls.CertFile != "" {
		flags = append(flags, "--cert-file="+tls.CertFile, "--key-file="+tls.KeyFile)
		if tls.TrustedCAFile != "" {
			flags = append(flags, "--trusted-ca-file="+tls.TrustedCAFile)
		}
		if tls.ClientCertAuth {
			flags = append(flags, "--client-cert-auth")
		}
	}
	return flags
}

// environment has what is a flag of another name before etcd 3.6; a server passes over names that it does not know.
func environment(config *embed.Config) []string {
	variables := os.Environ()
	if interval := config.WatchProgressNotifyInterval; interval > 0 {
		for _, prefix := range []string{"ETCD_", "ETCD_EXPERIMENTAL_"} {
			variables = append(variables, prefix+"WATCH_PROGRESS_NOTIFY_INTERVAL="+interval.String())
		}
	}
	return variables
}

// RunEtcd starts a server that ends with the test, and returns a client of it.
func RunEtcd(t T, changes ...func(config *embed.Config)) *kubernetes.Client {
	t.Helper()
	command := strings.Fields(os.Getenv("JUDGED_COMMAND"))
	if len(command) == 0 {
		t.Fatal("JUDGED_COMMAND names no program to test")
	}
	config := newTestConfig(t)
	for _, change := range changes {
		change(config)
	}
	var log bytes.Buffer
	server := exec.Command(command[0], append(command[1:], arguments(config)...)...)
	server.Env = environment(config)
	server.Stdout, server.Stderr = &log, &log
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		server.Wait()
		close(ended)
	}()
	t.Cleanup(func() {
		server.Process.Kill()
		<-ended
		if t.Failed() && log.Len() > 0 {
			t.Logf("the server's log:\n%s", log.String())
		}
	})
	tlsConfig, err := config.ClientTLSInfo.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.New(clientv3.Config{
		TLS:         tlsConfig,
		Endpoints:   strings.Split(joined(config.AdvertiseClientUrls), ","),
		DialTimeout: 10 * time.Second,
		Logger:      zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for {
		// A linearizable read: the server has a leader.
		attempt, done := context.WithTimeout(ctx, 5*time.Second)
		_, err := client.KV.Get(attempt, "started")
		done()
		if err == nil {
			break
		}
		select {
		case <-ended:
			t.Fatal(fmt.Sprintf("the server has ended:\n%s", log.String()))
		case <-ctx.Done():
			t.Fatal(fmt.Sprintf("the server did not start: %v", err))
		case <-time.After(20 * time.Millisecond):
		}
	}
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV = storagetesting.NewKVRecorder(client.KV, recorder)
	client.Kubernetes = recorder
	return client
}
