// Package reference generates the reference pages of commands and metrics from the node's own tables ("make gen"), and
// checks the alerts, the dashboard and the manual's table of feature levels against them.
package reference
