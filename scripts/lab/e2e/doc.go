// Package e2e holds the end-to-end tests: each starts a cluster of real phonond processes on
// loopback, injects a fault or runs a real client, and checks what an operator would see.
// "make test-processes" runs them. The subpackages are longer scenarios, each a subcommand of the
// lab binary. Nothing imports this package.
package e2e
