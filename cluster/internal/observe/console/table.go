package console

import (
	"maps"
	"strconv"
)

const (
	pageRows = 50
	// maxListed is how far a list can be paged whose cost grows with the offset.
	maxListed = 500
)

// table is one page of a list.
type table[T any] struct {
	Rows       []T
	First      int // position of the first row, from 1
	Total      int // length of the list, or 0 if that is unknown
	Prev, Next string
	Cut        bool // there are more rows, which paging does not reach
}

// Last returns the position of the last row.
func (t table[T]) Last() int { return t.First + len(t.Rows) - 1 }

// offset returns the number of rows to skip, which is in the query parameter param.
func (r *request) offset(param string) int {
	n, _ := strconv.Atoi(r.query.Get(param))
	return max(n, 0)
}

// wanted returns how many rows of a list to read for [pageOfTop]: all up to the end of the requested page, and one
// more, which shows whether the list goes on.
func (r *request) wanted(param string) int {
	return min(min(r.offset(param), maxListed)+r.rows, maxListed) + 1
}

// pageOf returns the requested page of a complete list, or its last page if the list has become shorter.
func pageOf[T any](r *request, param string, all []T) table[T] {
	return pageOfSize(r, param, all, r.rows)
}

func pageOfSize[T any](r *request, param string, all []T, rows int) table[T] {
	from := r.offset(param)
	if from >= len(all) {
		from = max(len(all)-1, 0) / rows * rows
	}
	to := min(from+rows, len(all))
	t := table[T]{Rows: all[from:to], First: from + 1, Total: len(all)}
	if from > 0 {
		t.Prev = r.linkWith(param, strconv.Itoa(max(from-rows, 0)))
	}
	if to < len(all) {
		t.Next = r.linkWith(param, strconv.Itoa(to))
	}
	return t
}

// pageOfTop is like pageOf for the start of a list, which has at least r.wanted(param) rows unless it is complete.
func pageOfTop[T any](r *request, param string, top []T) table[T] {
	t := pageOf(r, param, top[:min(len(top), maxListed)])
	if len(top) >= r.wanted(param) {
		t.Total = 0
		t.Cut = t.Next == ""
	}
	return t
}

// linkWith returns the address of the requested page with one parameter changed.
func (r *request) linkWith(param, value string) string {
	q := maps.Clone(r.query)
	for _, name := range outcomeParams {
		q.Del(name)
	}
	q.Set(param, value)
	return r.path + "?" + q.Encode()
}
