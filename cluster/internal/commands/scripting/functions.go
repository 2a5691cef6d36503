package scripting

import (
	"context"
	"slices"
	"strings"

	"phonond/cluster/internal/group/scripts"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// functions maps lower-case names to the functions that FCALL can call.
type functions map[string]function

type function struct {
	system.Function
	code string // of its library
}

// Follow installs the libraries from the cluster metadata. Running calls keep their old function.
func (s Scripts) Follow(list []system.Library) {
	all := functions{}
	for _, l := range list {
		code := string(l.Code)
		for _, f := range l.Functions {
			all[strings.ToLower(f.Name)] = function{Function: f, code: code}
		}
	}
	s.functions.Store(&all)
}

// Function looks up a function for FCALL. The results of its Run are like those of [Scripts.Run].
func (s Scripts) Function(name string) (f scripts.Function, ok bool) {
	known, ok := (*s.functions.Load())[strings.ToLower(name)]
	if !ok {
		return f, false
	}
	return scripts.Function{
		Name: known.Name,
		Flags: scripts.Flags{
			Declared: true,
			NoWrites: slices.Contains(known.Flags, "no-writes"),
			AllowOOM: slices.Contains(known.Flags, "allow-oom"),
		},
		Run: func(
			ctx context.Context, user string, call func([][]byte) resp.Value, keys, argv [][]byte,
		) (reply resp.Value, whole bool) {
			l, errReply := s.CompileLibrary(known.code)
			if errReply.IsError() {
				return errReply, true
			}
			return s.Call(ctx, &host{scripts: s, user: user, call: call}, l, known.Name, keys, argv)
		},
	}, true
}

// Refresh fetches the latest libraries in the background, and then calls done, even if that has failed.
func (s Scripts) Refresh(done func()) {
	go func() {
		s.state.TryRefresh()
		done()
	}()
}

// newLibrary compiles and loads a library, and returns it in the form that the system group stores, or an error
// reply.
func (s Scripts) newLibrary(ctx context.Context, name, code string) (l system.Library, errReply resp.Value) {
	compiled, errReply := s.CompileLibrary(code)
	if errReply.IsError() {
		return l, errReply
	}
	list, errReply := s.Functions(ctx, &host{scripts: s}, compiled)
	l = system.Library{Name: name, Code: []byte(code)}
	for _, f := range list {
		l.Functions = append(l.Functions, system.Function(f))
	}
	return l, errReply
}

// joinLibraries returns the union of both lists, sorted by name, or an error reply if a function name is
// duplicated.
func joinLibraries(list, more []system.Library) (joined []system.Library, errReply resp.Value) {
	taken := map[string]bool{}
	for _, l := range list {
		for _, f := range l.Functions {
			taken[strings.ToLower(f.Name)] = true
		}
	}
	for _, l := range more {
		for _, f := range l.Functions {
			name := strings.ToLower(f.Name)
			if taken[name] {
				return nil, resp.Err("ERR Function " + f.Name + " already exists")
			}
			taken[name] = true
		}
	}
	joined = slices.Concat(list, more)
	slices.SortFunc(joined, func(a, b system.Library) int { return strings.Compare(a.Name, b.Name) })
	return joined, errReply
}

// withoutLibraries removes the given libraries from list by name. It also returns the first one removed, or "".
func withoutLibraries(list, others []system.Library) (left []system.Library, both string) {
	names := map[string]bool{}
	for _, l := range others {
		names[l.Name] = true
	}
	for _, l := range list {
		switch {
		case !names[l.Name]:
			left = append(left, l)
		case both == "":
			both = l.Name
		}
	}
	return left, both
}
