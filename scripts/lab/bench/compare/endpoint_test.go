//go:build linux

package main

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
)

func TestClientsSpreadOverTLSServersAndAuthenticate(t *testing.T) {
	certified := httptest.NewTLSServer(nil) // only for its certificate
	defer certified.Close()
	to := endpoint{password: "secret", tls: certified.Client().Transport.(*http.Transport).TLSClientConfig.Clone()}
	to.tls.ServerName = "127.0.0.1"
	value := strings.Repeat("x", 40_000) // several records
	var clients [3]atomic.Int64
	var answered atomic.Int64
	for i := range clients {
		ln, err := tls.Listen("tcp", "127.0.0.1:0", certified.TLS)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		to.addrs = append(to.addrs, ln.Addr().String())
		go serve(ln, func(conn net.Conn) {
			r := bufio.NewReader(conn)
			if v, err := respclient.Read(r); err != nil || v.Elems[len(v.Elems)-1].Str != "secret" {
				return
			}
			clients[i].Add(1)
			fmt.Fprint(conn, "+OK\r\n")
			for _, err := respclient.Read(r); err == nil; _, err = respclient.Read(r) {
				answered.Add(1)
				fmt.Fprintf(conn, "$%d\r\n%s\r\n", len(value), value)
			}
		})
	}
	pool, err := newClientPool(to, workloads["get"], 6)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.close()
	ops, err := pool.work(t.Context(), time.Now(), 20*time.Millisecond)
	if err != nil || len(ops) != int(answered.Load()) {
		t.Errorf("%d operations for %d replies: %v", len(ops), answered.Load(), err)
	}
	for i := range clients {
		if n := clients[i].Load(); n != 2 {
			t.Errorf("server %d has %d clients, want 2", i, n)
		}
	}
}

func TestLocalizeLeavesNoAddressBeyondLoopback(t *testing.T) {
	n := &proctest.Node{ID: "bench-1", RESP: "127.0.0.1:1", Cluster: "127.0.0.1:2"}
	all := []*proctest.Node{n}
	got, err := localize("bench-1.invalid 0.0.0.0:6379 0.0.0.0:26379 /etc/phonond/password\n", n, all, "/files", "127.0.0.1:3")
	if want := "127.0.0.1:2 127.0.0.1:1 127.0.0.1:3 /files/password\n"; got != want || err != nil {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := localize("new.listen: 0.0.0.0:9000\n", n, all, "/files", ""); err == nil {
		t.Error("an unknown port would listen on all interfaces")
	}
}
