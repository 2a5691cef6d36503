package console

import (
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
		About: "Failed at least once and will be tried again, or refused in the last 15 minutes",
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

// restrictedScan is how many records of each group and database are searched for those that a user may read.
const restrictedScan = 5000

// recordList is the data of the page that lists records.
type recordList struct {
	View    recordView
	Views   []tab
	Prefix  string
	Records table[admin.RecordInfo]
	// Restricted is true if the user may lack permission for some keys. The node then hides records after it has cut
	// the list, so a short list may be incomplete.
	Restricted bool
}

func readRecords(r *request) (any, error) {
	page := recordList{View: recordViews[0], Prefix: r.query.Get("prefix")}
	for _, v := range recordViews {
		if v.Name == r.query.Get("state") {
			page.View = v
		}
		page.Views = append(page.Views, tab{Path: recordsLink(v.Name, page.Prefix), Text: v.Text})
	}

	filter := admin.RecordFilter{State: page.View.Name, Prefix: page.Prefix, Count: r.wanted("from")}
	if _, err := r.Stats(r.ctx); denied(err) { // LOCK.STATS needs all keys
		page.Restricted = true
		filter.Count = restrictedScan
	}
	read := admin.Admin.Records
	if page.View.Name == failingView {
		filter.State = ""
		read = admin.Admin.FailingRecords
	}

	list, err := inAllDatabases(r.ctx, r, func(a admin.Admin) ([]admin.RecordInfo, error) {
		return read(a, r.ctx, filter)
	})
	slices.SortFunc(list, admin.CompareRecords)
	page.Records = pageOfTop(r, "from", list)
	return page, err
}

// shownPayloadBytes is how much of a payload the record page shows.
const shownPayloadBytes = 8192

// record is the data of the record page.
type record struct {
	admin.RecordInfo
	Gone bool
	Text string // the start of the payload
	Cut  bool
	// Aggregator is set for an aggregator's record, unless the user may not run AGG.INFO.
	Aggregator *admin.AggregatorInfo
}

func readRecord(r *request) (any, error) {
	db, err := r.database()
	if err != nil {
		return nil, err
	}
	generation, err := strconv.ParseUint(r.query.Get("generation"), 10, 63)
	if err != nil {
		return nil, errors.New("the generation must be a number")
	}

	name := r.query.Get("name")
	info, err := db.Record(r.ctx, name, generation)
	if errors.Is(err, redis.Nil) {
		return record{
			RecordInfo: admin.RecordInfo{Resource: name, DB: db.DB(), Generation: generation},
			Gone:       true,
		}, nil
	}

	shown := min(len(info.Payload), shownPayloadBytes)
	// Whole pages pass through visible, but that is too late for a binary payload: by then, html/template has replaced
	// its NUL bytes.
	page := record{RecordInfo: info, Text: visible(string(info.Payload[:shown])), Cut: shown < len(info.Payload)}
	if info.Type == admin.RecordTypeAggregator {
		if aggregator, err := db.Aggregator(r.ctx, name); err == nil {
			page.Aggregator = &aggregator
		}
	}
	return page, err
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
