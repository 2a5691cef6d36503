package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var recordsShowHelp = topic{
	summary: "Show a record's error and payload",
	about: "Show a record with its attempts, last error and payload. Without GENERATION, show the first one " +
		"that \"phononctl records list RESOURCE\" lists.\n" +
		"In JSON, a payload that is not UTF-8 is in payload_base64. Put -- before a RESOURCE that starts with a " +
		"dash.",
	examples: []string{
		"See what holds up a resource", "phononctl records show Views.home",
		"Save a payload before you drop it", "phononctl records show Views.home 1766199761000042 --payload > saved",
	},
}

func (a *app) showRecord() *cobra.Command {
	c := &cobra.Command{Use: "show RESOURCE [GENERATION]", Args: argCount(1, 2)}
	raw := c.Flags().Bool("payload", false, "write only the payload: unchanged, or with escapes on a terminal")
	a.db.flag(c.Flags(), findsDatabase)
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		if *raw && a.out.json {
			return usageError{errors.New("use only one of --payload and -o json")}
		}
		r, err := a.findRecord(ctx, args)
		switch {
		case err != nil:
		case *raw && a.out.terminal:
			_, err = fmt.Fprintln(a.stdout, cli.Escape(string(r.Payload)))
		case *raw:
			_, err = a.stdout.Write(r.Payload)
		default:
			err = a.out.view(withPayload(r), nil, func() [][]string { return recordFields(r) })
			if len(r.Payload) > shownPayloadBytes && !a.out.json {
				a.notify("phononctl: the payload is cut after %d bytes; --payload writes all of it", shownPayloadBytes)
			}
		}
		return err
	})
	c.ValidArgsFunction = a.completer(recordNames, generations)
	return withHelp(c, recordsShowHelp)
}

// shownPayloadBytes is how much of a payload a table shows.
const shownPayloadBytes = 4096

// recordWithPayload is the JSON form of one record. A JSON string cannot hold arbitrary bytes, so a payload that is
// not UTF-8 is in Base64 instead.
type recordWithPayload struct {
	admin.RecordInfo
	Text   *string `json:"payload,omitempty"`
	Base64 []byte  `json:"payload_base64,omitempty"`
}

func withPayload(r admin.RecordInfo) recordWithPayload {
	if text := string(r.Payload); utf8.ValidString(text) {
		return recordWithPayload{RecordInfo: r, Text: &text}
	}
	return recordWithPayload{RecordInfo: r, Base64: r.Payload}
}

// recordFields returns the rows that describe one record. Its texts are escaped even in a pipe, which would
// otherwise get the same question mark for different bytes.
func recordFields(r admin.RecordInfo) [][]string {
	rows := [][]string{
		{"resource", cli.Escape(r.Resource)},
		{"database", strconv.Itoa(r.DB)},
		{"generation", strconv.FormatUint(r.Generation, 10)},
		{"state", r.State},
		{"type", cli.Escape(r.Type)},
		{"age", cmp.Or(ago(r.AgeMs), "unknown")},
		{"modifications", strconv.FormatInt(r.TimesModified, 10)},
		{"attempts", strconv.FormatInt(r.Attempts, 10)},
		{"crashes", strconv.FormatInt(r.Crashes, 10)},
	}
	if r.Type == admin.RecordTypeAggregator {
		rows = append(rows, []string{"rows", strconv.FormatInt(r.Rows, 10)})
	}
	switch r.State {
	case admin.RecordBackoff:
		rows = append(rows, []string{"next attempt", "in " + ago(r.RetryMs)})
	case admin.RecordExecuting:
		rows = append(rows, []string{"executor", cli.Escape(r.Executor)})
	}
	return append(rows,
		[]string{"error", cli.Escape(r.Error)},
		[]string{"size", plural(r.Bytes, "byte")},
		[]string{"payload", cli.Escape(string(r.Payload[:min(len(r.Payload), shownPayloadBytes)]))})
}
