package rpc

import "encoding/binary"

// AppendString appends s to b, prefixed with its length as a uvarint.
func AppendString[S string | []byte](b []byte, s S) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// Decoder reads the fields of a payload. After the first error, all further fields are zero.
type Decoder struct {
	Rest []byte // the unread bytes
	Err  error
}

// take consumes n bytes, or fails if ok is false.
func (d *Decoder) take(n int, ok bool) (b []byte) {
	if !ok {
		d.Rest = nil
		d.Err = errFrame
		return nil
	}
	b = d.Rest[:n]
	d.Rest = d.Rest[n:]
	return b
}

// Byte reads one byte.
func (d *Decoder) Byte() byte {
	if b := d.take(1, len(d.Rest) > 0); b != nil {
		return b[0]
	}
	return 0
}

// Uvarint reads an unsigned varint.
func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.Rest)
	d.take(n, n > 0)
	return v
}

// Bytes reads a field written by [AppendString]. The result aliases the payload.
func (d *Decoder) Bytes() []byte {
	n := d.Uvarint()
	return d.take(int(n), n <= uint64(len(d.Rest)))
}

// End returns an error if a field was malformed or bytes are left over.
func (d *Decoder) End() error {
	d.take(0, len(d.Rest) == 0)
	return d.Err
}

// cutString decodes a string written by [AppendString] and returns the remaining bytes.
func cutString(b []byte) (string, []byte, error) {
	d := Decoder{Rest: b}
	s := string(d.Bytes())
	return s, d.Rest, d.Err
}
