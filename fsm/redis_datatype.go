package fsm

import (
	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// This file connects the commands of package datatype to the machine. They reach the state only through the methods
// below, and thus through the read set.

// adopt returns commands of package datatype as entries of the command table.
func adopt(cmds []datatype.Command) []commandDef {
	defs := make([]commandDef, len(cmds))
	for i, c := range cmds {
		def := commandDef{
			Spec:       c.Spec,
			Prechecked: c.Prechecked,
			Effect:     c.Effect,
			Waits:      c.Waits,
			Session:    c.Session,
			Subs:       adopt(c.Subs),
		}
		if f := c.Read; f != nil {
			def.Read = func(v *view, args [][]byte) resp.Value { return f(typeView{v}, args) }
		}
		if f := c.Write; f != nil {
			def.Write = func(t *txn, args [][]byte) resp.Value { return f(typeTx{typeView{&t.view}}, args) }
		}
		if f := c.NoOp; f != nil {
			def.NoOp = func(v *view, args [][]byte) (resp.Value, bool) { return f(typeView{v}, args) }
		}
		if f := c.Grows; f != nil {
			def.Grows = func(v *view, args [][]byte) bool { return f(typeView{v}, args) }
		}
		defs[i] = def
	}
	return defs
}

// typeView implements [datatype.View], and typeTx [datatype.Tx]. Each must stay a single pointer, which an interface
// holds without an allocation.
type (
	typeView struct{ v *view }
	typeTx   struct{ typeView }
)

func (s typeView) Value(key []byte) *object.Value {
	if e := s.v.find(key); e != nil {
		return &e.Value
	}
	return nil
}

func (s typeView) Hasher() dict.Hasher    { return s.v.hasher() }
func (s typeView) Random() *object.Random { return s.v.random() }
func (s typeView) WallNow() int64         { return s.v.wallNow() }
func (s typeView) Charge(bytes int64)     { s.v.charge(bytes) }
func (s typeView) Examine(name string)    { s.v.examine(name) }
func (s typeView) Compare(n int)          { s.v.compare(n) }
func (s typeView) Pin()                   { s.v.pin() }

func (s typeTx) Edit(c object.Collection) object.Collection { return s.v.tx.editAny(c) }

func (s typeTx) SetObject(key []byte, o object.Object, event string) { s.v.tx.setObject(key, o, event) }

func (s typeTx) ReplaceObject(key []byte, o object.Object, event string) {
	s.v.tx.replaceObject(key, o, event)
}

func (s typeTx) Update(key []byte, value object.Value) {
	e := record{Value: value}
	if value.IsString() {
		e.revision = editedInPlace
	}
	s.v.tx.replace(key, e)
}

func (s typeTx) ReplaceString(key []byte, text string) {
	s.v.tx.putIn(s.v.db, key, record{Value: object.Text(text), revision: editedInPlace})
}

func (s typeTx) Delete(key []byte) { s.v.tx.delete(key) }

func (s typeTx) Notify(kind object.Kind, event string, key []byte) {
	s.v.tx.notify(eventClassOf(kind), event, key)
}

func (s typeTx) NamesJobField(args [][]byte, step int) bool { return s.v.namesJobField(args, step) }
