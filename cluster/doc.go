// Package cluster runs a node of a phonond cluster.
package cluster
