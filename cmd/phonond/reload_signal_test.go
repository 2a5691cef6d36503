package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"
)

// logHook is called with each line of a log.
type logHook func(line []byte)

func (h logHook) Write(line []byte) (int, error) {
	h(line)
	return len(line), nil
}

// reloadWhileStarting runs a node, and replaces its configuration and sends SIGHUP as it starts. It returns when the
// node has reloaded.
func reloadWhileStarting(t *testing.T, before, after string) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	dir, port := t.TempDir(), freeDevPort(t)
	file := filepath.Join(dir, "phonond.yaml")
	check := func(err error) {
		if err != nil {
			t.Error(err)
		}
	}
	check(os.WriteFile(file, []byte(before), 0o600))
	waiting, reloaded := context.WithTimeout(t.Context(), time.Minute)
	defer reloaded()
	log := logHook(func(line []byte) {
		t.Logf("%s", line)
		switch {
		case bytes.Contains(line, []byte("msg=starting ")):
			check(os.WriteFile(file, []byte(after), 0o600))
			check(syscall.Kill(os.Getpid(), syscall.SIGHUP))
		case bytes.Contains(line, []byte("reloaded certificates")):
			reloaded()
		}
	})
	var server sync.WaitGroup
	t.Cleanup(server.Wait)
	server.Go(func() {
		run(t.Context(), []string{
			"server", "--config", file, "--node=a", "--region=east", "--regions=east=" + loopback(port+clusterPorts),
			"--data-dir=" + dir + "/data", "--disk-reserve=0",
			"--resp-listen=" + loopback(port), "--cluster-listen=" + loopback(port+clusterPorts),
			"--gossip-listen=" + loopback(port+gossipPorts), "--http-listen=off",
		}, nil, io.Discard, log)
	})
	<-waiting.Done()
	if waiting.Err() != context.Canceled {
		t.Fatal("the node has not reloaded")
	}
}

func TestReloadSendsMirrorPasswordOnlyToItsRedis(t *testing.T) {
	listen := func() *net.TCPListener {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	for _, want := range []string{"first", "second"} {
		t.Run(want, func(t *testing.T) {
			redis := listen()
			addresses := listen().Addr().String()
			if want == "second" { // the same Redis, with another replica
				addresses += "," + redis.Addr().String()
			}
			requests := make(chan []byte)
			go func() {
				for conn, err := redis.Accept(); err == nil; conn, err = redis.Accept() {
					request := make([]byte, 256)
					n, _ := conn.Read(request)
					conn.Close()
					select {
					case requests <- request[:n]:
					default:
					}
				}
			}()
			const format = "mirror: {east: {addresses: %q, password: %s}}"
			reloadWhileStarting(t, fmt.Sprintf(format, redis.Addr(), "first"), fmt.Sprintf(format, addresses, "second"))
			var request []byte
			for range 2 { // the first may have been under way
				select {
				case request = <-requests:
				case <-time.After(time.Minute):
					t.Fatal("the mirror does not connect")
				}
			}
			if !bytes.Contains(request, []byte(want)) {
				t.Errorf("the Redis got %q, want the password %s", request, want)
			}
		})
	}
}
