// Package splitargs splits a line into arguments like Redis's sdssplitargs, for inline commands and for the shebang
// lines of scripts and libraries.
package splitargs

// Split splits a line into words as Redis does. Blanks separate the words. The escapes
// \n \r \t \b \a \xhh are valid within double quotes, and \' within single quotes. ok is false
// if a quote is not closed, or if a closing quote is not the end of its word. Words without
// quotes share memory with line.
func Split(line []byte) (words [][]byte, ok bool) {
	for {
		for len(line) > 0 && blankByte(line[0]) {
			line = line[1:]
		}
		if len(line) == 0 {
			return words, true
		}
		i := 0
		for i < len(line) && !endsWord(line[i]) && line[i] != '"' && line[i] != '\'' {
			i++
		}
		if i == len(line) || endsWord(line[i]) {
			words = append(words, line[:i:i])
			line = line[i:]
			continue
		}
		word := append([]byte{}, line[:i]...)
		for i < len(line) && !endsWord(line[i]) {
			quote := line[i]
			i++
			if quote != '"' && quote != '\'' {
				word = append(word, quote)
				continue
			}
			n := 0
			word, n = appendQuoted(word, line[i:], quote)
			if n == 0 {
				return nil, false
			}
			i += n
			if i < len(line) && !blankByte(line[i]) {
				return nil, false
			}
		}
		words = append(words, word)
		line = line[i:]
	}
}

// appendQuoted appends the part of text before the closing quote to word. It also returns the
// length of that part with the quote, or 0 if there is no closing quote.
func appendQuoted(word, text []byte, quote byte) ([]byte, int) {
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case c == quote:
			return word, i + 1
		case c != '\\' || i+1 == len(text):
		case quote == '\'':
			if text[i+1] == '\'' {
				i++
				c = '\''
			}
		default:
			i++
			if text[i] == 'x' && i+2 < len(text) && hexDigit(text[i+1]) >= 0 && hexDigit(text[i+2]) >= 0 {
				c = byte(hexDigit(text[i+1])<<4 | hexDigit(text[i+2]))
				i += 2
				break
			}
			c = escaped(text[i])
		}
		word = append(word, c)
	}
	return word, 0
}

func escaped(c byte) byte {
	switch c {
	case 'n':
		return '\n'
	case 'r':
		return '\r'
	case 't':
		return '\t'
	case 'b':
		return '\b'
	case 'a':
		return '\a'
	}
	return c
}

func hexDigit(c byte) int {
	switch {
	case c >= '0' && c <= '9':
		return int(c - '0')
	case c >= 'a' && c <= 'f':
		return int(c-'a') + 10
	case c >= 'A' && c <= 'F':
		return int(c-'A') + 10
	}
	return -1
}

// blankByte reports whether c is whitespace, which is skipped between words.
func blankByte(c byte) bool { return c == ' ' || c >= '\t' && c <= '\r' }

// endsWord reports whether c ends a word. Vertical tabs and form feeds do not, although they
// are skipped between words: Redis does the same.
func endsWord(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' }
