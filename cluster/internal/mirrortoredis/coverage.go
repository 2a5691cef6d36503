package mirrortoredis

import (
	"context"
	"fmt"
	"strings"

	"phonond/fsm"
	"phonond/fsm/changefeed"
)

// maxUncovered caps how many keys per database are listed as examples of data that the settings do not copy.
const maxUncovered = 5

// findUncovered counts the phonon payloads in a database that the mirror's settings do not copy. A payload is a
// string key R for which phonon's hash of reference holders, phonon_R.nodelist, exists.
func (v *verifier) findUncovered(ctx context.Context, db int) error {
	var count uint64
	var examples []string
	for cursor, first := uint64(0), true; first || cursor != 0; first = false {
		if err := ctx.Err(); err != nil {
			return err
		}
		var payloads []string
		v.source.View(func(m fsm.State) {
			cursor = m.Summaries(db, cursor, pageSize, func(key string, _ changefeed.Summary) {
				if name, ok := fsm.ResourceOf(key); ok && strings.HasSuffix(key, ".nodelist") {
					if i, ok := payload(m, db, name); ok && i.Type() == "string" {
						payloads = append(payloads, name)
					}
				}
			})
		})

		for _, key := range payloads {
			if v.mirror.Wanted(db, key) || v.mirror.filter.exclude.Match(key) {
				continue
			}
			count++
			if len(examples) < maxUncovered {
				examples = append(examples, fmt.Sprintf("database %d, %.200q: %s", db, key, v.mirror.howToCover(db, key)))
			}
		}
	}

	v.comparison.update(func(r *Comparison) {
		r.Uncovered += count
		r.UncoveredExamples = append(r.UncoveredExamples, examples...)
	})
	return nil
}

// howToCover advises how to change the settings to copy a key that they neither include nor exclude.
func (m *mirror) howToCover(db int, key string) string {
	if bookkeeping(key) {
		return "keys with such a name are never copied: rename the resource"
	}
	var add []string
	if _, ok := m.cfg.Target.database(db); !ok {
		add = append(add, fmt.Sprintf("database %d to databases", db))
	}
	if !m.filter.include.Match(key) {
		add = append(add, fmt.Sprintf("a pattern such as %.200q to include", patternFor(key)))
	}
	return "add " + strings.Join(add, ", and ")
}

// patternFor returns a pattern for a key and its likely siblings: the key up to its first separator, then a star.
func patternFor(key string) string {
	if i := strings.IndexAny(key, "_.:/-"); i >= 0 {
		key = key[:i+1]
	}
	if i := strings.IndexAny(key, `*?[\`); i >= 0 {
		key = key[:i]
	}
	return key + "*"
}
