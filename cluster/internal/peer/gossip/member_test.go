package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"
)

var sample = Member{
	ID:          "node-1",
	Region:      "us-east-1",
	ClusterAddr: "10.0.0.1:7379",
	RESPAddr:    "[::1]:6379",
	Version:     "1.2.3",
	Incarnation: 1<<40 + 5,
}

func TestMetadataEncodingMatchesGoldenBytes(t *testing.T) {
	const want = "\x01\x00\x00\x00\x01\x00\x00\x00\x00\x05" + "\x06node-1" + "\x09us-east-1" + "\x0d10.0.0.1:7379" + "\x0a[::1]:6379" + "\x051.2.3"
	b, err := encodeMeta(sample)
	if string(b) != want || err != nil {
		t.Fatalf("encodeMeta = %q, %v\nwant %q", b, err, want)
	}
	m, err := decodeMeta(b)
	if m != sample || err != nil {
		t.Fatalf("decodeMeta = %+v, %v; want the encoded member", m, err)
	}
}

func TestLargestMetadataFitsMemberlistLimit(t *testing.T) {
	name, addr := strings.Repeat("n", maxName), strings.Repeat("a", maxAddress-len(":65535"))+":65535"
	b, err := encodeMeta(Member{ID: name, Region: name, ClusterAddr: addr, RESPAddr: addr, Version: name})
	if err != nil || len(b) > memberlist.MetaMaxSize {
		t.Fatalf("largest metadata: %d bytes, %v; want at most 512 bytes", len(b), err)
	}
}

func TestMalformedMetadataIsRejected(t *testing.T) {
	good, _ := encodeMeta(sample)
	for name, b := range map[string][]byte{
		"nothing":        nil,
		"cut short":      good[:len(good)-1],
		"too long":       append(bytes.Clone(good), 0),
		"huge":           make([]byte, 600),
		"another format": append([]byte{2}, good[1:]...),
		"unknown flag":   append([]byte{1, 2}, good[2:]...),
		"line in id":     bytes.Replace(good, []byte("node-1"), []byte("node\n1"), 1),
		"no port":        bytes.Replace(good, []byte(":7379"), []byte("-7379"), 1),
		"no id":          bytes.Replace(good, []byte("\x06node-1"), []byte("\x00"), 1),
	} {
		if m, err := decodeMeta(b); !errors.Is(err, errMember) {
			t.Errorf("%s: decodeMeta = %+v, %v; want errMember", name, m, err)
		}
	}
	node := &memberlist.Node{Name: "node-2@10000000005", Addr: net.IPv4(10, 0, 0, 1), Port: 7946, Meta: good}
	if err := newTable().NotifyAlive(node); !errors.Is(err, errMember) {
		t.Errorf("NotifyAlive with a name that contradicts the metadata = %v, want errMember", err)
	}
	node.Name = "node-1@10000000005"
	if err := newTable().NotifyAlive(node); err != nil {
		t.Error(err)
	}
}

func TestMemberCountIsBounded(t *testing.T) {
	table := newTable()
	node := func(id string, incarnation uint64) *memberlist.Node {
		m := Member{ID: id, Region: "us", Incarnation: incarnation}
		meta, err := encodeMeta(m)
		if err != nil {
			t.Fatal(err)
		}
		return &memberlist.Node{Name: m.name(), Addr: net.IPv4(10, 0, 0, 1), Port: 7946, Meta: meta}
	}
	for i := range maxMembers {
		table.NotifyJoin(node(fmt.Sprintf("n%d", i), 1))
	}
	if n := len(table.members()); n != maxMembers {
		t.Fatalf("got %d members, want maxMembers", n)
	}
	if err := table.NotifyAlive(node("new", 1)); err == nil {
		t.Error("a node beyond maxMembers was accepted")
	}
	if err := table.NotifyAlive(node("n7", 2)); err != nil {
		t.Errorf("NotifyAlive of a known node at the limit: %v", err)
	}
}

func TestMemberlistLogLinesMapToSlogLevels(t *testing.T) {
	for line, want := range map[string]struct {
		level slog.Level
		text  string
	}{
		"[DEBUG] memberlist: Stream connection from=a\n":               {slog.LevelDebug, "gossip: Stream connection from=a"},
		"[INFO] memberlist: Suspect b":                                 {slog.LevelInfo, "gossip: Suspect b"},
		"[WARN] memberlist: odd":                                       {slog.LevelWarn, "gossip: odd"},
		"[ERR] memberlist: Failed":                                     {slog.LevelWarn, "gossip: Failed"},
		"[ERR] Failed to shutdown transport: x":                        {slog.LevelWarn, "gossip: Failed to shutdown transport: x"},
		"[WARN] memberlist: Got ping for unexpected node 'b@1' from=a": {slog.LevelDebug, "gossip: Got ping for unexpected node 'b@1' from=a"},
		"Err: no level":                                                {slog.LevelInfo, "gossip: Err: no level"},
	} {
		if level, text := parseLogLine(line); level != want.level || text != want.text {
			t.Errorf("parseLogLine(%q): unexpected result %v, %q", line, level, text)
		}
	}
}

func FuzzDecodeMeta(f *testing.F) {
	good, _ := encodeMeta(sample)
	f.Add(good)
	f.Add(good[:20])
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMeta(b)
		if err != nil {
			return
		}
		again, err := encodeMeta(m)
		if err != nil || !bytes.Equal(again, b) {
			t.Fatalf("%q decodes to %+v, which encodes to %q, %v", b, m, again, err)
		}
	})
}
