package upgrade

import (
	"crypto/sha256"
	"fmt"
	"strconv"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// Reference-counted resources that clients start to use on the old release and finish on the new one.
const (
	referenced = "Carried.referenced" // a resource with two reference holders and a stored value
	executing  = "Carried.executing"  // a fully released resource whose final value a client is storing
	abandoned  = "Carried.abandoned"  // a fully released resource whose final value no client is storing

	oldPayload = "written by the old release"
)

var oldDigest = fmt.Sprintf("%x", sha256.Sum256([]byte(oldPayload)))

// openResources is what a client remembers about the unfinished resources across the upgrade.
type openResources struct {
	session     string
	generations map[string]int64
	token       string // fencing token of the client that is storing a resource's final value
}

// script sends commands, and does nothing after the first error.
type script struct {
	conn *proctest.Conn
	err  error
}

func runScript(n *proctest.Node, f func(*script)) error {
	conn, err := n.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	s := &script{conn: conn}
	f(s)
	if s.err != nil {
		return fmt.Errorf("node %s: %w", n.ID, s.err)
	}
	return nil
}

// do sends a command that must succeed.
func (s *script) do(args ...string) (v resp.Value) {
	if s.err == nil {
		v, s.err = s.conn.Must(args...)
	}
	return v
}

// anything stands for an element of a reply that expect does not compare.
const anything = "*"

// expect sends a command, compares the elements of the reply, and returns them as text, with "nil" for null.
func (s *script) expect(args []string, want ...any) []string {
	v := s.do(args...)
	if v.Kind != resp.Array {
		v = resp.List(v)
	}
	got := make([]string, max(len(v.Elems), len(want)))
	for i, e := range v.Elems {
		got[i] = e.Str
		switch e.Kind {
		case resp.Integer:
			got[i] = strconv.FormatInt(e.Int, 10)
		case resp.Nil, resp.NilArray:
			got[i] = "nil"
		}
	}
	for i := range got {
		if s.err == nil && (len(v.Elems) != len(want) || want[i] != anything && fmt.Sprint(want[i]) != got[i]) {
			s.err = fmt.Errorf("%q: got %q, want %v", args, got, want)
		}
	}
	return got
}

func cmd(args ...string) []string { return args }

// begin creates the resources on the old release.
func (c *openResources) begin(s *script) {
	c.session = s.do("SESSION.OPEN", "3600000", "ID", "carried").Str
	c.generations = map[string]int64{}
	closed := s.do("SESSION.OPEN", "3600000", "ID", "closed").Str
	for resource, session := range map[string]string{referenced: c.session, executing: c.session, abandoned: closed} {
		c.generations[resource], _ = strconv.ParseInt(s.expect(cmd("REF.ACQUIRE", resource, "first", "SESSION", session), 1, anything)[1],
			10, 64)
		s.do("SET", resource, oldPayload)
		s.do("REF.TOUCH", resource, "first", "MODIFIED")
	}
	s.do("REF.ACQUIRE", referenced, "second", "SESSION", c.session)
	c.token = s.expect(cmd("REF.RELEASE", executing, "first"), 0, 1, 1, c.generations[executing], anything, oldPayload)[4]
	s.do("SESSION.CLOSE", closed)
}

// finish releases the resources after the upgrade.
func (c *openResources) finish(s *script) {
	const newPayload = oldPayload + ", and by the new one"
	generation := c.generations[referenced]
	s.expect(cmd("REF.MERGE", referenced, "first", "", newPayload), "changed", oldPayload, "")
	for range 2 { // REF.MERGE is idempotent: a retry must get the same reply
		s.expect(cmd("REF.MERGE", referenced, "first", oldDigest, newPayload), "merged", 1, 0, 2, generation, "nil", "nil")
	}
	s.expect(cmd("REF.RELEASE", referenced, "second", "DEFER"), 0, 1, 2, generation, "nil", "nil")
	s.expect(cmd("REF.FAIL", executing, c.token, "rejected", "MAXATTEMPTS", "1"), "dead", 1, 0)
	retried := s.do("REF.RETRY", executing, fmt.Sprint(c.generations[executing])).Int
	tokens := map[string]string{
		executing: s.expect(cmd("REF.CLAIM", executing, "third", "SESSION", c.session), "claimed", retried, anything,
			1, oldPayload, "", 0, 0)[2],
		referenced: s.expect(cmd("REF.WAITLAST", referenced, "third", "SESSION", c.session), 2, generation, anything, newPayload)[2],
		abandoned: s.expect(cmd("REF.WAITLAST", abandoned, "third", "SESSION", c.session), 1,
			c.generations[abandoned], anything, oldPayload)[2],
	}
	for resource, token := range tokens {
		s.expect(cmd("REF.DONE", resource, token), 1)
		s.expect(cmd("EXISTS", resource, "phonon_"+resource+".nodelist", "phonon_"+resource+".completions"), 0)
	}
}
