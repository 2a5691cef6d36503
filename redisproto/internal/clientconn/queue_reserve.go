package clientconn

// Reserve charges the budget for output that waits outside the queue, until Unreserve. If there is no room, it closes
// the connection and returns false. Any goroutine may call it.
func (q *Queue) Reserve(n int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err != nil {
		return false
	}
	if !q.t.Budget.takeOrEvict(q.held()+n, n) {
		q.fail(errBuffersFull, &q.t.Stats.Evicted)
		return false
	}
	q.reserved.Add(n)
	return true
}

// Unreserve returns all reserved memory to the budget.
func (q *Queue) Unreserve() { q.t.Budget.Held.Add(-q.reserved.Swap(0)) }

// Failed reports whether a limit on output has closed the connection. Any goroutine may call it.
func (q *Queue) Failed() bool { return q.failed.Load() }
