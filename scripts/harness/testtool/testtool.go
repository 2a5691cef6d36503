// Package testtool lets tests run other programs on any developer's machine. A test that needs a program which is not
// installed is skipped, or fails if the environment variable REQUIRE_TOOLS is 1, as it is in CI.
package testtool

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Need ends the test unless all programs are in the PATH.
func Need(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			Missing(t, program)
		}
	}
}

// Missing ends a test that lacks a tool, such as "redis-server 7.0".
func Missing(t testing.TB, tool string) {
	t.Helper()
	reason := "missing tool: " + tool + `; "make tools" installs it`
	if os.Getenv("REQUIRE_TOOLS") == "1" {
		t.Fatal(reason)
	}
	t.Skip(reason)
}

// NeedLoopback skips the test unless this machine can listen on an address such as 127.0.0.2. By default, macOS cannot.
func NeedLoopback(t testing.TB, ip string) {
	t.Helper()
	ln, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
	if err != nil {
		t.Skipf("needs the loopback address %s: %v", ip, err)
	}
	ln.Close()
}

// SocketPath returns a path for a Unix socket. One in [testing.TB.TempDir] can exceed the 104 bytes that macOS allows.
func SocketPath(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "socket")
}
