package defects

// Regular expressions for classes of violations.
const (
	// Anomaly matches violations in which clients got replies that no correct cluster gives.
	Anomaly      = `not linearizable|not (strictly )?serializable|wrong effects|stale read: |dirty read|aborted without|message not in|session expired early|` + queueAnomaly
	queueAnomaly = `queue anomalies|applied (twice|although|after)|lost wakeup`
	// mergeAnomaly matches violations in which a REF.MERGE was lost, duplicated or wrongly applied.
	mergeAnomaly = `event \S+ was (merged twice|reported as not merged|acknowledged)`
	// diverged matches reports, by the simulation or the product, of replicas with different digests.
	diverged = `diverged at index|this replica's state differs`
	// lostEntries matches the error of a node whose log lacks entries that it had acknowledged.
	lostEntries = `this is an old copy of the node's data directory|not on its disk`
)

// typical lists common bugs of such systems; some are known from other projects.
var typical = []Defect{
	{
		Name: "dedup-off", What: "a retried request is executed again",
		File:  "fsm/machine_apply.go",
		Edits: []Edit{{"if replies, ok := o.replies(r.Seq); ok {", "if replies, ok := o.replies(r.Seq); ok && false {"}},
	},
	{
		Name: "dedup-not-in-snapshot", What: "snapshots omit the deduplication table",
		Sign: Anomaly + `|` + diverged,
		File: "fsm/format_snapshot.go",
		Edits: []Edit{
			{"e.Uvarint(uint64(o.done.Len()))", "e.Uvarint(0)"},
			{"o.done.Scan(func(seq uint64, replies []resp.Value) bool {", "o.done.Scan(func(seq uint64, replies []resp.Value) bool {\nif true {\nreturn false\n}"},
		},
	},
	{
		Name: "edit-under-clone", What: "a collection is edited in place although a copy of the state shares it",
		Sign:     Anomaly + `|` + diverged,
		File:     "fsm/machine_fork.go",
		Edits:    []Edit{{"m.sharedVersion = m.version", "_ = m.version"}},
		Workload: "commands",
	},
	{
		Name: "new-id", What: "a forwarding node retries with a new request id",
		File: "cluster/internal/route/request.go",
		Edits: []Edit{{
			"		a := r.try(q)\n",
			`		if q.maybeApplied && !q.readOnly && q.wait == nil && r.assignID(ctx, q) == nil {
			defer q.ids.finish(q.decoded.Seq)
		}
		a := r.try(q)
`,
		}},
	},
	{
		Name: "read-without-barrier", What: "a leader serves reads without a ReadIndex round",
		Sign:  Anomaly + `|stale cache`,
		File:  "cluster/internal/group/reads/readindex.go",
		Edits: []Edit{{"	case clock || ", "	case true:\n		done(nil)\n	case clock || "}},
		Chaos: []string{"-short", "-duration=20m", "-nemeses=pause-leader"},
	},
	{
		Name: "vote-in-two-writes", What: "a vote's term and candidate are stored non-atomically",
		Sign: `voted for`,
		File: "cluster/internal/group/raftshim/store.go",
		Edits: []Edit{
			{"	if string(key) == keyVoteTerm {\n", "	if false {\n"},
			{"	if string(key) != keyVoteCand {\n		return w.write", "	if true {\n		return w.write"},
			{"	if string(key) != keyVoteTerm {\n", "	if true {\n"},
			{"	if string(key) != keyVoteCand {\n		return w.stable", "	if true {\n		return w.stable"},
		},
	},
	{
		Name: "wall-stamps", What: "entries are timestamped with the leader's wall clock instead of the cluster clock",
		File:     "cluster/internal/group/proposer/entry.go",
		Edits:    []Edit{{"Stamp: next.Timestamp,", "Stamp: next.Wall,"}},
		Workload: "locks",
	},
	{
		Name: "local-expiry", What: "each replica expires keys by its own clock instead of the log's",
		Sign:  Anomaly + `|` + diverged,
		File:  "fsm/machine_apply_clock.go",
		Edits: []Edit{{"m.instant().Passed(e.more.expiry) }", "(expiry.Instant{Clock: m.clock + localTime().UnixMilli() - m.wall, Wall: m.wall}).Passed(e.more.expiry) }"}},
		Decls: "var localTime = time.Now",
	},
	{
		Name: "map-order", What: "a command depends on Go's map iteration order",
		Sign: Anomaly + `|` + diverged,
		File: "fsm/internal/datatype/list.go",
		Edits: []Edit{{
			"	for _, element := range args[2:] {\n		l.Push(at, string(element))\n	}\n",
			"	order := map[int][]byte{}\n	for i, element := range args[2:] {\n		order[i] = element\n	}\n	for _, element := range order {\n		l.Push(at, string(element))\n	}\n",
		}},
	},
	{
		Name: "uncertain-is-refused", What: "a write with an unknown outcome is reported as not applied",
		File:  "cluster/internal/group/proposer/entry.go",
		Edits: []Edit{{"	case err != nil:\n		return groupapi.ErrUncertain\n", "	case err != nil:\n		return groupapi.ErrNotLeader\n"}},
	},
	{
		Name: "failed-write-goes-on", What: "a failed disk write is treated as successful",
		Sign: Anomaly + `|voted for|while in term|log not found|deleted committed entry|Log Matching violated|` + lostEntries,
		File: "cluster/internal/group/raftshim/store.go",
		Edits: []Edit{{
			"	err := w.tryWrite(what, f)\n	if err != nil {\n		w.failOp(what, err)\n	}\n	return err\n",
			"	_ = w.tryWrite(what, f)\n	return nil\n",
		}},
		Faults: "disk-fail",
	},
	{
		Name: "leader-not-waited-for", What: "a leader replies before the entry is on its own disk",
		Sign:  Anomaly + `|deleted committed entry|` + diverged + `|` + lostEntries,
		File:  "cluster/internal/group/apply.go",
		Edits: []Edit{{"	a.raft.AwaitDurable(l.Index)\n", ""}},
	},
	{
		Name: "no-first-entry", What: "a new leader serves before an entry of its term is applied",
		File: "cluster/internal/group/leadership/terms.go",
		Edits: []Edit{
			{"if !t.cfg.Lead.sawOtherLeader.Load() && t.cfg.Raft.Barrier(0).Error() != nil {", "if false {"},
			{"	if f.Error() != nil {\n", "	if len(requests) == 0 {\nreturn 0, true\n}\nif f.Error() != nil {\n"},
		},
		Faults: "crash-all,disk-slow,crash",
	},
	{
		Name: "replica-without-number", What: "a node with an empty disk votes under the identity of its lost replica",
		Sign: Anomaly + `|regressed from term|voted for|` + diverged,
		File: "cluster/internal/placement/replica_names.go", Faults: "wipe",
		Edits: []Edit{{"	if number == 0 {\n", "	if number < 1<<63 {\n"}},
	},
	{
		Name: "clock-leaps", What: "a new leader advances the cluster clock by two seconds",
		File:     "cluster/internal/group/leadership/terms.go",
		Edits:    []Edit{{"	clock, start := t.recoverClock()\n", "	clock, start := t.recoverClock()\n	clock += 2000\n"}},
		Workload: "locks",
	},
	{
		Name: "refused-on-retry", What: "a retry of a possibly applied request takes the no-op fast path",
		File:  "cluster/internal/group/submit.go",
		Edits: []Edit{{"!noOp || r.Retry || ", "!noOp || "}},
	},
	{
		Name: "watch-ignored", What: "EXEC ignores WATCH",
		File: "fsm/machine_version.go",
		Edits: []Edit{{
			"return !slices.ContainsFunc(r.Reads, func(read command.KeyVersion) bool { return !m.Unchanged(read) })",
			"return !slices.ContainsFunc(r.Reads, func(command.KeyVersion) bool { return false })",
		}},
	},
	{
		Name: "transaction-ignores-allowance", What: "a transaction runs although it does not fit in memory",
		File: "fsm/machine_allowance.go", Sign: `allowance exceeded`,
		Edits:    []Edit{{"if !l.contended && !a.mayOutgrow(calls) {", "if !l.contended {"}},
		Workload: "commands",
	},
	{
		Name: "postponed-script-is-applied", What: "a refused transaction keeps the writes of its scripts, and is sent again",
		File:     "cluster/internal/group/scripts/memory.go",
		Edits:    []Edit{{"t.rollBack(savepoint{fork: t.fork})", "t.undone = true"}},
		Workload: "commands",
	},
	{
		Name: "script-stops-halfway", What: "a full disk aborts scripts that have already written",
		File:   "cluster/internal/group/scripts/calls.go",
		Edits:  []Edit{{"	if cmd.Has(command.DenyOOM) && !s.wrote {", "	if cmd.Has(command.DenyOOM) {"}},
		Faults: "disk-low", Workload: "values",
	},
	{
		Name: "wait-with-new-id", What: "a retried blocking pop gets a new id",
		Sign: queueAnomaly,
		File: "cluster/internal/route/request.go",
		Edits: []Edit{{
			"\t\tq.wait.noteEnded()\n",
			`		if q.wait != nil {
			next := r.waitIDs.begin(q.wait.client, q.group, q.calls[0], true)
			q.wait, q.decoded, q.body = next.wait, next.decoded, next.body
		}
		q.wait.noteEnded()
`,
		}},
	},
	{
		Name: "newest-waiter-first", What: "a blocked call joins its queue at the front",
		File: "cluster/internal/group/waiters/queues.go", Sign: `not in FIFO order`,
		Edits:    []Edit{{"slices.Insert(queue, i, w)", "slices.Insert(queue, 0, w)"}},
		Workload: "commands",
	},
	{
		Name: "not-offered", What: "a new waiter is not served an element that is already available",
		File:  "cluster/internal/group/waiters/waiters.go",
		Edits: []Edit{{"	case is == servable:\n		s.addReadyKeys(w.keys...)\n", "	case is == servable:\n"}},
	},
	{
		Name: "group-goes-back", What: "XCLAIM without LASTID rewinds the consumer group",
		Sign:     queueAnomaly,
		File:     "fsm/internal/datatype/stream_pending.go",
		Edits:    []Edit{{"	if g.Last.Before(o.last) {\n", "	if g.Last != o.last {\n"}},
		Workload: "streams",
	},
	{
		Name: "caches-not-warned", What: "tracking clients are not invalidated when their node loses a group's change feed",
		Sign:   `stale cache`,
		File:   "cluster/internal/commands/pubsub/invalidate.go",
		Edits:  []Edit{{"			h.flushedAt[name] = time.Now()\n			missed = true\n", "			h.flushedAt[name] = time.Now()\n"}},
		Faults: "region-cut", Workload: "caches",
	},
	{
		Name: "release-any-token", What: "LOCK.RELEASE ignores the fencing token",
		File:     "fsm/coord_lock_commands.go",
		Edits:    []Edit{{"	return l, l.holders.ByToken(n), lost\n", "	_ = n\n	return l, l.holders.Last(), lost\n"}},
		Workload: "locks",
	},
	{
		Name: "sessions-without-grace", What: "a new leader expires sessions without waiting for their TTL",
		File: "cluster/internal/group/sessions/expirer.go",
		Edits: []Edit{{
			"	m.Sessions(func(s fsm.Session) bool {\n		e.add(s)\n",
			"	m.Sessions(func(s fsm.Session) bool {\n		s.TTL = 100\n		e.add(s)\n",
		}},
		Workload: "locks",
	},
	{
		Name: "permits-outlive-sessions", What: "the end of a session does not release its permits",
		File: "fsm/coord_session_end.go",
		Edits: []Edit{{
			"	if e == nil || e.lock() == nil {\n		return\n	}\n	l := e.lock()",
			"	if e == nil || e.lock() == nil || e.lock().mode == semaphore {\n		return\n	}\n	l := e.lock()",
		}},
		Workload: "locks",
	},
	{
		Name: "asked-again-is-new", What: "an owner that reacquires its lock gets a new token",
		File:     "fsm/coord_lock_acquire.go",
		Edits:    []Edit{{"		h.Repeats++\n", "		h.Repeats++\n		if l.mode == exclusive {\n			t.tokens++\n			h.Token = t.machine().token(t.tokens)\n		}\n"}},
		Workload: "locks",
	},
	{
		Name: "permits-for-who-waits", What: "a blocking SEM.ACQUIRE ignores the limit",
		File:     "fsm/coord_lock_acquire.go",
		Edits:    []Edit{{"	case q.permits > l.limit-l.inUse():\n", "	case q.permits > l.limit-l.inUse() && q.wait < 0:\n"}},
		Workload: "locks",
	},
	{
		Name: "undo-uncounted", What: "a disconnected client's grant is released although a retry has delivered it",
		File:     "fsm/coord_lock_commands.go",
		Edits:    []Edit{{"		case h.Repeats > 0:\n			l.holders.Edit(h, func(h *holder.Holder) { h.Repeats-- })\n", "		case false:\n"}},
		Workload: "locks",
	},
	{
		Name: "crash-completes-nothing", What: "references lost with an expired session leave no completion",
		File:     "fsm/coord_ref.go",
		Edits:    []Edit{{"	t.complete(r, process, d)\n", "	if reason != \"\" {\n		return d, true\n	}\n	t.complete(r, process, d)\n"}},
		Workload: "locks",
	},
	{
		Name: "two-executors", What: "REF.WAITLAST ignores the current executor",
		File: "fsm/coord_ref_commands.go",
		Edits: []Edit{{
			"	free := l.holders.Len() == 0 && v.hasCompletion(q.resource)\n",
			"	free := l.holders.Len() >= 0 && v.hasCompletion(q.resource)\n",
		}},
		Workload: "locks",
	},
	{
		Name: "closed-keys-served", What: "a group serves keys that it has migrated to another group",
		File:   "fsm/machine_migration.go",
		Edits:  []Edit{{"		return to == group || slot >= s.closed && !s.unconfirmed\n", "		return true\n"}},
		Faults: "place",
	},
	{
		Name: "tokens-start-again", What: "fencing tokens of migrated keys restart below the old ones",
		File:   "fsm/coord_token.go",
		Edits:  []Edit{{"	t.minToken = token\n", "	t.minToken = token & 0\n"}},
		Faults: "place", Workload: "locks",
	},
	{
		Name: "tokens-of-the-old-life", What: "fencing tokens of a recovered group restart below the old ones",
		File:  "cluster/internal/group/recovery.go",
		Edits: []Edit{{"	m.BeginEpoch(to.Facts)\n", ""}},
		Sign:  Anomaly + `|issued fencing token`, Faults: "recover",
	},
	{
		Name: "generation-stays-open", What: "a recovered group merges into a generation that the lost replicas have ended",
		File:  "fsm/coord_token.go",
		Edits: []Edit{{"		m.endOpenGenerations(db)\n", "		_ = db\n"}},
		Sign:  `had ended before a recovery`, Faults: "recover", Workload: "merges",
	},
	{
		Name: "timer-drops-payload", What: "the timer of MAXAGE ends a generation without queueing its payload",
		File:  "fsm/coord_ref.go",
		Edits: []Edit{{"	t.complete(r, \"\", d)\n", "	t.delete([]byte(r))\n	_ = d\n"}},
		Sign:  `was acknowledged, and is lost`, Faults: "cut", Workload: "merges",
	},
	{
		Name: "old-life-goes-on", What: "a rejoining node serves the state from before the recovery",
		File:  "cluster/internal/control/replicamanager/recovery.go",
		Edits: []Edit{{"		if metadata.ReplicaOutdated(s, name, g.Replica()) {\n", "		if metadata.ReplicaOutdated(s, name, g.Replica()) && false {\n"}},
		Sign:  Anomaly + `|does not serve`, Faults: "recover",
	},
	{
		Name: "empty-replica-wins", What: "a node discards the replica from which a group is to be recovered",
		File:  "cluster/internal/control/replicamanager/reconcile.go",
		Edits: []Edit{{"	case old != nil && wanted && old.Replica() == spec.RecoveredFrom:", "	case false:"}},
		Sign:  Anomaly + `|does not serve`, Faults: "recover",
	},
	{
		Name: "damage-stays", What: "an in-place restore does not delete the existing keys",
		Sign:   `restored keys differ from the backup`,
		File:   "fsm/machine_restore_apply.go",
		Edits:  []Edit{{"if RestoreCovers(s.Prefix, key) && !t.restoreKeeps(db, key, e) {", "if false {"}},
		Faults: "restore",
	},
	{
		Name: "may-always-restart", What: "may-restart approves every node",
		Sign:   `may-restart approved`,
		File:   "cluster/internal/control/health/health.go",
		Edits:  []Edit{{"		if !r.Voter || r.down {\n", "		if true {\n"}},
		Faults: "may-restart",
	},
	{
		Name: "time-stays-wrong", What: "PHONON.CLOCK SET always does a dry run",
		Sign:   `cannot correct the cluster wall time`,
		File:   "cluster/internal/commands/admin/cmd_clock.go",
		Edits:  []Edit{{"	if !dry {\n", "	if !dry && by == 0 {\n"}},
		Faults: "clock-set",
	},
	{
		Name: "hold-is-ignored", What: "an upgrade finishes although it is held",
		Sign: `held upgrade finished on its own`,
		File: "cluster/internal/control/metadata/upgrade.go",
		Edits: []Edit{{
			`s.Settings[UpgradeHeldSetting] != "" && s.Features < feature.Highest`,
			`s.Settings[UpgradeHeldSetting] != "" && s.Features < 0`,
		}},
		Faults: "upgrade-hold",
	},
	{
		Name: "expired-not-offered", What: "a freed lock is not granted to waiters that missed its entry",
		File: "cluster/internal/group/waiters/callbacks.go", Sign: Anomaly + `|wait for a released lock`,
		Edits: []Edit{{" || s.table.queued[k] != nil {", " {"}},
	},
	{
		Name: "near-lacks-own-writes", What: "a local read may miss the connection's own writes",
		File:  "cluster/internal/route/followerread/followerread.go",
		Edits: []Edit{{"return p.index >= seen.index && (recent || seen.asked > barrier)", "return p.index >= seen.index"}},
	},
	{
		Name: "near-goes-back", What: "local reads of one connection are not monotonic", Faults: "disk-slow", Workload: "commands",
		File: "cluster/internal/route/followerread/followerread.go",
		Edits: []Edit{
			{"return p.index >= seen.index && ", "return "},
			{"least = max(least, seen.index)", "least = p.index"},
		},
	},
	{
		Name: "near-too-old", What: "local reads ignore the staleness bound",
		File: "cluster/internal/route/followerread/followerread.go",
		Edits: []Edit{
			{"ok && age <= r.MaxAge && c.accepts", "ok && c.accepts"},
			{"tooStale := p.asked == 0 || age > r.MaxAge", "tooStale := p.asked == 0"},
		},
		Faults: "region-cut", Workload: "commands",
	},
	{
		Name: "no-intent", What: "the leader proposes a write without waiting for its write intent",
		File: "cluster/internal/group/everywhere/intent.go",
		Edits: []Edit{
			{"ready := l.ready(i.seq, l.uptime())", "ready := true"},
			{"b.intents > 0 && l.ready(b.seq, now)", "b.intents > 0 && now > 0"},
		},
		Workload: "order",
	},
	{
		Name: "no-intent-check", What: "the state machine commits an unpredicted change without a write intent",
		File:     "fsm/machine_everywhere_intent.go",
		Edits:    []Edit{{"return m.everywhere.guarded && !m.speculative", "return false"}},
		Workload: "order",
	},
	{
		Name: "intent-closed-early", What: "a write intent is closed when its write is proposed instead of applied",
		File: "cluster/internal/group/everywhere/intent.go",
		Edits: []Edit{
			{"\t\tl.buckets[name].entries--\n", "\t\t_ = name\n"},
			{"\tl.index = max(l.index, index)\n", ""},
			{"\t\t\tb.entries++\n", ""},
		},
		Workload: "order",
	},
	{
		Name: "lease-checked-before", What: "a replica checks its lease at renewal instead of at each read",
		File: "cluster/internal/group/reads/everywhere.go",
		Edits: []Edit{
			{"e.lease.Allows(e.cfg.Uptime(), f)", "e.lease.Allows(lastRenewal(e), f)"},
			{"\t\t\te.lease.ApplyGrant(grant, asked)\n", "\t\t\te.lease.ApplyGrant(grant, asked)\n\t\t\trenewals.Store(e, e.cfg.Uptime())\n"},
		},
		Decls:  "var renewals sync.Map; func lastRenewal(e *Everywhere) time.Duration { v, _ := renewals.Load(e); d, _ := v.(time.Duration); return d }",
		Faults: "region-cut,cut", Workload: "order",
	},
	{
		Name: "two-step-transaction", What: "a transaction is applied as two log entries",
		File: "cluster/internal/route/transaction.go",
		Edits: []Edit{
			{"	if reads := r.AsReads(calls); readOnly(reads) {\n", `	if len(watched) == 0 && len(calls) > 1 && !readOnly(calls) {
		first := r.Exec(ctx, nil, calls[:1])
		if first.IsError() {
			return first
		}
		betweenSteps()
		if rest := r.Exec(ctx, nil, calls[1:]); !rest.IsError() {
			return resp.List(append(first.Elems, rest.Elems...)...)
		}
		return resp.Err("TIMEOUT")
	}
	if reads := r.AsReads(calls); readOnly(reads) {
`},
		},
		Decls:    "func betweenSteps() { time.Sleep(5 * time.Millisecond) }",
		Workload: "order",
	},
	{
		Name: "everywhere-new-leader", What: "a new leader does not wait for its predecessor's leases to expire",
		File:   "cluster/internal/group/everywhere/ledger.go",
		Edits:  []Edit{{"priorLeasesEnd: uptime() + LeaseDuration + LeaseDuration/drift,", "priorLeasesEnd: 0,"}},
		Faults: "region-cut,cut,transfer", Workload: "order",
	},
	{
		Name: "everywhere-late-lease", What: "a replica starts its lease at the response instead of the request",
		File:   "cluster/internal/group/reads/everywhere.go",
		Edits:  []Edit{{"e.lease.ApplyGrant(grant, asked)", "e.lease.ApplyGrant(grant, max(asked, e.cfg.Uptime()))"}},
		Faults: "slow-cut", Workload: "order",
	},
	{
		Name: "everywhere-missed-intent", What: "a replica that missed write intents serves reads before it has caught up",
		File:   "cluster/internal/group/everywhere/lease.go",
		Edits:  []Edit{{"\tcase a.Seq > l.last.Seq+1:", "\tcase false:"}},
		Faults: "disk-stall-cut", Workload: "order",
	},
	{
		Name: "everywhere-forgotten-holder", What: "a leader stops waiting for a lease holder before its lease expires",
		File:   "cluster/internal/group/everywhere/ledger.go",
		Edits:  []Edit{{"return now < h.until && ", "return now+LeaseDuration/2 < h.until && "}},
		Faults: "region-cut,cut", Workload: "order",
	},
	{
		Name: "everywhere-first-key", What: "a replica checks only the first key of a read for write intents",
		File:     "cluster/internal/group/everywhere/lease.go",
		Edits:    []Edit{{"range f.Buckets {", "range f.Buckets[:min(1, len(f.Buckets))] {"}},
		Workload: "order",
	},
	{
		Name: "everywhere-expiry", What: "a replica serves a key that may have expired on the leader",
		File:     "cluster/internal/group/everywhere/lease.go",
		Edits:    []Edit{{"if f.Deadline != 0 && ", "if false && "}},
		Workload: "order",
	},
	{
		Name: "everywhere-no-margin", What: "leases have a negative margin for clock drift",
		File:   "cluster/internal/group/everywhere/lease.go",
		Edits:  []Edit{{"g.LeaseDuration - g.LeaseDuration/drift", "g.LeaseDuration + g.LeaseDuration/drift + g.LeaseDuration/5"}},
		Faults: "region-cut", Workload: "order",
	},
	{
		Name: "no-receipt", What: "REF.MERGE writes no receipt",
		Sign:     mergeAnomaly,
		File:     "fsm/coord_ref_receipts.go",
		Edits:    []Edit{{"	for _, r := range t.receipts {\n", "	for _, r := range t.receipts[:0] {\n"}},
		Workload: "merges",
	},
	{
		Name: "receipts-stay", What: "receipts do not migrate with their resource",
		Sign:   mergeAnomaly,
		File:   "cluster/internal/control/migration/load.go",
		Edits:  []Edit{{"state.ReceiptChunks(fsm.BackupBlock/4, keys)", "state.ReceiptChunks(fsm.BackupBlock/4, nil)"}},
		Faults: "place", Workload: "merges",
	},
	{
		Name: "receipts-not-in-snapshot", What: "snapshots omit the receipts",
		Sign:   mergeAnomaly + `|` + diverged,
		File:   "fsm/format_snapshot.go",
		Edits:  []Edit{{"encodeReceipts(e, s.m)", "encodeReceipts(e, newMachine(s.m.cfg))"}},
		Faults: "crash-all", Workload: "merges",
	},
}
