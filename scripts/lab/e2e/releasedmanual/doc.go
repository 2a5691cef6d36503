// Package releasedmanual checks that the programs and command lines in the README, the manual and the examples of
// release 0.7.0 work with today's binaries and clients. It needs git history.
//
// It copies the checkout, puts the released pages and the tests that ran them in place of today's, and runs those
// tests. They come from the release too, because whoever removes a feature also removes today's test of it. Command
// lines that cannot be run on one machine, and names that only the prose has, are checked without running them.
//
// A break that the changelog lists gets an entry in exemptions_test.go.
package releasedmanual
