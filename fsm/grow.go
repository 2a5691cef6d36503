package fsm

import "phonond/redisproto/command"

// Grows reports whether a call may enlarge the state. The leader rejects such calls while its disk is full. It
// errs toward true: SET counts even if it replaces a longer value.
//
// For a lock script the result depends on the current state, so that a held lock can still be extended and
// released. It must not run concurrently with Apply.
func (m *Machine) Grows(c command.Call) (grows bool) {
	cmd := m.cfg.Table.Lookup(c.Args)
	switch {
	case cmd == nil || !cmd.ArityOK(len(c.Args)):
		return false // the call fails anyway
	case cmd.Has(command.DenyOOM):
		return true
	case cmd.Grows == nil:
		return false
	}
	defer func() {
		if p := recover(); p != nil {
			m.onPanic(cmd.Name, p)
			grows = true
		}
	}()
	return cmd.Grows(&View{m: m, db: c.DB}, c.Args)
}

// evalGrows and evalshaGrows report whether a script would create a key. EVAL also stores the
// script, but scripts are few and small.
func evalGrows(v *View, args [][]byte) bool { return scriptGrows(v, shaOf(args[1]), args) }

func evalshaGrows(v *View, args [][]byte) bool {
	return scriptGrows(v, string(appendLower(nil, args[1])), args)
}

func scriptGrows(v *View, sha string, args [][]byte) bool {
	s := lockScripts[sha]
	keys, argv, fault := ScriptArgs(args)
	if s == nil || fault.IsError() {
		return false
	}
	r := &scriptRun{View: v, script: s, keys: keys, argv: argv}
	reply := s.f(r)
	return r.grows && !reply.IsError()
}
