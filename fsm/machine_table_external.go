package fsm

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ExternalCommand is a command that another package implements, as fsm/system does. It keeps its state in string
// keys. Exactly one of Read and Write is set.
type ExternalCommand struct {
	command.Spec
	Read func(r StringReader, args [][]byte) resp.Value
	// Write stages its changes in w. If it returns an error, they are dropped.
	Write func(w StringWriter, args [][]byte) resp.Value
}

// StringReader is the state as an [ExternalCommand] sees it.
type StringReader interface {
	// String returns the string under a key. ok is false if the key does not exist or holds another type.
	String(key string) (s string, ok bool)
}

// StringWriter is the transaction of an [ExternalCommand].
type StringWriter interface {
	StringReader
	// PutString stores a string under a key, without a deadline.
	PutString(key, s string)
}

// NewTable returns a table with the given commands and [SetTime]. It panics on a duplicate or overlong name, or if a
// command does not have exactly one handler.
func NewTable(external ...ExternalCommand) Table {
	cmds := make([]commandDef, len(external))
	for i, e := range external {
		cmds[i].Spec = e.Spec
		if e.Read != nil {
			cmds[i].Read = func(v *view, args [][]byte) resp.Value { return e.Read(v, args) }
		}
		if e.Write != nil {
			cmds[i].Write = func(t *txn, args [][]byte) resp.Value { return e.Write(t, args) }
		}
	}
	return newTable(cmds, timeCommands)
}

func (v *view) String(key string) (s string, ok bool) {
	if e := v.find([]byte(key)); e != nil && e.IsString() {
		return e.Str(), true
	}
	return "", false
}

func (t *txn) PutString(key, s string) { t.setString([]byte(key), s, 0) }
