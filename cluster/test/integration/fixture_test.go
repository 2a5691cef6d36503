// Package integration tests whole clusters through their ports, in virtual time. Package clustertest runs them.
// A file's name starts with its subject, such as lock, members or sentinel. Tests that concern only the admin commands,
// backups or the migration of keys are beside that code, in cluster/internal.
package integration

import (
	"context"
	"fmt"
	"testing"

	"phonond/cluster/test/clustertest"
)

const (
	password    = clustertest.Password
	respPort    = clustertest.RESPPort
	clusterPort = clustertest.ClusterPort
)

type (
	Region  clustertest.Region // not an alias, so that vet accepts Region{"us", 3}
	network = clustertest.Network
)

// Cluster is the harness's cluster, to which the tests add their own steps and checks as methods.
type Cluster struct {
	*clustertest.Cluster
	t       testing.TB
	regions []Region // the initial ones
	appUser string   // the user of the Go client's processes; "" for the default user
}

// Client is the same for the harness's client.
type Client struct {
	*clustertest.Client
	t testing.TB
}

func New(t testing.TB, regions ...Region) *Cluster {
	return &Cluster{Cluster: clustertest.New(t, harnessRegions(regions)...), t: t, regions: regions}
}

func harnessRegions(regions []Region) (list []clustertest.Region) {
	for _, r := range regions {
		list = append(list, clustertest.Region(r))
	}
	return list
}

func (c *Cluster) Client(node string) *Client {
	c.t.Helper()
	return &Client{c.Cluster.Client(node), c.t}
}

func (c *Cluster) Dial(ctx context.Context, node string) (*Client, error) {
	client, err := c.Cluster.Dial(ctx, node)
	if err != nil {
		return nil, err
	}
	return &Client{client, c.t}, nil
}

func addr(host string, port int) string { return fmt.Sprintf("%s:%d", host, port) }
