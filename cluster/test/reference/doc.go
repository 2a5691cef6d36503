// Package reference generates the reference pages of commands and metrics from the node's own tables ("make gen"), and
// checks the alerts and the dashboard against them.
package reference
