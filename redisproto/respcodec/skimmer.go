package respcodec

import (
	"bytes"
	"slices"
)

// maxSkimmed is the length of the longest command that a [Skimmer] returns.
const maxSkimmed = 512

// Skimmer finds the short commands in input that a [Reader] will parse later. Its memory is constant. The zero value
// expects the start of a command.
type Skimmer struct {
	command []byte // the current command, cut after maxSkimmed+1 bytes
	line    []byte // the current line, cut likewise
	missing int    // arguments that the command still lacks
	skip    int64  // bytes up to the end of the current argument
	invalid bool   // the Reader will close the connection here
}

// Skim takes the next piece of input, and calls found with each short command that it completes.
func (s *Skimmer) Skim(input []byte, found func(args [][]byte)) {
	for len(input) > 0 && !s.invalid {
		var n int
		if s.skip > 0 {
			n = s.skipArgument(input)
		} else {
			n = s.readLine(input)
		}
		s.command = appendCut(s.command, input[:n])
		input = input[n:]
		if s.missing > 0 || len(s.line) > 0 || s.invalid {
			continue
		}

		if len(s.command) <= maxSkimmed {
			r := Reader{Limits: Limits{maxSkimmed, maxSkimmed, maxSkimmed, maxSkimmed}, Authenticated: true}
			r.Reset(slices.Clone(s.command))
			if args, _ := r.Next(); args != nil {
				found(args)
			}
		}
		s.command = s.command[:0]
	}
}

func (s *Skimmer) skipArgument(input []byte) (n int) {
	n = int(min(s.skip, int64(len(input))))
	if s.skip -= int64(n); s.skip == 0 {
		s.missing--
	}
	return n
}

// readLine takes input up to the end of a line: an inline command, a number of arguments, or a length.
func (s *Skimmer) readLine(input []byte) (n int) {
	n = bytes.IndexByte(input, '\n') + 1
	if n == 0 {
		s.line = appendCut(s.line, input)
		return len(input)
	}
	line := appendCut(s.line, input[:n])
	s.line = line[:0]
	number, ok := Integer(bytes.TrimSuffix(line[1:], []byte("\r\n")))
	ok = ok && number < 1<<31
	switch {
	case s.missing > 0:
		s.skip = number + int64(len("\r\n"))
		s.invalid = !ok || line[0] != '$' || number < 0
	case line[0] == '*':
		s.missing = int(max(number, 0))
		s.invalid = !ok
	}
	return n
}

func appendCut(to, b []byte) []byte { return append(to, b[:min(len(b), maxSkimmed+1-len(to))]...) }
