//go:build !linux

package node

import "net"

func closeFirstOnExit(ln net.Listener) net.Listener { return ln }
