package replybudget

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func budgetWithOneTurn() *Budget {
	return New(func() Limits { return Limits{Total: 1000, Part: 100, Small: 10, Turns: 1} }, nil)
}

func TestSlowReadsTakeTurnsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := budgetWithOneTurn()
		holds, order := []*Hold{b.NewHold(1), b.NewHold(1), b.NewHold(1)}, make(chan int, 2)
		for i, h := range holds {
			if h.TakeTurn() != (i == 0) {
				t.Fatalf("hold %d: only the first may get the turn", i)
			}
			if i > 0 {
				go func() {
					if err := h.Wait(WithoutWaiting(t.Context())); err != nil || !h.TakeTurn() {
						t.Errorf("hold %d has no turn after Wait: %v", i, err)
					}
					order <- i
				}()
				synctest.Wait()
			}
		}
		holds[0].EndTurn()
		if holds[0].TakeTurn() || <-order != 1 {
			t.Fatal("the second hold was overtaken")
		}
		holds[1].Trim()
		<-order
		holds[2].Release()
		wantIdle(t, b)
	})
}

func TestHoldGivesUpItsTurnWhileItWaitsForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := budgetWithOneTurn()
		full, slow, done := charged(t, b, 900), b.NewHold(1), make(chan error, 1)
		if !slow.TakeTurn() || slow.Charge(200) == nil {
			t.Fatal("want a turn, and no memory")
		}
		go func() { done <- slow.Wait(t.Context()) }()
		synctest.Wait()
		if !full.TakeTurn() {
			t.Fatal("the waiting hold has kept its turn")
		}
		full.Release()
		if err := <-done; err != nil || slow.Charge(200) != nil || b.NewHold(1).TakeTurn() {
			t.Errorf("Wait = %v, want both the memory and the turn", err)
		}
		slow.Release()
		wantIdle(t, b)
	})
}

func TestWaitForATurnEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := budgetWithOneTurn()
		first, second := b.NewHold(1), b.NewHold(1)
		first.TakeTurn()
		second.TakeTurn()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := second.Wait(ctx); !errors.Is(err, ErrNoRoom) {
			t.Errorf("Wait = %v, want ErrNoRoom", err)
		}
		first.Release()
		wantIdle(t, b)
	})
}
