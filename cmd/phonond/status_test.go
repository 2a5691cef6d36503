package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/cluster/identity"
	"phonond/cluster/shared/pki"
)

func TestStatusShowsExpiringCAAndSettingsThatAwaitRestart(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, port := t.TempDir(), freeDevPort(t)
	end := time.Now().Add(100 * time.Hour)
	ca, _, err := pki.Open(filepath.Join(dir, "ca"), "root", pki.Validity{From: end.AddDate(-1, 0, 0), To: end})
	must(err)
	must(ca.Node(filepath.Join(dir, "node"), identity.Node{ClusterName: "phonond", Region: "east", Node: "a"},
		pki.For(time.Hour)))
	file := filepath.Join(dir, "phonond.yaml")
	configure := func(more string) {
		const format = "data_dir: %[1]s/data\n" +
			"cluster.tls: {cert: %[1]s/node.crt, key: %[1]s/node.key, ca: %[1]s/ca.crt}\n%s"
		must(os.WriteFile(file, fmt.Appendf(nil, format, dir, more), 0o600))
	}
	configure("")
	var server sync.WaitGroup
	defer server.Wait()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	server.Go(func() {
		defer stop()
		run(ctx, []string{
			"server", "--config", file, "--node=a", "--region=east", "--regions=east=" + loopback(port+clusterPorts),
			"--disk-reserve=0", "--resp-listen=" + loopback(port),
			"--cluster-listen=" + loopback(port+clusterPorts), "--gossip-listen=" + loopback(port+gossipPorts),
			"--http-listen=" + loopback(port+httpPorts),
		}, nil, io.Discard, t.Output())
	})
	client := redis.NewClient(&redis.Options{Addr: loopback(port), ReadTimeout: time.Minute})
	defer client.Close()
	for client.Set(ctx, "k", "v", 0).Err() != nil {
		must(ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
	status := func(text string, want bool) {
		t.Helper()
		reply, err := client.Do(ctx, "PHONON.STATUS").Result()
		if err != nil || strings.Contains(fmt.Sprint(reply), text) != want {
			t.Errorf("PHONON.STATUS = %v, %v; want %q: %v", reply, err, text, want)
		}
	}
	status(`node a: the CA certificate "root" for nodes expires in 4 days`, true)
	status("await a restart", false)
	configure("max_memory: 4gb\nreads: lease\nlog.level: warn\n")
	status("node a: changed settings await a restart: reads, max_memory", true)
	must(client.ConfigSet(ctx, "maxmemory", "4gb").Err())
	status("reads, max_memory", false)

	for path, want := range map[string]string{
		"/metrics": fmt.Sprintf("phonond_certificate_end_timestamp_seconds{use=\"nodes_ca\"} %v\n", float64(end.Unix())),
		"/":        "await a restart: reads",
	} {
		reply, err := http.Get("http://" + loopback(port+httpPorts) + path)
		must(err)
		page, err := io.ReadAll(reply.Body)
		reply.Body.Close()
		if err != nil || !strings.Contains(string(page), want) {
			t.Errorf("%s lacks %q: %v", path, want, err)
		}
	}
	configure("")
	status("await a restart", false)
}
