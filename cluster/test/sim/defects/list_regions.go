package defects

// lostEntry is the violation of a recovery that claims no loss.
const lostEntry = `claims no loss`

// regions breaks each rule of a recovery without a loss, and the wait of a region that has restarted.
var regions = []Defect{
	{
		Name: "lagging-survivor", What: "a recovery without a loss starts from the less recent survivor",
		File:  "cluster/internal/control/membership/recover.go",
		Edits: []Edit{{"	return after, nil\n", "	slices.Reverse(after.Survivors)\n	return after, nil\n"}},
		Sign:  lostEntry, Faults: "recover",
	},
	{
		Name: "change-overlooked", What: "the proof of a recovery ignores the announced changes of membership",
		File:  "cluster/internal/control/membership/recover_plan.go",
		Edits: []Edit{{"survivors[0].Voters, survivors[0].Changing)", "survivors[0].Voters, nil)"}},
		Sign:  lostEntry, Faults: "recover",
	},
	{
		Name: "no-fence", What: "a recovery trusts the logs of replicas that it has not fenced",
		File:  "cluster/internal/control/membership/recover.go",
		Edits: []Edit{{"		p, err := m.fence(p)\n", "		var err error\n"}},
		Sign:  lostEntry, Faults: "recover",
	},
	{
		Name: "blind-restart", What: "a region that has restarted serves without meeting another",
		File:  "cluster/internal/control/membership/restart.go",
		Edits: []Edit{{"	if m.proceeds.Load() {\n", "	if true {\n"}},
		Sign:  `booted without a link`, Faults: "recover",
	},
}
