// Package input leniently parses what operators type: durations, sizes, booleans, log levels, addresses, and text
// and secret files from any editor. The configuration, CONFIG SET and phononctl share it. It never opens a file.
//
// The sizes that CONFIG SET accepts are an exception: package redisproto parses them, by the rules of Redis.
package input

import (
	"bytes"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Text strips a byte order mark from file contents, and converts UTF-16 to UTF-8. Windows editors write both. Invalid
// UTF-16 becomes U+FFFD: see [CheckText]. All other bytes are unchanged.
func Text(b []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), b) // the decoders replace, and never fail
	return text
}

// CheckText returns an error if [Text] would replace a part of a file. In a file that may hold passwords, the
// replacement could become one.
func CheckText(path string, b []byte) error {
	if replacement := []byte("\ufffd"); bytes.Count(Text(b), replacement) > bytes.Count(b, replacement) {
		return fmt.Errorf("%s has invalid UTF-16: save it as UTF-8", path)
	}
	return nil
}

// Compact lowercases a quantity and removes its spaces: "10 MB" becomes "10mb".
func Compact(s string) string { return strings.ToLower(strings.Join(strings.Fields(s), "")) }

// Duration parses a duration such as "10 s".
func Duration(s string) (time.Duration, error) { return time.ParseDuration(Compact(s)) }

// Bool parses true, yes, on or 1, and false, no, off or 0, ignoring case.
func Bool(s string) (value, ok bool) {
	switch strings.ToLower(strings.TrimSpace(s)) {
	case "true", "yes", "on", "1":
		return true, true
	case "false", "no", "off", "0":
		return false, true
	}
	return false, false
}

var levels = map[string]slog.Level{
	"debug":   slog.LevelDebug,
	"verbose": slog.LevelDebug,
	"info":    slog.LevelInfo,
	"notice":  slog.LevelInfo,
	"warn":    slog.LevelWarn,
	"warning": slog.LevelWarn,
	"error":   slog.LevelError,
	"err":     slog.LevelError,
	"nothing": slog.LevelError,
}

// Level parses a log level by its Go, Python, syslog or Redis name, ignoring case.
func Level(s string) (level slog.Level, ok bool) {
	level, ok = levels[strings.ToLower(strings.TrimSpace(s))]
	return level, ok
}

// units maps size suffixes to bytes. A single letter is a power of 1000, as in Redis and Kubernetes.
var units = map[string]int64{
	"": 1, "b": 1, "k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12,
	"kb": 1 << 10, "mb": 1 << 20, "gb": 1 << 30, "tb": 1 << 40,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
}

// sizeForm matches a size. A fraction has at most two digits, because 1.024 means 1024 in many countries.
var sizeForm = regexp.MustCompile(`^\+?(\d+)(?:\.(\d\d?))?([a-z]*)$`)

// Size parses a byte count such as 512, 64kb, 2G, 512Mi or "1.5 GiB".
func Size(s string) (n int64, ok bool) {
	m := sizeForm.FindStringSubmatch(Compact(s))
	if m == nil {
		return 0, false
	}
	whole, err := strconv.ParseInt(m[1], 10, 64)
	unit := units[m[3]]
	fractionOfByte := m[2] != "" && unit == 1
	if err != nil || unit == 0 || whole > (1<<62)/unit || fractionOfByte {
		return 0, false
	}
	hundredths, _ := strconv.ParseInt((m[2] + "00")[:2], 10, 64) // the pattern guarantees digits
	return whole*unit + hundredths*unit/100, true
}

// Rate parses bytes per second: a [Size], perhaps followed by "/s". No limit is 0, "unlimited", "none" or "off".
func Rate(s string) (n int64, ok bool) {
	s = Compact(s)
	switch s {
	case "unlimited", "none", "off":
		return 0, true
	}
	return Size(strings.TrimSuffix(s, "/s"))
}

// WithPort adds the port to an address without one.
func WithPort(addr, port string) string {
	if _, _, err := net.SplitHostPort(addr); err == nil {
		return addr
	}
	if n := len(addr); n > 1 && addr[0] == '[' && addr[n-1] == ']' {
		addr = addr[1 : n-1]
	}
	return net.JoinHostPort(addr, port)
}

// Loopback reports whether only this machine can reach addr, which has the form host:port.
func Loopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}
