// Package observe is the area that shows a node to operators. It decides nothing: whether the cluster is healthy is up to
// control/health.
//
//	metrics     Prometheus metrics
//	history     the last hour's samples and events, in memory
//	audit       the audit trail
//	httpserver  the HTTP port: its routes and authentication
//	console     the web console, which is a client of the node
//
// They may use every area but node and commands.
package observe
