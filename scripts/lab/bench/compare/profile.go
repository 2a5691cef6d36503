//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"time"

	"phonond/scripts/harness/proctest"
)

// cpuProfile returns a node's CPU profile of the next d, rounded up to seconds.
func (t *testCluster) cpuProfile(ctx context.Context, n *proctest.Node, d time.Duration) ([]byte, error) {
	return t.get(ctx, n, fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", math.Ceil(d.Seconds())))
}

// get returns a page from a node's HTTP port.
func (t *testCluster) get(ctx context.Context, n *proctest.Node, path string) ([]byte, error) {
	to, scheme := t.at(n), "http"
	if to.tls != nil {
		scheme = "https"
	}
	url := scheme + "://" + n.HTTP + path
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	if to.password != "" {
		req.SetBasicAuth("default", to.password)
	}
	// A compressor would add a megabyte to the node's allocations.
	transport := &http.Transport{TLSClientConfig: to.tls, DisableKeepAlives: true, DisableCompression: true}
	reply, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err == nil && reply.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, reply.Status, body)
	}
	return body, err
}
