package mirrortoredis

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// Creates the user with the ACL SETUSER command from docs/operate/mirror.md, and makes the mirror send every kind of
// command it uses.
func TestDocumentedACLUserHasSufficientPermissions(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../../../docs/operate/mirror.md")
	if err != nil {
		t.Fatal(err)
	}
	line := regexp.MustCompile(`(?m)^ACL SETUSER mirror .* ~\* .*$`).FindString(string(manual))
	if line == "" {
		t.Fatal("docs/operate/mirror.md has no ACL SETUSER mirror")
	}
	var args []any
	for word := range strings.FieldsSeq(strings.Replace(line, "~*", "~live:*", 1)) {
		args = append(args, word)
	}
	addr := proctest.RunRedis(t)
	admin := redis.NewClient(&redis.Options{Addr: addr})
	defer admin.Close()
	if err := admin.Do(t.Context(), args...).Err(); err != nil {
		t.Fatal(err)
	}
	target := Target{Addresses: []string{addr}, Username: "mirror", Password: "PASSWORD", Prefix: "live:"}

	c := newCluster(t)
	m, r := c.start("a", target)
	for _, command := range []string{
		"SET s.1 abcdef", "HSET h.1 a 1 b 2 c 3", "RPUSH l.1 a b c d", "SADD s.2 a b c", "ZADD z.1 1 a 2 b 3 c",
		"XADD x.1 1 a b", "XADD x.1 2 a b", "XADD x.1 3 a b", "XADD x.1 4 a b", "XGROUP CREATE x.1 g 0", "XREADGROUP GROUP g c COUNT 2 STREAMS x.1 >",
		"SET s.3 x PX 100000000", "SET gone.1 x",
	} {
		c.do(0, strings.Fields(command)...)
	}
	c.do(1, "SET", "large.1", strings.Repeat("x", 3*startByteLimit))
	expectEqual(t, r, addr, "live:")
	for _, command := range []string{ // the mirror sends these changes as incremental commands if that is shorter than the value
		"APPEND s.1 g", "SETRANGE s.1 2 z", "HDEL h.1 a", "HSET h.1 b 3", "LPOP l.1", "LPUSH l.1 x y", "LSET l.1 1 e", "SREM s.2 a",
		"ZREM z.1 a", "XADD x.1 5 c d", "XTRIM x.1 MAXLEN 4", "XDEL x.1 4", "XACK x.1 g 2", "ZADD z.1 5 b", "PERSIST s.3", "DEL gone.1",
	} {
		c.do(0, strings.Fields(command)...)
		r.follow(0)
	}
	expectEqual(t, r, addr, "live:")
	m.Resync(true) // a full resync makes the mirror SCAN the target Redis
	expectEqual(t, r, addr, "live:")
	verified(t, m)

	ctx, end := context.WithTimeout(t.Context(), testTimeout)
	defer end()
	conn, err := dialTo(ctx, &target, target.Addresses[0], "live:other")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.close()
	if err := conn.deleteByScript(ctx, 1, []any{"live:large.1"}, cursor{cluster: "c1"}); err != nil {
		t.Errorf("deleteByScript: %v", err)
	}
	if admin.Exists(ctx, "live:other").Val() != 1 {
		t.Error("deleteByScript did not write the cursor")
	}
}
