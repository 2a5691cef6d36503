// Package deploying tests real workers that are written as in the README, with no precautions of their own. They go
// through deployments by SIGTERM, outages that outlast their sessions, and SIGKILL.
package deploying
