package transfer_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

// differences changes one side between the copy and the comparison. Each key is named after its change.
func (s scenario) differences() {
	source := proctest.RunRedis(s)
	s.do(
		source, "mset string a type a ttl a missing a source a same a", "rpush order a b", "sadd member a b",
		"sadd extra a", "hset field a 1", "zadd score 0.1 a", "xadd entry 1-1 a b", "xadd no-entry 1-1 a b",
		"zadd same-scores 0.1 a -0 b inf c", "hset same-hash b 1 a 2 c 3", "xadd same-stream 1-1 a b",
		"pfadd same-count a b", "pfadd count a b",
	)
	for _, key := range []string{"no-group", "position", "acknowledged", "consumer", "same-group"} {
		s.do(source, "xadd "+key+" 1-1 a b", "xadd "+key+" 2-1 a b", "xgroup create "+key+" g 0",
			"xreadgroup group g ann count 1 streams "+key+" >")
	}
	var scans, dumps atomic.Int64
	from := transfer.Server{Open: func(db int, _ transfer.ConnectHook) *redis.Client {
		return redis.NewClient(&redis.Options{
			DB:          db,
			Protocol:    2,
			ReadTimeout: proctest.Timeout,
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				conn, err := net.Dial("tcp", source)
				return spy{conn, func(sent []byte) {
					dumps.Add(int64(bytes.Count(sent, []byte("\ndump\r"))))
					if dumps.Load() > 0 && bytes.Contains(sent, []byte("\nscan\r")) && scans.Add(1) == 1 {
						s.do(source, "set source b", "pfcount same-count")
						s.do(
							s.cluster, "set string b", "del type missing", "rpush type a", "expire ttl 1000",
							"lmove order order left right", "srem member a", "sadd member c", "sadd extra b",
							"hset field a 1.0", "zadd score 0.10000000000000002 a", "del entry", "xadd entry 1-1 a c",
							"xdel no-entry 1-1", "pfadd count c", "xgroup destroy no-group g", "xgroup setid position g $",
							"xack acknowledged g 1-1", "xclaim consumer g bob 0 1-1", "xclaim same-group g ann 0 1-1",
						)
					}
				}}, err
			},
		})
	}}
	r, err := transfer.New(transfer.Options{From: from, To: serverAt(s.cluster)}).Run(s.Context())
	must(s.T, err)
	want := map[string]int64{transfer.ReasonValuesDiffer: 15, "the target lacks the key": 1, "the times to live differ": 1}
	got := map[string]int64{}
	for _, k := range r.Differ {
		got[k.Reason] = k.Keys
	}
	if fmt.Sprint(got) != fmt.Sprint(want) || strings.Contains(fmt.Sprint(r.Differ), "same") {
		s.Errorf("differences: %v, want %v", r.Differ, want)
	}
}
