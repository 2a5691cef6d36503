package fsm

import "unsafe"

// appendBuffers tracks the spare capacity behind long strings built by APPEND, so that repeated calls in one
// entry or script do not copy the string each time. It maps a string's address to all bytes written to that
// buffer so far.
//
// Earlier strings share the buffer, but their bytes never change. Clones start without buffers, so they copy a
// string before appending to it.
type room map[*byte][]byte

// minAppendBuffer is the length from which APPEND gives a string spare capacity.
const longString = 1024

// extend returns s followed by more.
func (m *Machine) extend(s string, more []byte) string {
	if len(s) < longString {
		return s + string(more)
	}
	at := unsafe.StringData(s)
	b := m.room[at]
	if len(b) == len(s) { // s ends where the buffer ends, so append in place
		delete(m.room, at)
	} else {
		b = make([]byte, len(s), len(s)+len(more))
		copy(b, s)
	}
	b = append(b, more...)
	if m.room == nil {
		m.room = room{}
	}
	m.room[unsafe.SliceData(b)] = b
	return textOf(b)
}

// unsafeString returns a string that aliases b, which must not be modified afterwards.
func textOf(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
