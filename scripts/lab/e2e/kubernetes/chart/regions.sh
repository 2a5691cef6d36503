# Tests of several regions.

test_a_pod_gets_only_the_keys_of_its_region() {
	three_regions
	install phonond -f regions.yaml
	install phonond-west -f regions.yaml --set region=west
	install phonond-north -f regions.yaml --set region=north
	expect_files phonond phonond-{0,1}.{node,resp}.{crt,key}
	expect_files phonond-west phonond-west-{0,1}.{node,resp}.{crt,key}
	expect_files phonond-north phonond-north-0.{node,resp}.{crt,key}
}

# expect_files NAME FILE... checks that the pods of a StatefulSet get exactly these files, and those of all nodes.
expect_files() {
	mount_secrets "$1"
	printf '%s\n' password gossip.keys cluster-ca.crt clients-ca.crt "${@:2}" | sort | diff - <(ls pod/secrets | sort) ||
		fail "$1 has the wrong files"
}

test_removing_the_first_region_renames_no_other() {
	three_regions
	for region in east west north; do
		apply "$v050/chart" $region -f regions.yaml --set region=$region
		follow_notes
	done
	start_workers
	expect_budgets phonond:5
	local identity='{.metadata.uid} {.spec.serviceName}' before
	before=$(field statefulset/phonond-west "$identity")

	echo 'regions: [{name: west, size: 2}, {name: north, size: 1}]' >regions.yaml
	refuses 'region cannot change from east to west' upgrade east "$chart" -f regions.yaml
	helm uninstall east >/dev/null
	for region in west north; do
		refuses 'add "fullnameOverride: phonond-west" to the region west' upgrade $region "$chart" -f regions.yaml --set region=$region
	done

	echo 'regions: [{name: west, size: 2, fullnameOverride: phonond-west}, {name: north, size: 1}]' >regions.yaml
	for region in west north; do
		apply "$chart" $region -f regions.yaml --set region=$region
		check_node phonond-$region
	done
	expect statefulsets '{.items[*].metadata.name}' 'phonond-north phonond-west'
	expect statefulset/phonond-west "$identity" "$before"
	expect poddisruptionbudgets '{.items[*].spec.selector..values[*]}' 'phonond-west phonond-north'
	[[ ${node[*]} == *' --regions=west=phonond-west-0.phonond-west-nodes,'* ]] || fail "north does not find west: ${node[*]}"
}

test_the_last_region_does_not_get_the_keys_of_a_removed_one() {
	echo 'regions: [{name: east, size: 1}, {name: west, size: 1}]' >regions.yaml
	install phonond -f regions.yaml
	install phonond-west -f regions.yaml --set region=west
	kubectl patch secret phonond -p '{"stringData": {"added.resp.key": "secret"}}' >/dev/null

	echo 'regions: [{name: east, size: 1}]' >regions.yaml
	helm uninstall phonond-west >/dev/null
	apply "$chart" phonond -f regions.yaml
	expect_files phonond phonond-0.{node,resp}.{crt,key} client.{crt,key} added.resp.key
	check_node phonond

	# The spare keys of its own region are no reason to change the volume.
	mv phonond-certs/nodes/phonond-{west-0,1}
	secret.sh phonond phonond-certs | kubectl apply -f - >/dev/null
	apply "$chart" phonond -f regions.yaml
	expect statefulset/phonond '{..volumes[?(@.name=="secrets")].secret}' '{"defaultMode":288,"secretName":"phonond"}'
}

test_the_network_policy_admits_nodes_backups_and_the_listed_peers() {
	local rules='{range .spec.ingress[*]}{.from} {.ports[*].port};{end}'
	three_regions
	apply "$chart" phonond -f regions.yaml
	expect networkpolicies '{.items}' '[]'
	apply "$chart" phonond -f regions.yaml --set networkPolicy.enabled=true
	expect networkpolicy/phonond '{.spec.podSelector.matchLabels} {.spec.policyTypes} {.spec.ingress[0]..values[*]}' \
		'{"app":"phonond"} ["Ingress"] phonond phonond-west phonond-north phonond-backup phonond-west-backup phonond-north-backup'
	expect networkpolicy/phonond '{.spec.ingress[1:].from}' '[{"podSelector":{}}] [{"podSelector":{}}]'

	cat >values.yaml <<-'END'
		regions: [{name: east, size: 2, domain: east.example}, {name: west, size: 2, domain: west.example}]
		networkPolicy: {enabled: true, clients: [{ipBlock: {cidr: 10.1.0.0/16}}], monitoring: [{namespaceSelector: {}}]}
	END
	refuses 'networkPolicy.peers must admit' template "$chart" -f values.yaml
	apply "$chart" phonond -f values.yaml --set 'networkPolicy.peers[0].ipBlock.cidr=10.2.0.0/16'
	local own='{"podSelector":{"matchExpressions":[{"key":"app","operator":"In","values":["phonond","phonond-backup"]}]}}'
	expect networkpolicy/phonond "$rules" \
		"[$own,"'{"ipBlock":{"cidr":"10.2.0.0/16"}}] ;[{"ipBlock":{"cidr":"10.1.0.0/16"}}] 6379 26379;[{"namespaceSelector":{}}] 8379;'
}
