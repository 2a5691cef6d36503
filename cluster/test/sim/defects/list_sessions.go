package defects

const (
	sessionlease = "cluster/internal/route/sessionlease/"

	// The violations of package owners.
	endedEarly = `session or grant ended early`
	trespassed = `session used without permission`
	lockedOut  = `session refused to its user`
)

// sessions lists bugs in the ownership of sessions, most of them of release 0.5.0.
var sessions = []Defect{
	{
		Name: "pool-steals-session",
		What: "an acquisition adopts a session that its owner has just bound to a new connection",
		File: sessionlease + "bind.go", Sign: endedEarly,
		Edits: []Edit{{
			"strconv.FormatInt(h.grace, 10)}\n",
			"strconv.FormatInt(h.grace, 10)}\nif how != explicit {\nargs = []string{`session.bind`, h.id, b.name}\n}\n",
		}},
	},
	{
		Name: "reference-forbids-session",
		What: "the key of a reference is matched against a user's patterns, and not its resource",
		File: sessionlease + "owner.go", Sign: lockedOut,
		Edits: []Edit{{"!(derived && c.MayUse(resource))", "!(derived && c.MayUse(resource) && false)"}},
	},
	{
		Name: "anyone-uses-session",
		What: "any user may renew, bind, reopen and acquire in another's session",
		File: sessionlease + "owner.go", Sign: trespassed,
		Edits: []Edit{{`errReply.IsError() || h.user == "" ||`, `errReply.IsError() || true ||`}},
	},
	{
		Name: "session-check-fails-open",
		What: "SESSION.CLOSE goes ahead if a group does not answer the check of its permission",
		File: sessionlease + "close.go", Sign: trespassed,
		Edits: []Edit{{
			"case !errReply.IsError():",
			`case !errReply.IsError(), !Lost(errReply) && errReply.Str[:6] != "NOPERM":`,
		}},
	},
	{
		Name: "keep-alive-closes-by-id",
		What: "a keep-alive that misses a sub-session closes a later session with the same id",
		File: sessionlease + "keepalive.go", Sign: endedEarly,
		Edits: []Edit{{"s.closeEverywhere(ctx, current, ", "s.closeEverywhere(ctx, head{id: h.id}, "}},
	},
	{
		Name: "closed-counts-as-open",
		What: "a closed connection counts as open during its grace period, so nothing adopts its session",
		File: sessionlease + "bindings.go", Sign: endedEarly,
		Edits: []Edit{{"b != nil && b.conn.Err() == nil {", "b != nil {"}},
	},
}
