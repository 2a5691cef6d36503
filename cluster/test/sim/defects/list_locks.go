package defects

// locks lists bugs of release 0.5.0 in locks.
var locks = []Defect{
	{
		Name: "set-renews-all-readers", What: "a reader that renews a shared lock with SET changes every reader's grant",
		File:  "fsm/coord_lock.go",
		Edits: []Edit{{"if !v.separatesGrants(&l) {", "if true {"}},
	},
}
