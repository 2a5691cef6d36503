package respcodec

import "bytes"

// tlsHandshake is the first byte of a TLS connection.
const tlsHandshake = 0x16

// foreign reports whether an inline command is part of an HTTP request header. A web page can make a browser
// send Redis commands in a request body, so the connection must close before the body is read. Redis detects
// only POST and Host:; this also detects the request line of any method.
func foreign(words [][]byte) bool {
	return bytes.EqualFold(words[0], []byte("POST")) ||
		bytes.EqualFold(words[0], []byte("Host:")) ||
		len(words) == 3 && bytes.HasPrefix(words[2], []byte("HTTP/1."))
}
