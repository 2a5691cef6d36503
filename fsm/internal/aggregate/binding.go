package aggregate

import (
	"encoding/base64"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/lineage"
)

// Binding says whose a guard is, and holds what the guard's positions cover but the table lacks. The state machine
// composes it, and a worker stores it with the guard, as opaque text.
type Binding struct {
	Writer lineage.Writer
	// Fence is the guard's generation when the binding was written. A worker of 0.7.0 advances only the guard.
	Fence uint64
	// Incarnation is that of the aggregator, which each recovery raises.
	Incarnation uint64
	DB          int
	Name        string
	Destination Destination
	Fields      Fields
	// Beside has the [Binding.ID] of each aggregator that may count the same sources into the same table.
	Beside   []string
	Sources  map[string]Source
	Deferred []Deferral
}

// Source is the state of a source in a guard.
type Source struct {
	Position string
	Fingerprint
}

// logName matches the name of a source of the clients' log reader, and the hash of its first line.
var logName = regexp.MustCompile(`:([0-9a-f]{16}):\d+$`)

// readerName matches also the names of the log reader's receipts for compressed files.
var readerName = regexp.MustCompile(`:[0-9a-f]{16}:\d+(:gz-[0-9a-f]{16}-\d+)?$`)

// IsBlank reports whether a source with a name has only the event without rows with which the log reader begins it.
func (s Source) IsBlank(name string) bool { return s.Position == "0" && readerName.MatchString(name) }

// Content returns what identifies a source with a name. That of a log's file depends on how a reader came to it, but its
// positions have checksums. So such a file is known by its first line and its first positions.
func (s Source) Content(name string) string {
	if match := logName.FindStringSubmatch(name); match != nil && len(s.Head) > 1 {
		return match[1] + " " + s.headPositions(len(s.Head))
	}
	return name
}

// Deferral is a row that was moved from one generation to a later one, because the table could not take it.
type Deferral struct {
	From, To uint64
	Key      string
	Row      List
}

// ID returns the aggregator's database and name.
func (b *Binding) ID() string { return strconv.Itoa(b.DB) + ":" + b.Name }

// Version returns the ID with a number that changes whenever the aggregator stores.
func (b *Binding) Version() string { return strconv.FormatUint(b.Fence, 10) + ":" + b.ID() }

// Covers reports whether the other aggregator has counted only events of sources that this one has counted too.
func (b *Binding) Covers(other *Binding) bool {
	for name, theirs := range other.Sources {
		if ours, known := b.Sources[name]; !known || Before(ours.Position, theirs.Position) {
			return false
		}
	}
	return true
}

// SharesColumns reports whether two aggregators may add to the same column.
func (b *Binding) SharesColumns(other *Binding) bool {
	functions := b.Destination == Store && other.Destination == Store
	return (functions || b.sharesTable(other)) &&
		slices.ContainsFunc(b.Fields, func(f Field) bool { return other.Fields.Index(f.Name) >= 0 })
}

// sharesTable reports whether two aggregators name one table, or are namesakes of which a function may write any.
func (b *Binding) sharesTable(other *Binding) bool {
	unknown := b.Destination == Store || other.Destination == Store
	return b.Destination.SameTable(other.Destination) || unknown && b.Name == other.Name
}

// Repeats reports whether a source brings the events that another aggregator has counted into the same columns. That
// one's source has the given name, and has the same name or the same [Source.Content] as ours.
func (b *Binding) Repeats(ours Source, other *Binding, name string) bool {
	theirs, isLog := other.Sources[name], logName.MatchString(name)
	common := min(len(ours.Head), len(theirs.Head))
	switch {
	case isLog && ours.headPositions(common) != theirs.headPositions(common):
		return false
	case !b.sharesTable(other): // most functions write different tables, so the lack of samples must refuse nobody
		return ours.SharesKeys(theirs.Fingerprint) && !ours.Contradicts(theirs.Fingerprint)
	case isLog: // the positions prove that it is the same file, even if the program has changed its keys
		return b.Name == other.Name || ours.SharesKeys(theirs.Fingerprint)
	}
	return !ours.Contradicts(theirs.Fingerprint)
}

const bindingVersion = "1:"

// Encode returns "1:" and, in base64, the [List]:
//
//	cluster lineage time fence db name destination
//	(field operator ...) (beside ...) (source position fingerprint ...) (from to key row ...)
//
// Each pair of parentheses is a nested list.
func (b *Binding) Encode() string {
	var fields, sources, deferred []string
	for _, f := range b.Fields {
		fields = append(fields, f.Name, string(f.Operator))
	}
	for _, name := range slices.Sorted(maps.Keys(b.Sources)) {
		sources = append(sources, name, b.Sources[name].Position, b.Sources[name].Encode())
	}
	for _, d := range b.Deferred {
		deferred = append(deferred, strconv.FormatUint(d.From, 10), strconv.FormatUint(d.To, 10), d.Key, string(d.Row))
	}
	list := Join(
		b.Writer.ID, b.Writer.Lineage, strconv.FormatInt(b.Writer.Time, 10),
		strconv.FormatUint(b.Fence, 10), strconv.Itoa(b.DB), b.Name, string(b.Destination),
		string(Join(fields...)), string(Join(b.Beside...)), string(Join(sources...)), string(Join(deferred...)),
		strconv.FormatUint(b.Incarnation, 10),
	)
	return bindingVersion + base64.StdEncoding.EncodeToString([]byte(list))
}

// DecodeGuard parses "0:DB:POSITIONS", by which a worker passes the guard of a namesake in another database. That guard
// may lack a binding, so it is taken to cover the same columns as own.
func DecodeGuard(text string, own *Binding) (b *Binding, ok bool) {
	text, ok = strings.CutPrefix(text, "0:")
	number, query, _ := strings.Cut(text, ":")
	db, err := strconv.Atoi(number)
	positions, queryErr := url.ParseQuery(query)
	b = &Binding{DB: db, Name: own.Name, Destination: own.Destination, Fields: own.Fields, Sources: map[string]Source{}}
	for name := range positions {
		b.Sources[name] = Source{Position: positions.Get(name)}
	}
	return b, ok && err == nil && queryErr == nil
}

// DecodeBinding is the inverse of [Binding.Encode]. The values of the deferred rows are valid for their fields.
func DecodeBinding(text string) (b *Binding, ok bool) {
	text, ok = strings.CutPrefix(text, bindingVersion)
	list, err := base64.StdEncoding.DecodeString(text)
	items := List(list).Items()
	if !ok || err != nil || len(items) != 12 {
		return nil, false
	}
	number := func(text string) uint64 {
		n, err := strconv.ParseUint(text, 10, 63)
		ok = ok && err == nil
		return n
	}
	tuples := func(list string, width int) [][]string {
		items := List(list).Items()
		ok = ok && len(items)%width == 0
		return slices.Collect(slices.Chunk(items[:len(items)-len(items)%width], width))
	}

	b = &Binding{
		Writer:      lineage.Writer{ID: items[0], Lineage: items[1], Time: int64(number(items[2]))},
		Fence:       number(items[3]),
		Incarnation: number(items[11]),
		DB:          int(number(items[4])),
		Name:        items[5],
		Destination: Destination(items[6]),
		Beside:      List(items[8]).Items(),
		Sources:     map[string]Source{},
	}
	for _, f := range tuples(items[7], 2) {
		op, known := ParseOperator(f[1])
		if !known || f[0] == "" || len(b.Fields) == MaxFields || b.Fields.Index(f[0]) >= 0 {
			return nil, false
		}
		b.Fields = append(b.Fields, Field{Name: f[0], Operator: op})
	}
	for _, s := range tuples(items[9], 3) {
		ok = ok && s[0] != "" && s[1] != ""
		b.Sources[s[0]] = Source{Position: s[1], Fingerprint: DecodeFingerprint(s[2])}
	}
	for _, d := range tuples(items[10], 4) {
		for i, value := range List(d[3]).Items() {
			ok = ok && i < len(b.Fields) && b.Fields[i].Operator.AcceptsTyped(value)
		}
		b.Deferred = append(b.Deferred, Deferral{From: number(d[0]), To: number(d[1]), Key: d[2], Row: List(d[3])})
	}
	return b, ok && b.Destination.Valid()
}
