package console

import (
	"context"
	"fmt"
	"slices"

	"phonond/client/admin"
)

// workerClass names the workers that store a record: those of its aggregator, or those of its type.
func workerClass(r admin.RecordInfo) string {
	class := fmt.Sprintf("the type “%s”", clip(r.Type))
	switch r.Type {
	case admin.RecordTypeAggregator:
		class = fmt.Sprintf("the aggregator “%s”", clip(r.Resource))
	case "":
		class = "records without a type"
	}
	if r.DB != 0 {
		class += fmt.Sprint(" in database ", r.DB)
	}
	return class
}

// findWorkers marks the records that know of no running worker, if another record of their class does. Busy workers
// leave records ready for long, so it also looks at those that are being executed.
func (r *request) findWorkers(ctx context.Context, list []admin.RecordInfo) {
	unsure := func(record admin.RecordInfo) bool {
		return record.Worker == admin.WorkerNone && record.Type != admin.RecordTypeAggregator
	}
	if !slices.ContainsFunc(list, unsure) {
		return
	}
	var executing []admin.RecordInfo
	if r.may("REF.RECORDS") { // an error is ignored, because pages say only that no worker is known
		executing, _ = admin.InAllDatabases(ctx, r.Admin, func(a admin.Admin) ([]admin.RecordInfo, error) {
			return a.Records(ctx, admin.RecordFilter{State: admin.RecordExecuting})
		})
	}
	running := map[string]bool{}
	for _, record := range slices.Concat(list, executing) {
		if record.Worker == admin.WorkerRunning {
			running[workerClass(record)] = true
		}
	}
	for i, record := range list {
		if unsure(record) && running[workerClass(record)] {
			list[i].Worker = admin.WorkerRunning
		}
	}
}

// missingWorkers says which workers the records wait for in vain, or returns "".
func missingWorkers(list []admin.RecordInfo) string {
	const most = 3
	var classes []string
	for _, r := range list {
		waits := r.State != admin.RecordDead && r.State != admin.RecordRefused
		if waits && r.Worker == admin.WorkerNone {
			classes = append(classes, workerClass(r))
		}
	}
	slices.Sort(classes)
	classes = slices.Compact(classes)
	if len(classes) > most {
		classes = append(classes[:most], "others")
	}
	if len(classes) == 0 {
		return ""
	}
	return "No worker is known to run for " + andList(classes) + ". Their records are stored only when one does."
}

// failureSummary says when the failing records have last failed, and whether workers will try them again.
func failureSummary(failing []admin.RecordInfo) string {
	failing = slices.DeleteFunc(slices.Clone(failing), func(r admin.RecordInfo) bool {
		return r.Mismatch() || r.State == admin.RecordRefused // these have a warning of their own
	})
	if len(failing) == 0 { // they could not be read, or the user may not read them
		return "Storing some records has failed."
	}
	text := "Storing the records of " + plural(len(failing), "resource")
	if len(failing) >= maxListed {
		text += " or more"
	}
	text += " has failed"
	last := int64(0)
	for _, r := range failing {
		last = max(last, r.ErrorTimeMs)
	}
	if last != 0 {
		text += ", last at " + clockTime(last)
	}
	switch missing := missingWorkers(failing); {
	case missing != "":
		return text + ". " + missing
	case failing[0].Worker == admin.WorkerRunning:
		return text + ". Their workers are running, and will try again."
	}
	return text + "."
}

// workerBadge says whether a worker for a record runs. It has no text if that is unknown.
func workerBadge(r admin.RecordInfo) badge {
	switch {
	case r.Worker == admin.WorkerRunning:
		return badge{Class: "good", Text: "Running"}
	case r.Worker == "":
		return badge{}
	case r.Type == admin.RecordTypeAggregator:
		return badge{Class: "warn", Text: "None running"}
	}
	return badge{Class: "warn", Text: "None known"}
}
