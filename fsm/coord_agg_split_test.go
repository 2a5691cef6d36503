package fsm

import (
	"testing"

	"phonond/fsm/errtext"
	"phonond/redisproto/resp"
)

func TestSplitsOutlastAClaimButNotTheirGeneration(t *testing.T) {
	r := newViews(t)
	r.add("", "a 1 ann b 1 ann c 1 ann")
	first := r.claimRows()
	wantReply(t, r.must("AGG.SPLIT views "+first), resp.Strs())
	for _, path := range []string{"1", "", "1"} {
		wantReply(t, r.do("AGG.SPLIT", "views", first, path), resp.OK)
	}
	for _, arguments := range []string{"2", "0x0", "000", "0 1"} {
		wantReply(t, r.line("AGG.SPLIT views "+first+" "+arguments), resp.ErrSyntax)
	}

	second := r.claimRows()
	wantReply(t, r.line("AGG.SPLIT views "+first+" 0"), errtext.NoClaim)
	wantReply(t, r.must("AGG.SPLIT views "+second), resp.Strs("", "1"))
	checkInvariants(t, r.m)
	r.must("AGG.DONE views " + second)
	wantReply(t, r.must("EXISTS views.aggregator.splits{views}"), resp.Int(0))

	r.add("", "a 1 ann b 1 ann")
	third := r.claimRows()
	r.must("HSET views.aggregator.splits{views} 0 1") // as a dropped generation leaves it
	wantReply(t, r.must("AGG.SPLIT views "+third), resp.Strs())
}
