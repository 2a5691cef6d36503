package console

import (
	"cmp"
	"context"
	"slices"

	"phonond/client/admin"
)

// unclaimed is a resource with a completion that no process executes.
type unclaimed struct {
	DB       int
	Resource string
}

// topResources returns the count resources with the most references, in all databases.
func (r *request) topResources(ctx context.Context, count int) ([]admin.Resource, error) {
	list, err := inAllDatabases(ctx, r, func(a admin.Admin) ([]admin.Resource, error) {
		return a.Resources(ctx, count)
	})
	slices.SortStableFunc(list, func(a, b admin.Resource) int { return cmp.Compare(b.References, a.References) })
	return list[:min(count, len(list))], err
}

func (r *request) unclaimed(ctx context.Context, count int) ([]unclaimed, error) {
	list, err := inAllDatabases(ctx, r, func(a admin.Admin) (list []unclaimed, err error) {
		names, err := a.SomePending(ctx, count)
		for _, name := range names {
			list = append(list, unclaimed{DB: a.DB(), Resource: name})
		}
		return list, err
	})
	return list[:min(count, len(list))], err
}

// references is the data of the page that lists the shared resources to which processes hold references.
type references struct {
	Resources  table[admin.Resource]
	Unclaimed  *result[table[unclaimed]]
	Restricted bool // the user may lack permission for some resources
}

func readReferences(r *request) (any, error) {
	pending := fetch(r, func(ctx context.Context) (table[unclaimed], error) {
		list, err := r.unclaimed(ctx, r.wanted("unclaimed"))
		return pageOfTop(r, "unclaimed", list), err
	})
	defer r.parts.Wait()
	list, err := r.topResources(r.ctx, r.wanted("from"))
	return references{Resources: pageOfTop(r, "from", list), Unclaimed: pending, Restricted: r.restricted("REF.INFO")}, err
}

// resource is the data of the resource page.
type resource struct {
	admin.ReferenceInfo
	Name string
	DB   int
	// IsAggregator is true for an aggregator. Holders then has its workers, without its reference to itself.
	IsAggregator bool
	Aggregator   *admin.AggregatorInfo // nil if that could not be read
	Holders      table[admin.ReferenceHolder]
	Pending      table[admin.CompletionInfo]
}

func readResource(r *request) (any, error) {
	db, err := r.database()
	if err != nil {
		return nil, err
	}
	info, err := db.References(r.ctx, r.query.Get("name"))
	slices.SortFunc(info.Processes, func(a, b admin.ReferenceHolder) int {
		return cmp.Or(cmp.Compare(b.HeldMs, a.HeldMs), cmp.Compare(a.Process, b.Process))
	})
	page := resource{ReferenceInfo: info, Name: r.query.Get("name"), DB: db.DB()}
	page.IsAggregator = slices.ContainsFunc(info.Processes, admin.ReferenceHolder.IsAggregator)
	if page.IsAggregator {
		page.Aggregator = r.aggregator(db, page.Name)
	}
	page.Holders = pageOf(r, "holders", slices.DeleteFunc(info.Processes, admin.ReferenceHolder.IsAggregator))
	page.Pending = pageOf(r, "completions", info.Completions)
	return page, err
}

// aggregator describes an aggregator, for a page that can do without. It returns nil if that fails.
func (r *request) aggregator(db admin.Admin, name string) *admin.AggregatorInfo {
	if info, err := db.Aggregator(r.ctx, name); err == nil {
		return &info
	}
	return nil
}
