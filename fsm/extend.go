package fsm

// String and PutString let package fsm/system implement its own commands, which keep their state in string
// keys.

// String returns the string under a key. ok is false if the key does not exist or holds another
// type.
func (v *View) String(key string) (s string, ok bool) {
	if e := v.find([]byte(key)); e != nil && e.isString() {
		return e.str(), true
	}
	return "", false
}

// PutString stores a string under a key, without a deadline.
func (t *Tx) PutString(key, s string) { t.setString([]byte(key), s, 0) }
