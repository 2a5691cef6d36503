//go:build linux

package main

import (
	"context"
	"math"
	"sync"
	"testing"
	"time"
)

func TestContentionBenchmarkMeasuresLockHandoffs(t *testing.T) {
	var mu sync.Mutex
	open := func(context.Context, int, string) (locker, error) {
		lock := func(context.Context) error { mu.Lock(); return nil }
		unlock := func(context.Context) error { mu.Unlock(); return nil }
		return locker{lock, unlock, func() error { return nil }}, nil
	}
	r, err := contend(context.Background(), open, nil, 4, 200*time.Millisecond, func() time.Duration { return hold })
	if err != nil || r.perSecond == 0 || r.perSecond > float64(time.Second/hold) || r.fairness < 1 || r.p99 < r.p50 {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestBenchmarkComputesPercentilesAndMedian(t *testing.T) {
	var times []time.Duration
	for i := range 100 {
		times = append(times, time.Duration(100-i))
	}
	if r := summary(times); r.p50 != 51 || r.p99 != 100 {
		t.Errorf("%+v", r)
	}
	m := median([]result{{perSecond: 3, fairness: 1}, {perSecond: 1, fairness: 9}, {perSecond: 2, fairness: 2}})
	if m.perSecond != 2 || math.Abs(m.fairness-2) > 0 {
		t.Errorf("%+v", m)
	}
}
