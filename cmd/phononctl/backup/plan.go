package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/redisproto/errprefix"
)

// Place counts the keys that a restore deletes and stores in one database of a region.
type Place struct {
	Region   string `json:"region"`
	Database int    `json:"database"`
	Deleted  int    `json:"deleted"`
	Stored   int    `json:"stored"`
}

// plan estimates the effects and the capacity needs of a restore. The groups decide on each key only when they
// replace it, so concurrent writes make the estimate inexact.
type plan struct {
	*Job
	prefix  string
	inPlace bool
	places  map[Place]*Place
	held    map[fsm.KeyName]bool // keys that clients hold as locks or semaphores
	inUse   map[fsm.KeyName]bool // phonon resources to which live sessions hold references
	kept    int                  // number of held keys and in-use resources under the prefix
	skipped map[string]bool      // resources left unrestored because they are in use: see [Replacement.Skipped]
	// aggregators holds the names of the skipped resources that are aggregators.
	aggregators map[string]bool
	// sent holds the bytes to send, and growth the net growth in memory, both by region.
	sent, growth map[string]int64
}

func (j *Job) newPlan(prefix string, inPlace bool) *plan {
	return &plan{
		Job:         j,
		prefix:      prefix,
		inPlace:     inPlace,
		places:      map[Place]*Place{},
		held:        map[fsm.KeyName]bool{},
		inUse:       map[fsm.KeyName]bool{},
		skipped:     map[string]bool{},
		aggregators: map[string]bool{},
		sent:        map[string]int64{},
		growth:      map[string]int64{},
	}
}

// sends reports whether an item must be sent to the cluster. That includes the .nodelist key (phonon's hash of
// reference holders) of a resource under the prefix: it marks the resource's own key as a cached value.
func (p *plan) sends(i fsm.BackupItem) bool {
	name, _ := fsm.ResourceOf(string(i.Key))
	return fsm.RestoreCovers(p.prefix, string(i.Key)) || i.Nodelist() && strings.HasPrefix(name, p.prefix)
}

// stores reports whether an in-place restore will store an item, and records skipped in-use resources.
//
// Clients keep their locks and references during such a restore. So it neither brings back those in the backup, nor
// overwrites a key that a client holds, or the keys of a resource that a client references.
func (p *plan) stores(i fsm.BackupItem) bool {
	key := string(i.Key)
	// name becomes the resource R to which the key would belong. ofResource is true for its auxiliary keys, such as
	// phonon_R.nodelist, and false for its data: the key R itself, or a part of the aggregator R.
	name, ofResource := fsm.ResourceOf(key)
	aggregator, ofAggregator := fsm.AggregatorOf(key)
	if ofAggregator {
		name = aggregator
	} else if !ofResource {
		name = key
	}
	// i.Lock marks locks, semaphores, and the hashes that the REF commands maintain. Of those hashes, only the node
	// list holds references; the completions are data to restore.
	grant := i.Lock && (!ofResource || i.Nodelist())
	if grant || !fsm.RestoreCovers(p.prefix, key) {
		return false
	}

	held := p.held[fsm.KeyName{DB: i.DB, Key: key}]
	inUse := p.inUse[fsm.KeyName{DB: i.DB, Key: name}]
	valueInUse := inUse && !ofResource
	lockInUse := (inUse || held) && i.Lock
	if valueInUse || lockInUse {
		p.skipped[name] = true
		if ofAggregator {
			p.aggregators[name] = true
		}
	}
	return !held && !inUse
}

// compare counts the cluster's existing keys.
func (p *plan) compare(ctx context.Context) error {
	groups, err := p.groups(ctx)
	if err != nil {
		return err
	}
	for _, group := range groups {
		cursor := ""
		for {
			v, err := p.pacedStep(ctx, "COMPARE", group, p.prefix, cursor)
			if err != nil {
				return fmt.Errorf("region %s: %w", group, err)
			}
			page := replyMap(v)
			cursor, _ = page["cursor"].(string)
			p.addPresent(group, page)
			if cursor == "" {
				break
			}
		}
	}
	return nil
}

// addPresent adds a page of PHONON.RESTORE COMPARE to the plan. The page describes existing keys of one database: the
// number and size of those that the restore would delete, and the names of those that clients hold.
func (p *plan) addPresent(region string, page map[string]any) {
	db, _ := page["database"].(int64)
	deleted, _ := page["deleted"].(int64)
	bytes, _ := page["bytes"].(int64)
	if deleted > 0 {
		p.place(region, int(db)).Deleted += int(deleted)
	}
	p.growth[region] -= bytes

	for _, key := range stringList(page["held"]) {
		i := fsm.BackupItem{DB: int(db), Key: []byte(key)}
		p.held[fsm.KeyName{DB: i.DB, Key: key}] = true
		if name, _ := fsm.ResourceOf(key); i.Nodelist() {
			p.inUse[fsm.KeyName{DB: i.DB, Key: name}] = true
		}
		if p.sends(i) {
			p.kept++
		}
	}
	p.addProgress("comparing", int(deleted))
}

// addBlock counts the keys in a block of the backup.
func (p *plan) addBlock(ctx context.Context, b fsm.Block) error {
	b, _, err := b.Only(p.sends)
	if err != nil {
		return err
	}
	items, err := b.Items()
	if err != nil {
		return err
	}
	sizes, err := b.Memory()
	if err != nil {
		return err
	}
	regions, err := p.regionsOf(ctx, items)
	if err != nil {
		return err
	}

	now := time.Now().UnixMilli()
	for n, i := range items {
		p.sent[regions[n]] += int64(len(i.Raw))
		if i.Expired(now) || p.inPlace && !p.stores(i) {
			continue
		}
		p.growth[regions[n]] += sizes[n]
		if !i.More { // a large value spans several items, and counts once
			p.place(regions[n], i.DB).Stored++
		}
	}
	return nil
}

// batch is the number of keys per command.
const batch = 1000

// regionsOf returns the region in which each item's key lives.
func (j *Job) regionsOf(ctx context.Context, items []fsm.BackupItem) (regions []string, err error) {
	for items := range slices.Chunk(items, batch) {
		args := []any{"REGIONS"}
		for _, i := range items {
			args = append(args, i.Key)
		}
		v, err := j.pacedStep(ctx, args...)
		if err != nil {
			return nil, err
		}
		names := stringList(v)
		if len(names) != len(items) {
			return nil, errUnexpected
		}
		regions = append(regions, names...)
	}
	return regions, nil
}

// checkCapacity returns an error if the nodes lack capacity for the restore. An in-place restore first holds
// the staged items alongside the existing keys, and then only the new keys.
func (p *plan) checkCapacity(ctx context.Context) error {
	args := []any{"CAPACITY"}
	for _, region := range slices.Sorted(maps.Keys(p.sent)) {
		args = append(args, region, max(p.sent[region], p.growth[region]))
	}
	_, err := p.step(ctx, args...)
	return err
}

// place returns the counters of a database in a region.
func (p *plan) place(region string, db int) *Place {
	at := Place{Region: region, Database: db}
	if p.places[at] == nil {
		p.places[at] = &Place{Region: region, Database: db}
	}
	return p.places[at]
}

func (p *plan) sortedPlaces() []Place {
	list := []Place{}
	for _, place := range p.places {
		list = append(list, *place)
	}
	slices.SortFunc(list, func(a, b Place) int {
		return cmp.Or(cmp.Compare(a.Region, b.Region), a.Database-b.Database)
	})
	return list
}

// lockMargin is how long after its deadline a SET NX string is still restored, with the TTL that it had left. It may be a
// lock, which must not expire early, so the margin is far above any likely error of the wall clocks.
const lockMargin = time.Hour

// toRestore returns a block of the group as it is to be restored now: see [lockMargin].
func (g Group) toRestore(b fsm.Block) (fsm.Block, error) {
	if g.TimeMs <= 0 {
		return b, nil
	}
	return b.WithDeadlines(g.TimeMs, time.Now().Add(-lockMargin).UnixMilli())
}

// eachBlock calls f for each block of a backup, as it is to be restored. It returns the function dump, or nil if there
// is none.
func eachBlock(file io.ReadSeeker, f func(fsm.Block) error) (functions []byte, err error) {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	in, _, err := newReader(file)
	if err != nil {
		return nil, err
	}
	var group Group
	err = in.each(parts{
		group: func(g Group) error {
			group = g
			return nil
		},
		functions: func(dump []byte) error {
			functions = dump
			return nil
		},
		block: func(b fsm.Block) error {
			b, err := group.toRestore(b)
			if err != nil {
				return err
			}
			return f(b)
		},
	})
	return functions, err
}

// firstEarlyCheck is the amount of data in a stream after which the cluster's capacity is first checked. It is
// checked again whenever the amount has doubled.
const firstEarlyCheck = 16 << 20

// counter returns the function that adds the blocks of file to the plan. For a pipe or a gzip file, whose end may be
// arbitrarily far, it fails once the cluster cannot hold them. Other files are read to the end, so that the error
// states all that is needed.
func (p *plan) counter(file io.Reader) func(context.Context, fsm.Block) error {
	if f, ok := file.(interface{ Streamed() bool }); !ok || !f.Streamed() {
		return p.addBlock
	}

	next := int64(firstEarlyCheck)
	return func(ctx context.Context, b fsm.Block) error {
		err := p.addBlock(ctx, b)
		var total int64
		for region, sent := range p.sent {
			total += max(sent, p.growth[region])
		}
		if err != nil || total < next {
			return err
		}
		next = 2 * total
		err = p.checkAnyPlacement(ctx, total)
		if errprefix.NoCapacity.Matches(err) {
			return fmt.Errorf("the first %d MiB of the backup are already too much: %w", total>>20, err)
		}
		return err
	}
}

// checkAnyPlacement fails only if total bytes cannot fit under any placement rules, since a restore may change them.
// However the keys are placed, some group gets at least an equal share of them. So the backup is certain to be too
// large if no group has room for such a share.
func (p *plan) checkAnyPlacement(ctx context.Context, total int64) error {
	groups, err := p.groups(ctx)
	for _, group := range groups {
		_, err = p.step(ctx, "CAPACITY", group, total/int64(len(groups)))
		if !errprefix.NoCapacity.Matches(err) {
			break
		}
	}
	return err
}
