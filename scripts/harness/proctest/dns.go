package proctest

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
)

// DNS is an in-memory name server that gives one answer for all names. The zero value never answers.
type DNS struct{ ips atomic.Pointer[[]string] }

// Point sets the IPv4 addresses in the answer. Without any, lookups fail.
func (d *DNS) Point(ips ...string) { d.ips.Store(&ips) }

// Hang leaves queries unanswered until the next call of Point.
func (d *DNS) Hang() { d.ips.Store(nil) }

// Resolver returns a resolver that asks only d.
func (d *DNS) Resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go d.serve(server)
		return client, nil
	}}
}

func (d *DNS) serve(conn net.Conn) {
	defer conn.Close()
	for size := uint16(0); binary.Read(conn, binary.BigEndian, &size) == nil; {
		query := make([]byte, size)
		_, err := io.ReadFull(conn, query)
		if ips := d.ips.Load(); err == nil && ips != nil {
			reply := dnsReply(query, *ips)
			_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
		}
	}
}

// dnsReply answers a query with one question (RFC 1035, section 4.1).
func dnsReply(query []byte, ips []string) []byte {
	const headerSize, typeA, classIN, response, recursive, pointer = 12, 1, 1, 0x80, 0x80, 0xc0
	typeAt := headerSize + bytes.IndexByte(query[headerSize:], 0) + 1
	if binary.BigEndian.Uint16(query[typeAt:]) != typeA {
		ips = nil
	}
	reply := []byte{query[0], query[1], response, recursive, 0, 1, 0, byte(len(ips)), 0, 0, 0, 0}
	reply = append(reply, query[headerSize:typeAt+4]...)
	for _, ip := range ips {
		reply = append(reply, pointer, headerSize, 0, typeA, 0, classIN, 0, 0, 0, 0, 0, net.IPv4len)
		reply = append(reply, net.ParseIP(ip).To4()...)
	}
	return reply
}
