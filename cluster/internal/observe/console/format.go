package console

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"html/template"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/cluster/shared/cli"
)

// formats are the functions of the templates.
var formats = template.FuncMap{
	"ms":           millis,
	"at":           clockTime,
	"count":        count,
	"clip":         clip,
	"sentence":     sentence,
	"prose":        prose,
	"nonce":        rand.Text,
	"workerBadge":  workerBadge,
	"reason":       reason,
	"denied":       denied,
	"lockLink":     lockLink,
	"resourceLink": resourceLink,
	"link":         link,
	"andList":      andList,
	"plural":       plural,
	"recordLink":   recordLink,
	"recordsLink":  recordsLink,
	"recordBadge":  recordBadge,
	"recordArgs":   recordArguments,
	"shellWord":    cli.ShellQuoteForPage,
	"chartMinutes": func() []int64 { return []int64{5, 15, 60} },
	"since":        func(unixMs int64) string { return duration(max(time.Since(time.UnixMilli(unixMs)), 0)) },
	"seconds":      func(n int64) string { return millis(1000 * n) },
	"ago": func(unix int64) string {
		if unix == 0 {
			return "never"
		}
		return duration(time.Since(time.Unix(unix, 0))) + " ago"
	},
}

func millis(ms int64) string {
	if ms > int64(100*365*24*time.Hour/time.Millisecond) { // a Duration would overflow
		return "> 100 years"
	}
	return duration(time.Duration(ms) * time.Millisecond)
}

// duration formats d in its two largest units. A negative d means unknown.
func duration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 0:
		return "unknown"
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%d min %d s", d/time.Minute, d%time.Minute/time.Second)
	case d < 2*day:
		return fmt.Sprintf("%d h %d min", d/time.Hour, d%time.Hour/time.Minute)
	}
	return fmt.Sprintf("%d days", d/day)
}

// micros formats a latency in µs with about two digits.
func micros(us int64) string {
	switch {
	case us == 0:
		return "0 ms"
	case us < 1000:
		return fmt.Sprintf("%.2f ms", float64(us)/1e3)
	case us < 10_000:
		return fmt.Sprintf("%.1f ms", float64(us)/1e3)
	case us < 1_000_000:
		return fmt.Sprintf("%d ms", (us+500)/1000)
	case us < 60_000_000:
		return fmt.Sprintf("%.1f s", float64(us)/1e6)
	}
	return millis(us / 1000)
}

func clockTime(unixMs int64) string {
	at := time.UnixMilli(unixMs).UTC()
	layout := "15:04:05 UTC"
	if time.Since(at) > 12*time.Hour {
		layout = "2006-01-02 " + layout
	}
	return at.Format(layout)
}

// count formats a non-negative integer of any type with thousands separators.
func count(n any) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func plural(n any, noun string) string {
	if s := count(n); s != "1" {
		return s + " " + noun + "s"
	}
	return "1 " + noun
}

// andList joins names as in "a, b and c".
func andList(names []string) string {
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// clipBytes is about the longest name that a table shows whole.
const clipBytes = 200

// clip shortens a long name in the middle, since names often differ only at their end. The result is one line.
func clip(name string) string {
	if len(name) > clipBytes {
		name = strings.ToValidUTF8(name[:clipBytes/2], "") + "…" + strings.ToValidUTF8(name[len(name)-clipBytes/4:], "")
	}
	return oneLine(name)
}

// oneLine escapes newlines, which a browser would show as spaces, and which [visible] must leave to the markup.
func oneLine(text string) string { return strings.ReplaceAll(text, "\n", `\x0a`) }

// visible replaces with escapes the characters that would reorder or hide text. It is applied to whole pages, so
// that no message can miss it. Names therefore reach forms only percent-encoded.
func visible(page string) string {
	var b strings.Builder
	b.Grow(len(page))
	for len(page) > 0 {
		r, size := utf8.DecodeRuneInString(page)
		switch {
		case r >= ' ' && r < 0x7f, r == '\n':
			b.WriteByte(page[0])
		case r == utf8.RuneError && size == 1, r < ' ', r == 0x7f:
			fmt.Fprintf(&b, `\x%02x`, page[0])
		case unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp), r == 0x200b, r == 0xfeff:
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteString(page[:size])
		}
		page = page[size:]
	}
	return b.String()
}

// quotedCommand matches a command that a message advises, after HTML escaping.
var quotedCommand = regexp.MustCompile(`&#34;(phononctl .*?)&#34;`)

// sentence renders a message of the node with a capital letter and a full stop, and its commands as code.
func sentence(text string) template.HTML {
	if text == "" {
		return ""
	}
	return prose(strings.TrimSuffix(capitalized(oneLine(text)), ".") + ".")
}

// prose renders a text whole, with its commands as code.
func prose(text string) template.HTML {
	return template.HTML(quotedCommand.ReplaceAllString(template.HTMLEscapeString(visible(text)), "<code>$1</code>"))
}

func capitalized(text string) string {
	if text == "" || text[0] < 'a' || text[0] > 'z' {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// reason returns the cause of an error, without the client's classification.
func reason(err error) string {
	if refused, ok := errors.AsType[notApplied](err); ok {
		err = refused.error
	}
	if reply, ok := errors.AsType[redis.Error](err); ok {
		text, _, _ := strings.Cut(reply.Error(), ", the request was not applied") // the rest is advice to Redis clients
		text, _, _ = strings.Cut(text, " (-READONLY ")
		return strings.TrimPrefix(strings.TrimPrefix(text, "ERR "), "CLUSTERDOWN ")
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		return "the cluster did not reply in time"
	}
	text := err.Error()
	for _, class := range []error{client.ErrNotApplied, client.ErrUnknownOutcome} {
		text = strings.TrimPrefix(text, class.Error()+": ")
	}
	return text
}

// link returns the address of the page about a node, group or client.
func link(path, name string) string { return path + "?name=" + url.QueryEscape(name) }

func lockLink(db int, key string) string { return "/lock?key=" + url.QueryEscape(key) + dbParam(db) }

func resourceLink(db int, name string) string { return link("/resource", name) + dbParam(db) }

func recordLink(db int, resource string, generation uint64) string {
	return link("/record", resource) + "&generation=" + strconv.FormatUint(generation, 10) + dbParam(db)
}

// recordsLink returns the address of a [recordView], for the resources with a prefix.
func recordsLink(view, prefix string) string {
	address := "/records?state=" + view
	if prefix != "" {
		address += "&prefix=" + url.QueryEscape(prefix)
	}
	return address
}

func dbParam(db int) string {
	if db == 0 {
		return ""
	}
	return "&db=" + strconv.Itoa(db)
}
