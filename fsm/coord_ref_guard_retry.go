package fsm

import (
	"strconv"
	"strings"

	"phonond/fsm/internal/object"
)

// An attempt can commit and still fail, as when its reply is lost. If the record then becomes a dead letter, a retry gives
// it a new generation, which the guard does not recognize. But until the resource's next record is stored, the guard has
// the generation that has committed. REF.GUARD sees that first, and notes it, so that the retry is possibly stored.
//
// These end the names of fields in phonon_R.completions, each after a generation.
const (
	// formerSuffix lists the generations that a retried record has had, separated by spaces.
	formerSuffix = ".former"
	// retriedSuffix follows each of those, and holds the record's present generation.
	retriedSuffix = ".retried"
	// committedSuffix marks a dead letter or a retried record that a guard has shown to be stored.
	committedSuffix = ".committed"
)

// maxFormer limits the former generations of a record. One that is retried more often counts as possibly stored.
const maxFormer = 100

// committedLetter returns the present generation of the dead letter, retried or not, that a guard has, or "".
func committedLetter(h object.Hash, guard uint64) (prefix string) {
	if prefix = strconv.FormatUint(guard, 10); !h.Has([]byte(prefix + deadSuffix)) {
		prefix, _ = h.Get([]byte(prefix + retriedSuffix))
	}
	return prefix
}

// carryAttempts passes a dead letter's history on to its next generation. h is being edited.
func (t *txn) carryAttempts(h object.Hash, letter completion, next uint64) {
	if t.legacyUnbound() || strings.HasPrefix(letter.job.err, "possibly stored") { // the operator has checked that one
		return
	}
	text, _ := h.Get([]byte(letter.prefix + formerSuffix))
	former, prefix := append(strings.Fields(text), letter.prefix), strconv.FormatUint(next, 10)
	if h.Has([]byte(letter.prefix+committedSuffix)) || len(former) > maxFormer {
		h.Set(prefix+committedSuffix, "1")
		return
	}
	h.Set(prefix+formerSuffix, strings.Join(former, " "))
	for _, generation := range former {
		h.Set(generation+retriedSuffix, prefix)
	}
}

// forgetAttempts deletes a generation's history from h, except what carryAttempts has passed on.
func (t *txn) forgetAttempts(h object.Hash, prefix string) {
	if t.legacyUnbound() {
		return
	}
	former, _ := h.Get([]byte(prefix + formerSuffix))
	for generation := range strings.FieldsSeq(former) {
		if present, _ := h.Get([]byte(generation + retriedSuffix)); present == prefix {
			h.Delete([]byte(generation + retriedSuffix))
		}
	}
	h.Delete([]byte(prefix + formerSuffix))
	h.Delete([]byte(prefix + committedSuffix))
}
