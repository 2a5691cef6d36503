package console

import (
	"cmp"
	"errors"
	"slices"
	"strconv"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
)

// failingView is the name of the view that lists the failing records. The names of the others are states.
const failingView = "failing"

// recordView is a selection of records that the page offers.
type recordView struct{ Name, Text, About, Empty string }

var recordViews = []recordView{
	{
		Text:  "All",
		About: "Not stored yet, oldest first",
		Empty: "No records",
	},
	{
		Name:  admin.RecordDead,
		Text:  "Dead letters",
		About: "Not stored until an operator retries them",
		Empty: "No dead letters",
	},
	{
		Name:  failingView,
		Text:  "Failing",
		About: "Failed and waiting for another attempt, or refused in the last 15 minutes",
		Empty: "No failing records",
	},
	{
		Name:  admin.RecordReady,
		Text:  "Ready",
		About: "Waiting for a worker of their type",
		Empty: "No ready records",
	},
	{
		Name:  admin.RecordOpen,
		Text:  "Open",
		About: "Updates are still being merged into them",
		Empty: "No open records",
	},
}

// shows reports whether a record belongs to the view.
func (v recordView) shows(r admin.RecordInfo) bool {
	if v.Name == failingView {
		return r.Attempts > 0 && r.State != admin.RecordDead
	}
	return v.Name == "" || v.Name == r.State
}

// restrictedScan is how many records of each group and database are searched for those that a user may read.
const restrictedScan = 5000

// recordList is the data of the page that lists records.
type recordList struct {
	View    recordView
	Views   []tab
	Prefix  string
	Records table[admin.RecordInfo]
	Missing string // says which workers the records lack
	// Restricted is true if the user may lack permission for some keys. The node then hides records after it has cut
	// the list, so a short list may be incomplete.
	Restricted bool
}

func readRecords(r *request) (any, error) {
	page := recordList{View: recordViews[0], Restricted: r.restricted("REF.INSPECT")}
	if i := slices.IndexFunc(recordViews, func(v recordView) bool { return v.Name == r.query.Get("state") }); i >= 0 {
		page.View = recordViews[i]
	}
	var list []admin.RecordInfo
	var err error
	for _, page.Prefix = range spellings(r.query.Get("prefix")) {
		list, err = inAllDatabases(r.ctx, r, func(a admin.Admin) ([]admin.RecordInfo, error) { return page.read(r, a) })
		if err != nil || len(list) > 0 {
			break
		}
	}
	for _, v := range recordViews {
		page.Views = append(page.Views, tab{Path: recordsLink(v.Name, page.Prefix), Text: v.Text})
	}

	inexact := func(record admin.RecordInfo) int { return min(len(record.Resource)-len(page.Prefix), 1) }
	slices.SortFunc(list, func(a, b admin.RecordInfo) int {
		return cmp.Or(inexact(a)-inexact(b), admin.CompareRecords(a, b))
	})
	r.findWorkers(r.ctx, list)
	page.Missing = missingWorkers(list)
	page.Records = pageOfTop(r, "from", list)
	return page, err
}

// read lists the page's records in one database. It includes those of the resource that is named like the prefix,
// however many others are older.
func (page recordList) read(r *request, db admin.Admin) ([]admin.RecordInfo, error) {
	filter := admin.RecordFilter{State: page.View.Name, Prefix: page.Prefix, Count: r.wanted("from")}
	if page.Restricted {
		filter.Count = restrictedScan
	}
	read := db.Records
	if page.View.Name == failingView {
		filter.State = ""
		read = db.FailingRecords
	}
	list, err := read(r.ctx, filter)
	if err != nil || page.Prefix == "" || !r.may("REF.INSPECT", page.Prefix) {
		return list, err
	}
	exact, err := db.ResourceRecords(r.ctx, page.Prefix, r.wanted("from"))
	return append(list, slices.DeleteFunc(exact, func(e admin.RecordInfo) bool {
		return !page.View.shows(e) || slices.ContainsFunc(list, func(known admin.RecordInfo) bool {
			return known.Resource == e.Resource && known.Generation == e.Generation
		})
	})...), err
}

// shownPayloadBytes is how much of a payload the record page shows.
const shownPayloadBytes = 8192

// record is the data of the record page.
type record struct {
	admin.RecordInfo
	Gone    bool
	Text    string // the start of the payload
	Cut     bool
	Missing string // says that the record lacks a worker
	// MayDrop is true for a dead letter that the user may drop, and Dropping if the page asks to confirm that.
	MayDrop, Dropping bool
	// Aggregator is set for an aggregator's record, unless the user may not run AGG.INFO.
	Aggregator *admin.AggregatorInfo
}

// namedRecord returns the database, resource and generation that the request names.
func (r *request) namedRecord() (db admin.Admin, name string, generation uint64, err error) {
	db, err = r.database()
	generation, invalid := strconv.ParseUint(r.query.Get("generation"), 10, 63)
	if err == nil && invalid != nil {
		err = errors.New("the generation must be a number")
	}
	return db, r.query.Get("name"), generation, err
}

func readRecord(r *request) (any, error) {
	db, name, generation, err := r.namedRecord()
	if err != nil {
		return nil, err
	}
	info, err := db.Record(r.ctx, name, generation)
	if errors.Is(err, redis.Nil) {
		return record{
			RecordInfo: admin.RecordInfo{Resource: name, DB: db.DB(), Generation: generation},
			Gone:       true,
		}, nil
	}

	list := []admin.RecordInfo{info}
	r.findWorkers(r.ctx, list)
	info = list[0]

	shown := min(len(info.Payload), shownPayloadBytes)
	// Whole pages pass through visible, but that is too late for a binary payload: by then, html/template has replaced
	// its NUL bytes.
	page := record{RecordInfo: info, Text: visible(string(info.Payload[:shown])), Cut: shown < len(info.Payload)}
	if info.Type == admin.RecordTypeAggregator {
		page.Aggregator = r.aggregator(db, name)
	}
	page.Missing = missingWorkers(list)
	page.MayDrop = info.State == admin.RecordDead && r.may("REF.DROP", name, "1")
	page.Dropping = page.MayDrop && r.query.Has("drop")
	return page, err
}

// dropRecord deletes a dead letter. A retry gives a letter a new generation, so this cannot hit a record that has been
// retried since the page was shown.
func dropRecord(r *request) (string, error) {
	db, name, generation, err := r.namedRecord()
	if err != nil {
		return "", notApplied{err}
	}
	dropped, err := db.DropRecord(r.ctx, name, generation)
	if err == nil && !dropped {
		err = refuse("the dead letter has since been retried or dropped")
	}
	return "The dead letter was dropped.", err
}

// recordBadge describes the state of a record.
func recordBadge(r admin.RecordInfo) badge {
	switch r.State {
	case admin.RecordDead:
		if r.PossiblyStored() {
			return badge{Class: "bad", Text: "Possibly stored"}
		}
		return badge{Class: "bad", Text: "Dead letter"}
	case admin.RecordRefused:
		return badge{Class: "bad", Text: "Refused"}
	case admin.RecordBackoff:
		return badge{Class: "warn", Text: "Backoff"}
	case admin.RecordExecuting:
		return badge{Class: "info", Text: "Executing"}
	}
	return badge{Class: "", Text: capitalized(r.State)}
}
