// Package snippets runs code blocks of the manual against real processes. It reads each block from its page, and
// replaces only hosts, ports, paths and placeholders. The tests need Linux, where all of 127.0.0.0/8 is loopback.
//
// docs/test/snippets_test.go lists what runs the other blocks.
package snippets
