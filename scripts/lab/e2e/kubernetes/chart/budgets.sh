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

test_two_regions_with_the_goal_region_lose_one_pod_at_a_time() {
	start_workers
	printf '%s\n' 'regions: [{name: east, size: 2}, {name: west, size: 2}]' 'flags: [--survival-goal=region]' >regions.yaml
	install phonond -f regions.yaml
	install phonond-west -f regions.yaml --set region=west
	check_node phonond-west
	expect_budgets phonond:4
	expect_one_eviction phonond-0 phonond-west-0
}

test_an_added_region_has_a_budget_before_any_other_release_is_upgraded() {
	start_workers
	add_region "$chart" east
	add_region "$chart" west
	run 'update.sh phonond-west'
	eventually evict phonond-west-0 '?dryRun=All'
	expect_one_eviction phonond-west-{0,1}
}

test_an_upgrade_from_0_7_0_leaves_no_pod_without_a_budget_in_any_order() {
	start_workers
	add_region "$v070/chart" east
	add_region "$v070/chart" west
	apply "$chart" west -f regions.yaml --set region=west
	expect_budgets 'phonond:2 phonond-west:2'

	apply "$chart" east -f regions.yaml
	[[ $(helm get notes east) == *'now covers phonond-west'* ]] || fail "the notes do not name the next step"
	[[ $(evict phonond-west-0) == *'more than one PodDisruptionBudget'* ]] || fail "an eviction is not refused"
	apply "$chart" west -f regions.yaml --set region=west
	expect_budgets phonond:4
	expect_one_eviction phonond-west-0 phonond-0
}

# sync_region CHART REGION applies a chart that cannot see what is installed.
sync_region() { helm template "$2" "$1" -f regions.yaml --set "region=$2" | kubectl apply -f - >/dev/null; }

test_helm_template_gives_the_regions_of_a_namespace_one_budget() {
	start_workers
	echo 'regions: [{name: east, size: 2}, {name: west, size: 2}]' >regions.yaml
	phonond cert --cluster prod {east/phonond,west/phonond-west}-{0,1}=localhost >/dev/null
	secret.sh phonond phonond-certs | kubectl apply -f - >/dev/null
	sync_region "$chart" east
	sync_region "$chart" west
	expect_budgets phonond:4
	expect_one_eviction phonond-west-0 phonond-0
}

# expect_evictions 'SIZE...' 'COUNT...' [FLAG] checks the budgets of regions that each have a namespace of their own.
expect_evictions() {
	local size i=0 got=
	echo "flags: [${3-}]" >regions.yaml
	echo regions: >>regions.yaml
	for size in $1; do
		echo "- {name: r$((++i)), size: $size, domain: r$i.example}" >>regions.yaml
	done
	for i in $(seq $i); do
		got+=$(helm template phonond "$chart" -f regions.yaml --set region=r$i | sed -n 's/^  maxUnavailable://p')
	done
	[ "$got" = " $2" ] || fail "regions of $1 nodes ${3-} allow$got evictions, want $2"
}

test_separate_budgets_together_never_allow_the_loss_of_a_quorum() {
	expect_evictions 2 0
	expect_evictions 3 1
	expect_evictions '1 1' '0 0'
	expect_evictions '2 2' '1 0'
	expect_evictions '3 2' '1 0'
	expect_evictions '3 3' '1 1'
	expect_evictions '3 3' '1 0' --survival-goal=region
	expect_evictions '2 2 1' '1 0 0'
	expect_evictions '3 3 3' '1 0 0'
}

test_the_update_script_replaces_pods_that_no_drain_may_evict() {
	start_workers
	echo 'regions: [{name: east, size: 2, domain: east.example}, {name: west, size: 2, domain: west.example}]' >regions.yaml
	install phonond-west -f regions.yaml --set region=west
	eventually expect statefulset/phonond-west '{.status.readyReplicas}' 2
	[[ $(evict phonond-west-0) == *'would violate'* ]] || fail "an eviction is not refused"
	apply "$chart" phonond-west -f regions.yaml --set region=west --set image=next
	run 'update.sh phonond-west'
	expect pod/phonond-west-0 '{.spec.containers[0].image}' next
	expect pod/phonond-west-1 '{.spec.containers[0].image}' next
}
