package vm

import (
	"context"
	"strconv"
	"time"
)

// Limits are the limits of one run.
type Limits struct {
	Steps  int64         // syntax tree nodes evaluated, plus the work of library functions
	Memory int           // maximum reachable memory, in bytes
	Time   time.Duration // maximum running time
	// Gate, if not nil, must admit a run before it uses more than Small bytes.
	Gate  Gate
	Small int
}

// Gate limits the memory of concurrent runs.
type Gate interface {
	// Enter waits until a run may use all its memory. An error aborts the run.
	Enter(ctx context.Context, deadline time.Time) error
}

// State runs scripts, one after the other. Only one goroutine may use it.
type State struct {
	Globals *Table
	Strings *Table // the metatable of strings
	Host    any    // embedder's data, which library functions use

	limits   Limits
	ctx      context.Context
	deadline time.Time
	fuel     int64 // steps until ctx and deadline are checked again
	left     int64 // remaining step budget, not counting fuel

	stack  stack
	frames []*frame
	depth  int // frames in use
	weight int // estimated use of the Go stack, in nested evaluations
	nested int // number of nested calls from libraries to scripts

	ret      []Value  // results of the latest call; the next call overwrites them
	tailFn   *Closure // target of a pending tail call: see [State.callLua]
	tailArgs []Value

	memory
	lastID uint32
}

// frame is a call that has not returned.
type frame struct {
	st      *State
	fn      *Closure // nil for a Go function
	regs    []Value
	varargs []Value
	site    *site // the expression that is being evaluated, for errors
	tails   int   // number of frames that tail calls have replaced by this one
}

const (
	// stepsPerCall is the fixed cost of a function call.
	stepsPerCall = 2
	// checkEvery is the number of steps between checks of the context and the deadline.
	checkEvery = 2048
	// maxDepth limits the depth of calls, as in the reference implementation.
	maxDepth = 20000
	// maxWeight limits Go's stack to about 16 MiB.
	maxWeight = 60000
	// maxNested limits how deeply calls from libraries to scripts are nested.
	maxNested = 195
)

// NewState returns a state without global variables.
func NewState() *State {
	st := &State{Globals: &Table{}}
	st.stack.init()
	return st
}

// Begin starts a run with these limits. When ctx is done, the run is aborted with the context's cause.
func (st *State) Begin(ctx context.Context, limits Limits) {
	st.limits = limits
	st.ctx = ctx
	st.deadline = time.Now().Add(limits.Time)
	st.left = limits.Steps
	st.fuel = 0
	st.memory.reset(limits.Memory)
	if limits.Gate != nil {
		st.limit = min(st.limit, limits.Small)
	}
}

// Protect calls f, and recovers from an [*Error] that the script raises or an [*Abort], which it returns as
// err.
func (st *State) Protect(f func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case *Error:
			err = r
		case *Abort:
			err = r
		default:
			panic(r)
		}
	}()
	f()
	return nil
}

// Execute calls a function that [Compile] has returned.
func (st *State) Execute(p *Proto) []Value { return st.callLua(&Closure{proto: p}, nil) }

// Reset keeps buffers up to these sizes for the next run, so that one large script does not hold memory for good.
const (
	maxKeptFrames = 64
	maxKeptValues = 1024
)

// Reset clears all state of the last run except global variables.
func (st *State) Reset() {
	st.stack.reset()
	for i := range st.frames {
		if f := st.frames[i]; f.regs == nil && f.site == nil && f.fn == nil {
			break
		}
		*st.frames[i] = frame{st: st}
	}
	if len(st.frames) > maxKeptFrames {
		st.frames = st.frames[:maxKeptFrames:maxKeptFrames]
	}
	st.depth = 0
	st.weight = 0
	st.nested = 0
	st.lastID = 0
	clear(st.ret[:cap(st.ret)])
	clear(st.tailArgs[:cap(st.tailArgs)])
	st.ret = st.ret[:0]
	st.tailArgs = st.tailArgs[:0]
	st.tailFn = nil
	if cap(st.ret) > maxKeptValues {
		st.ret = nil
	}
	if cap(st.tailArgs) > maxKeptValues {
		st.tailArgs = nil
	}
	st.ctx = nil
	st.Host = nil
}

// An operation whose work grows with its input divides the input's size by one of these rates, and passes the result
// to [State.Spend]. Otherwise a few calls on large strings could do far more work than the step limit intends.
const (
	BulkBytesPerStep     = 64 // bytes allocated, copied or compared as a block
	ScanBytesPerStep     = 16 // bytes searched, hashed or converted, which is slower
	TemplateBytesPerStep = 8  // bytes of a replacement string that string.gsub expands
	RepeatsPerStep       = 4  // repetitions in string.rep, charged in addition to the bytes copied
)

// Spend charges n steps for a library's work, and aborts the run if the step or time limit is exceeded.
func (st *State) Spend(n int) {
	st.fuel -= int64(n)
	if st.fuel < 0 {
		st.refuel()
	}
}

// refuel moves steps from the remaining budget into fuel, and checks the time. Handing out the budget in portions
// lets Spend enforce both limits with one comparison, without reading the clock at every step.
func (st *State) refuel() {
	for st.fuel < 0 {
		if st.left <= 0 {
			st.abort("script exceeded its limit of " + strconv.FormatInt(st.limits.Steps, 10) + " steps")
		}
		slice := min(st.left, max(checkEvery, -st.fuel))
		st.left -= slice
		st.fuel += slice
	}
	st.CheckTime()
}

// CheckTime aborts the run if its context is done or its time limit is exceeded. Libraries call it after work
// that costs time but no steps.
func (st *State) CheckTime() {
	if err := context.Cause(st.ctx); err != nil {
		st.abort(err.Error())
	}
	if time.Now().After(st.deadline) {
		st.abort("script exceeded its limit of " + st.limits.Time.String())
	}
}

func (st *State) newID() uint32 {
	st.lastID++
	return st.lastID
}

// NewTable returns a table with space for the given numbers of elements and fields.
func (st *State) NewTable(array, hash int) *Table {
	st.Charge(tableBytes)
	t := &Table{id: st.newID()}
	if array > 0 || hash > 0 {
		t.resize(st, array, hash)
	}
	return t
}

// NewString returns a Lua string, and charges its memory to the run.
func (st *State) NewString(s string) Value {
	st.Charge(stringBytes + len(s))
	return Value{ref: &String{s: s}}
}

// Return returns the results of a library function in the form that the caller expects.
func (st *State) Return(vs ...Value) []Value {
	st.ret = append(st.ret[:0], vs...)
	return st.ret
}

// Mark is a saved stack height.
type Mark = mark

// Hold keeps a value reachable until [State.Release], or until the library function returns. Libraries use it
// so that memory accounting sees a value that only Go code references.
func (st *State) Hold(v Value) Mark {
	m := st.stack.mark()
	st.alloc(1)[0] = v
	return m
}

// Mark returns the present height of the stack.
func (st *State) Mark() Mark { return st.stack.mark() }

// Release removes the values that were held since a mark.
func (st *State) Release(m Mark) { st.stack.release(m) }

func (st *State) push(fn *Closure, weight int) *frame {
	if st.depth >= maxDepth || st.weight+weight > maxWeight {
		st.fail("stack overflow")
	}
	if st.depth == len(st.frames) {
		st.frames = append(st.frames, &frame{st: st})
	}
	fr := st.frames[st.depth]
	st.depth++
	st.weight += weight
	fr.fn = fn
	fr.tails = 0
	fr.site = nil
	return fr
}

func (st *State) pop(weight int) {
	st.depth--
	st.weight -= weight
}

// stack holds the registers and arguments of all calls, and the intermediate values of expressions, so that
// memory accounting finds every value that Go code is using. It consists of segments that never move.
type stack struct {
	segments [][]Value
	at       int // index of the current segment
	top      int // index of the first free slot in the current segment
}

type mark struct{ at, top int }

const segmentSize = 1024

func (s *stack) init() { s.segments = [][]Value{make([]Value, segmentSize)} }

// alloc pushes n nil values on the stack, and returns them. They are valid until an earlier mark is released.
func (st *State) alloc(n int) []Value {
	s := &st.stack
	seg := s.segments[s.at]
	if s.top+n > len(seg) {
		return st.allocNext(n)
	}
	vs := seg[s.top : s.top+n : s.top+n]
	s.top += n
	clear(vs)
	return vs
}

// allocNext is alloc for values that do not fit in the current segment. It clears the unused rest of that segment,
// because memory accounting scans all of it, and would count stale values as live.
func (st *State) allocNext(n int) []Value {
	s := &st.stack
	clear(s.segments[s.at][s.top:])
	s.at++
	if s.at < len(s.segments) && len(s.segments[s.at]) < n {
		s.segments = s.segments[:s.at]
	}
	s.top = 0
	if s.at == len(s.segments) {
		// Charge may scan the stack, so the current segment needs an entry before its memory is allocated.
		s.segments = append(s.segments, nil)
		size := max(n, segmentSize<<min(s.at, 6))
		st.Charge(size * valueBytes)
		s.segments[s.at] = make([]Value, size)
	}
	return st.alloc(n)
}

func (s *stack) mark() mark { return mark{at: s.at, top: s.top} }
func (s *stack) release(m mark) {
	s.at = m.at
	s.top = m.top
}

func (s *stack) reset() {
	s.at = 0
	s.top = 0
	s.segments = s.segments[:1:1]
	clear(s.segments[0])
}
