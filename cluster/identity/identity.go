// Package identity names nodes and clusters, as they appear in certificates and in the handshake between nodes.
// It is part of the Go API. It never verifies a name: package transport does.
package identity

import (
	"encoding/hex"
	"net/url"
)

// Node identifies a node.
type Node struct {
	Cluster     ClusterID // zero until the node belongs to a cluster
	ClusterName string    // the cluster's name as it appears in certificates; needed only with TLS
	Region      string
	Node        string // the node id
}

// URI returns the name that a node's certificate must have exactly once among its subject alternative
// names: phonond://cluster/region/node. Addresses are not checked, so a node can move without a new
// certificate.
func (id Node) URI() *url.URL {
	return &url.URL{Scheme: "phonond", Host: id.ClusterName, Path: "/" + id.Region + "/" + id.Node}
}

// ClusterID identifies a cluster. It is chosen at random when the cluster is created. Zero means that the node
// has not joined a cluster.
type ClusterID [16]byte

// IsZero reports whether id is unset.
func (id ClusterID) IsZero() bool { return id == ClusterID{} }

func (id ClusterID) String() string { return hex.EncodeToString(id[:]) }
