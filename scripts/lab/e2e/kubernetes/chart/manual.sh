# Tests that follow docs/operate/kubernetes.md.

# block SECTION LANGUAGE [N] prints a section's Nth code block in a language, by default the first.
block() {
	awk -v section="## $1" -v fence='```'"$2" -v n="${3:-1}" '
		/^## / { inside = $0 == section }
		/^```/ { wanted = inside && $0 == fence && ++seen == n; next }
		wanted' "$checkout/docs/operate/kubernetes.md"
}

# edit_values SECTION puts a section's values, each of which takes one line, into values.yaml.
edit_values() {
	touch values.yaml
	block "$1" yaml | awk -F: '!seen[$1]++' - values.yaml >edited.yaml
	mv edited.yaml values.yaml
}

# run COMMANDS runs a reader's commands, and keeps what they print in notes.txt.
run() {
	[ -n "$1" ] || fail "there are no commands to run"
	PATH=$tests/exec:$PATH UPDATE_TIMEOUT=120 timeout 240 bash -eo pipefail -c "$1" >notes.txt 2>&1 || fail "$1: $(<notes.txt)"
}

# follow SECTION [N] sets a section's values, and runs its Nth block of commands.
follow() {
	edit_values "$1"
	run "$(block "$1" sh "${2-}" | sed "s/^NS=default/NS=$namespace/")"
}

# run_notes runs all commands that Helm has printed last.
run_notes() { run "$(tac notes.txt | sed -n '1,/^NOTES:/s/^  //p' | tac)"; }

# check_out CHART puts a chart where the manual expects it.
check_out() {
	rm -rf scripts
	mkdir -p scripts/package
	cp -r "$1" scripts/package/chart
}

# nodes KIND JSONPATH prints a field of the first region's pods or claims.
nodes() { kubectl get "$1" -l app=phonond -o "jsonpath={.items[*]$2}"; }

test_the_manual_installs_adds_a_region_grows_and_shrinks() {
	start_workers
	check_out "$chart"
	follow Install
	check_node phonond

	follow 'Add a region'
	run_notes
	check_node phonond-west
	expect_budgets phonond:6

	follow 'Grow a region'
	run_notes
	expect_budgets phonond:8

	follow 'Shrink a region'
	expect_budgets phonond:6
	expect_one_eviction phonond-{0,1}
}

test_the_manual_enlarges_the_disks_without_a_restart_and_uninstalls() {
	local pods claims
	start_workers
	check_out "$chart"
	follow Install
	expect_budgets phonond:3
	pods=$(nodes pods .metadata.uid) claims=$(nodes pvc .metadata.uid)

	follow 'Enlarge the disks'
	run update.sh
	[ "$(nodes pvc ..requests.storage)" = '20Gi 20Gi 20Gi' ] || fail "the claims have not grown"
	[ "$(nodes pods .metadata.uid)" = "$pods" ] || fail "a pod has restarted"
	expect statefulset/phonond '{..requests.storage}' 20Gi
	expect_budgets phonond:3
	apply "$chart" phonond -f values.yaml --set backup.size=30Gi
	expect pvc/phonond-backup '{..requests.storage}' 30Gi

	follow Uninstall
	eventually expect pods,statefulsets,jobs,poddisruptionbudgets '{.items[*].metadata.name}' ''
	apply "$chart" phonond -f values.yaml --set backup.size=30Gi
	[ "$(nodes pvc .metadata.uid)" = "$claims" ] || fail "the data has not outlived the release"
	follow Uninstall
	follow Uninstall 2
	expect pvc '{.items}' '[]'
}

test_the_manual_upgrades_from_0_7_0_and_rolls_back() {
	local images
	start_workers
	edit_values Install
	apply "$v070/chart" phonond -f values.yaml
	run_notes
	images=$(nodes pods ..image)

	check_out "$chart"
	sed -i 's/^image: .*/image: next/' values.yaml
	follow Upgrade
	[ "$(nodes pods ..image)" = 'next next next' ] || fail "the pods do not have the new image"
	follow 'Roll back'
	[ "$(nodes pods ..image)" = "$images" ] || fail "the pods do not have the old image"
	expect poddisruptionbudget/phonond '{.metadata.generation}' 1
}
