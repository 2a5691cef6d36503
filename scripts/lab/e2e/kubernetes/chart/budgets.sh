# Tests of the disruption budgets, through the eviction API.

# expect_budgets 'NAME:PODS...' waits until exactly these budgets exist, with that many ready pods, and allow one eviction.
expect_budgets() {
	eventually expect poddisruptionbudgets \
		'{range .items[*]}{.metadata.name}:{.status.currentHealthy}:{.status.disruptionsAllowed} {end}' "$(printf '%s:1 ' $1)"
}

# evict POD [QUERY] prints the reply to an eviction.
evict() {
	kubectl create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction${2-}" -f - 2>&1 <<-END
		{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$1"}}
	END
}

# expect_one_eviction POD OTHER evicts a pod, and checks that the other cannot be evicted while it is down.
expect_one_eviction() {
	local reply
	stop_workers
	reply=$(evict "$1") || fail "$1: $reply"
	[[ $(evict "$2") == *'would violate'* ]] || fail "no budget protects $2 while $1 is down"
	start_workers
}

# add_region CHART REGION appends a region to regions.yaml, and installs it.
add_region() {
	[ -e regions.yaml ] || echo regions: >regions.yaml
	echo "- {name: $2, size: 2}" >>regions.yaml
	apply "$1" "$2" -f regions.yaml --set "region=$2"
	follow_notes
}

test_an_added_region_has_a_budget_before_any_other_release_is_upgraded() {
	start_workers
	add_region "$chart" east
	add_region "$chart" west
	run 'update.sh phonond-west'
	eventually evict phonond-west-0 '?dryRun=All'
	expect_one_eviction phonond-west-{0,1}
}

test_an_upgrade_from_0_6_0_keeps_the_shared_budget_and_covers_the_region_that_it_omits() {
	local identity='{.metadata.uid} {.metadata.generation}' shared region
	start_workers
	add_region "$v060/chart" east
	add_region "$v060/chart" west
	apply "$v060/chart" east -f regions.yaml
	add_region "$v060/chart" north
	expect_budgets phonond:4
	shared=$(field poddisruptionbudget/phonond "$identity")

	for region in west east west; do
		apply "$chart" $region -f regions.yaml --set region=$region
		expect_budgets phonond:4
	done
	apply "$chart" north -f regions.yaml --set region=north
	helm rollback east >/dev/null
	expect_budgets 'phonond:4 phonond-north:2'
	expect poddisruptionbudget/phonond "$identity" "$shared"
	expect_one_eviction phonond-west-0 phonond-0
	expect_one_eviction phonond-north-{0,1}
}

# sync_region CHART REGION applies a chart that cannot see what is installed.
sync_region() { helm template "$2" "$1" -f regions.yaml --set "region=$2" | kubectl apply -f - >/dev/null; }

test_helm_template_leaves_no_pod_without_a_budget_if_the_first_region_is_last() {
	start_workers
	echo 'regions: [{name: east, size: 2}, {name: west, size: 2}]' >regions.yaml
	phonond cert --cluster prod {east/phonond,west/phonond-west}-{0,1}=localhost >/dev/null
	secret.sh phonond phonond-certs | kubectl apply -f - >/dev/null
	sync_region "$v060/chart" east
	sync_region "$v060/chart" west
	expect_budgets phonond:4

	sync_region "$chart" west
	[[ $(evict phonond-west-0) == *'more than one PodDisruptionBudget'* ]] || fail "an eviction is not refused"
	sync_region "$chart" east
	expect_budgets 'phonond:2 phonond-west:2'
	expect_one_eviction phonond-west-{0,1}
}
