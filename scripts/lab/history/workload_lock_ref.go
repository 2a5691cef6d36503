package history

import (
	"slices"
	"strconv"

	"phonond/redisproto/resp"
)

// referrer is a client's state for one shared resource. The client acquires a reference and, if it releases the
// last one, cleans up and sends REF.DONE.
type referrer struct {
	resource string
	process  string // the process name under which the client holds a reference (possibly lost), or ""
	token    string // the token that the client must pass to REF.DONE, or ""
}

// refer returns the next REF command for resource.
func (c *LockClient) refer(resource string) []string {
	if c.refers.resource != resource && (c.refers.token == "" || c.rng.IntN(8) == 0) {
		c.refers = referrer{resource: resource}
	}
	r := &c.refers
	n := c.rng.IntN(12)
	switch {
	case n == 0:
		return cmd("REF.INFO", r.resource)
	case r.token != "":
		return cmd("REF.DONE", r.resource, r.token)
	case r.process != "" && n < 4:
		return cmd("REF.TOUCH", r.resource, r.process, "MODIFIED")
	case r.process != "" && n < 9:
		return cmd("REF.RELEASE", r.resource, r.process)
	case r.process == "" && n < 4 && c.session != "":
		args := cmd("REF.WAITLAST", r.resource, c.name(), "SESSION", c.session)
		if n > 1 {
			args = append(args, "WAIT", c.millis(minLockWait, maxLockWait))
		}
		return args
	}
	if r.process == "" {
		r.process = c.name()
	}
	args := cmd("REF.ACQUIRE", r.resource, r.process)
	if c.session != "" {
		args = append(args, "SESSION", c.session)
	}
	return args
}

// observeReference updates the client's state from the result of a REF command.
func (c *LockClient) observeReference(args []string, v resp.Value, outcome Outcome) {
	r := &c.refers
	switch {
	case outcome == Unknown && args[0] == "REF.WAITLAST":
		c.retryAcquire = args
	case outcome != Answered || args[1] != r.resource:
	case args[0] == "REF.DONE":
		r.token = ""
	case args[0] == "REF.RELEASE":
		r.process = ""
		if len(v.Elems) > 4 && !isNil(v.Elems[4]) {
			r.token = strconv.FormatInt(v.Elems[4].Int, 10)
		}
	case args[0] == "REF.WAITLAST" && len(v.Elems) > 2:
		r.token = strconv.FormatInt(v.Elems[2].Int, 10)
	case isNil(v) || v.IsError() && slices.Contains(args, r.process):
		r.process = ""
	}
}
