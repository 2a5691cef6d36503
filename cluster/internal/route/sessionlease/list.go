package sessionlease

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

// List executes SESSION.LIST [HOLDER name] [COUNT n]. With an option, it lists the oldest sessions first.
//
// Each group reports the sessions that were opened in it, and also its sub-sessions that have lost a grant. A
// sub-session stands for a session of another group, so it is not listed: its losses are added to that session's.
func (s *Sessions) List(c Conn, args [][]byte) resp.Value {
	count, holder, ok := parseListOptions(args[1:])
	if !ok {
		return resp.ErrSyntax
	}

	ctx, cancel := s.withTimeout(c)
	defer cancel()
	list := []resp.Value{}
	subsessions := map[string][]resp.Value{}
	for _, g := range s.cfg.Metadata.Regions() {
		if s.cfg.Router.MayOmit(g) { // at most, it has sessions from a time when it owned keys
			continue
		}
		var v resp.Value
		if len(args) > 1 {
			v = s.do(ctx, g, "session.oldest", strconv.Itoa(count), holder)
		} else {
			v = s.listAll(ctx, g)
		}
		if v.IsError() {
			return v
		}
		for _, shown := range v.Elems {
			if id := shown.Field("id").Str; fsm.SessionGroup(id) != g {
				subsessions[id] = append(subsessions[id], shown)
			} else {
				list = append(list, shown)
			}
		}
	}
	if len(args) > 1 {
		slices.SortStableFunc(list, func(a, b resp.Value) int {
			return cmp.Compare(b.Field("open-ms").Int, a.Field("open-ms").Int)
		})
		list = list[:min(count, len(list))]
	}

	for _, shown := range list {
		for _, sub := range subsessions[shown.Field("id").Str] {
			addLosses(shown, sub)
		}
	}
	return resp.List(list...)
}

func parseListOptions(args [][]byte) (count int, holder string, ok bool) {
	count = math.MaxInt32
	for ; len(args) >= 2; args = args[2:] {
		switch option, value := strings.ToUpper(string(args[0])), string(args[1]); {
		case option == "HOLDER" && value != "":
			holder = value
		case option == "COUNT":
			var err error
			if count, err = strconv.Atoi(value); err != nil || count < 0 {
				return 0, "", false
			}
		default:
			return 0, "", false
		}
	}
	return count, holder, len(args) == 0
}

// listAll returns a group's sessions, and its sub-sessions that have lost a grant.
func (s *Sessions) listAll(ctx context.Context, group string) resp.Value {
	var all []resp.Value
	for cursor := "0"; ; {
		v := s.do(ctx, group, "session.all", cursor)
		if v.IsError() || len(v.Elems) == 0 {
			return v
		}
		// A page is the next cursor, followed by the sessions.
		all = append(all, v.Elems[1:]...)
		cursor = v.Elems[0].Str
		if cursor == "0" {
			return resp.List(all...)
		}
	}
}
